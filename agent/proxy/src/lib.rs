//! hoist-proxy: the reverse proxy that serves routes on every node.
//!
//! It is a process of its own, so that sites outlive the daemon, and so that code that faces the internet has no
//! privileges. The daemon's side:
//! - `supervisor` starts, configures and replaces the process; `listen` opens its ports, and `log_files` its log.
//! - `control` has the messages between the two, and `settings` the keys of `daemon.json`.
//!
//! The process:
//! - `process` gives up its privileges, and obeys the daemon; `server` accepts connections within the `limits`,
//!   and hands them to the `workers`.
//! - `respond` takes each request through the following steps, any of which may end it with an `answer` of the proxy.
//! - `routing` finds its route in the `table`, and every other route that its `path` may be taken for.
//! - `access` enforces the rules of all these, with `passwords` and `forward_auth`.
//! - `forward` sends it to an `upstream` from the route's `pool`, with its `headers` and its `upload`, and passes the
//!   `body` of the response back.
//! - `traffic` counts it, and the `access_log` records it in a `log_batch`.

#![forbid(unsafe_code)]

mod access;
mod access_log;
mod answer;
mod body;
mod client_stream;
mod compress;
mod control;
mod cutoff;
mod forward;
mod forward_auth;
mod headers;
mod limits;
mod listen;
mod lock;
mod log_batch;
mod log_files;
mod origin;
mod passwords;
mod path;
mod pool;
mod process;
mod proxy_protocol;
mod request_line;
mod respond;
mod routing;
mod served_route;
mod server;
mod settings;
mod supervisor;
mod table;
mod task_stream;
mod task_tls;
mod traffic;
mod transport;
mod upload;
mod upstream;
mod workers;

pub use control::{LATENCY_BUCKETS, ProxyStatus, ServiceTraffic};
pub use process::run_if_invoked;
pub use settings::ProxySettings;
pub use supervisor::{Proxy, ProxyState};
