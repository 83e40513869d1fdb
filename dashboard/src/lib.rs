//! hoist-dashboard: Hoist in a browser.
//!
//! Lists are rendered on the server, a page at a time, from the in-memory state of the engine and the cluster. Requests
//! about a single object go through the API's own handlers ([`api`]), which find its node. Pages work without scripts;
//! one small script keeps them up to date and runs terminals.
//!
//! - [`server`]: opens and closes the ports, which are [`listeners`]s. [`session`]: who is signed in; [`users`]: who may do so
//!   with a password. [`guard`]: what every request must meet. [`access`]: rights per project.
//! - [`pages`]: one file per page. [`data`]: what several pages need to know. [`table`], [`chart`], [`frame`]: the parts
//!   that pages consist of; their HTML is in `templates/`.
//! - [`samples`]: the present load. [`changes`], [`live`]: tells open pages that something has changed.
//! - [`confirm`]: shows the plan of an action before it runs.
//! - [`work`]: changes that take longer than a request. [`terminal`]: terminals, whose screens are kept here.
#![forbid(unsafe_code)]

mod access;
mod api;
mod app;
mod changes;
mod chart;
mod confirm;
mod contact;
mod data;
mod frame;
mod guard;
mod list_query;
mod listeners;
mod live;
mod log_lines;
mod log_style;
mod merged_log;
mod pages;
mod routes;
mod samples;
mod server;
mod session;
mod settings;
mod sign_in_limit;
mod table;
mod terminal;
mod text;
mod users;
mod work;

pub use server::DashboardServer;
pub use settings::DashboardSettings;
