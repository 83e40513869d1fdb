//! hoist-proxy: the reverse proxy that serves routes on every node.
//!
//! It is a process of its own, so that sites outlive the daemon, and so that code that faces the internet has no
//! privileges. The daemon's side:
//! - `supervisor` starts, configures and replaces the process; `listen` opens its ports.
//! - `control` has the messages between the two.
//!
//! The process:
//! - `process` gives up its privileges, and obeys the daemon; `server` accepts connections within the `limits`.
//! - `table` finds a request's route, and `access` decides whether its client is admitted.
//! - `forward` sends it to a task from the route's `pool`, with the `headers` and the `body` that a proxy must pass on.
//! - `traffic` counts requests.

#![forbid(unsafe_code)]

mod access;
mod body;
mod control;
mod cutoff;
mod forward;
mod headers;
mod limits;
mod listen;
mod lock;
mod log_files;
mod pool;
mod process;
mod server;
mod supervisor;
mod table;
mod traffic;

pub use control::{LATENCY_BUCKETS, ProxySettings, ProxyStatus, ServiceTraffic};
pub use process::run_if_invoked;
pub use supervisor::{Proxy, ProxyState};
