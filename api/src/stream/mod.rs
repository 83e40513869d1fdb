//! Connections that are used for streams rather than for requests and responses.
//!
//! - [`connection`]: a client's connection, including support for the older form of an upgrade.
//! - [`frames`]: the eight-byte headers that separate standard output from standard error.
//! - [`hijack`]: takes over a request's connection. [`pump`]: copies data between it and a process.
//! - [`alive`], [`disconnect`]: responses that may be silent for a long time, and clients that disconnect in the meantime.
//!   [`detach`]: the keys that detach a client. [`progress`]: pulls and pushes as JSON lines.
//! - [`unread_body`]: the part of a request that arrives after the response.

pub mod alive;
pub mod connection;
pub mod detach;
pub mod disconnect;
pub mod handle;
pub mod hijack;
pub mod progress;
pub mod pump;
pub mod unread_body;

pub use hoist_docker::frames;

use super::version::ApiVersion;

/// Returns the content type of an output stream: framed, or a terminal's bytes as they are.
pub fn content_type(tty: bool, version: ApiVersion) -> &'static str {
    if !tty && version >= ApiVersion(1, 42) {
        "application/vnd.docker.multiplexed-stream"
    } else {
        "application/vnd.docker.raw-stream"
    }
}
