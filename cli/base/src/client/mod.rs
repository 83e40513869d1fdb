//! The client of the daemon: HTTP/1.1 over its socket.
//!
//! [`host`] determines which daemon to use. [`connect`] connects to it, [`ssh`] on another machine, and [`autostart`]
//! says what happens if none is running. [`early_response`] lets an answer be read that arrives before the request was
//! sent. [`request`] builds requests and reads answers; [`lines`] reads streams of JSON values.

mod autostart;
mod connect;
mod early_response;
mod encode;
mod error;
mod gaps;
mod host;
mod lines;
mod request;
mod ssh;
mod ssh_stream;
mod tls;
pub mod unit;

pub use autostart::{Autostart, DAEMON_START_TIMEOUT, PUBLIC_SOCKET_NAME, UNIT_RUN_ROOT, has_project_rights};
pub use connect::Client;
pub use encode::{filters, path_segment};
pub use error::ClientError;
pub use gaps::AnswerGaps;
pub use host::DaemonHost;
pub use lines::JsonLines;
pub use request::{DaemonRequest, LIVENESS_CHECK_DELAY, UpgradedConnection, file_body, incoming_body, reader_body};
pub use ssh::SshHost;
pub use tls::TlsFiles;
