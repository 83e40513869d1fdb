//! hoist-api: the daemon's public interface, which is the Docker Engine API and Hoist's own, over unix sockets and TLS.
//!
//! - [`serve()`] accepts connections; [`version`] removes the version prefix from a path; [`error`] converts every
//!   failure to Docker's format; [`params`] and [`body`] parse requests.
//! - [`dto`]: the JSON types, one file per resource. [`translate`]: pure functions that convert between them and the
//!   types of the engine and the cluster.
//! - [`docker`]: the handlers of the Docker Engine API. [`hoist`]: those of `/hoist/v1/`.
//! - `routes`: the table of all routes, each with the node that answers it. `proxy`: how a request gets to that node.
//! - [`access`]: who a caller is, and whether they may make a request. [`registry`]: the cluster's own, under `/v2/`.
//! - [`history`]: records the changes of users on the timeline.
//! - [`timeline`]: how entries reach the managers, and how they are read.
//! - [`metrics`]: what Prometheus reads. [`usage`]: the seven days behind the dashboard's charts.
//! - [`problems`]: what is wrong now, and what could not be checked.
//! - [`peers`]: the images of this node that other nodes may fetch.
//! - [`stream`]: upgraded connections, frames, JSON lines.
//!
//! A handler parses the request, makes one call to another crate, and responds; it makes no decisions.

#![forbid(unsafe_code)]

pub mod access;
pub mod body;
pub mod build;
mod buildkit;
pub mod client_identity;
mod docker;
pub mod error;
pub mod history;
mod hoist;
mod link_names;
mod log_history;
pub mod metrics;
pub mod pages;
pub mod params;
pub mod peers;
pub mod problems;
mod proxy;
pub mod registry;
mod request_span;
mod route;
mod routes;
mod serve;
mod state;
pub mod stream;
pub mod timeline;
pub mod translate;
pub mod usage;
mod user_database;
pub mod version;
mod visitors;

pub use hoist::notifications::UNCONFIRMED_DELIVERY_HEADER;
pub use hoist_backup::NodeBackups;
pub use hoist_docker::dto;

pub use docker::auth;
pub use docker::containers::moved_projects::find_moved_writer;
pub use docker::services::list::status as service_status;
pub use hoist::dashboard::DashboardControl;
pub use hoist::data::{find_missing_data, measure_data};
pub use hoist::deleted_paths::accept_for_up as accept_deleted_paths;
pub use hoist::deleted_volumes::sweep_deleted_volumes;
pub use hoist::distribution::{fetch_on, with_address};
pub use hoist::image_copies::{keep_on, relay_on};
pub use hoist::input_meter::InputMeters;
pub use hoist::node_call::call_node;
pub use hoist::node_reports::{condition_of, cpu_of, read_from_node};
pub use hoist::node_sessions::copy_session_files;
pub use hoist::node_users::look_up_user;
pub use hoist::nodes::volume_labels_on;
pub use hoist::routes::cluster_routes;
pub use hoist::volume_steps::{VolumeWork, copy_pass, examine_on, take_step};
pub use proxy::RemoteExecs;
pub use request_span::in_request_span;
pub use routes::{route_paths, router};
pub use serve::{ApiListener, serve};
pub use state::{ApiState, ApiStateParts, DaemonFacts, SharedDaemonFacts};
pub use visitors::node_api;
