//! The control plane's API for clients.
//!
//! [`Control`] is the entry point. A request about a project is first converted to records (`hoist-convert`). The
//! difference from the current state is planned by a pure function, whose result can be printed; it is written in one
//! transaction, and watched until it has succeeded or failed.

mod api;
mod cluster;
mod counts;
mod crons;
mod devices;
mod error;
mod files;
mod jobs;
mod limits;
mod networks;
mod nodes;
mod operations;
pub(crate) mod plan;
mod query;
mod services;
mod volumes;
mod watch;

pub use api::{Control, EventStream};
pub(crate) use cluster::drop_managers_but;
pub use cluster::{Opened, Tokens};
pub use counts::Census;
pub use error::ControlError;
pub use files::{FileChange, StoredFile};
pub use hoist_scheduler::Explanation;
pub use limits::MOST_TASKS;
pub use services::{RegistryAuthFrom, ServiceChange};

pub use crate::{
    images::{ImageSource, NoImages, Wanted},
    jobs::MOST_IN_JOB,
};
