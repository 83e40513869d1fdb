//! The client of the daemon: HTTP/1.1 over its socket.
//!
//! [`host`] determines which daemon to use. [`connect`] connects to it, [`ssh`] on another machine, and [`autostart`]
//! starts it if none is running. [`early_response`] lets an answer be read that arrives before the request was sent. [`request`]
//! builds requests and reads answers; [`lines`] reads streams of JSON values. [`job`] chooses among the daemons of
//! batch jobs.

mod autostart;
mod connect;
mod early_response;
mod encode;
mod error;
mod gaps;
mod host;
mod job;
mod lines;
mod request;
mod ssh;
mod tls;
mod unit;

pub use autostart::{Autostart, UNIT_RUN_ROOT};
pub use connect::Client;
pub use encode::{filters, path_segment};
pub use error::ClientError;
pub use gaps::AnswerGaps;
pub use host::DaemonHost;
pub use job::TEMPORARY_ROOTS_ENV;
pub use lines::JsonLines;
pub use request::{DaemonRequest, UpgradedConnection, file_body, incoming_body, reader_body};
pub use ssh::SshHost;
pub use tls::TlsFiles;
