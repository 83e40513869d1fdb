//! hoist-ssh: SSH and SFTP for interactive sessions, without a server in the image and without an open port.
//!
//! - `server` speaks SSH on the standard streams, as the `ProxyCommand` of a client. It runs as the user on a machine of
//!   the cluster, so the daemon knows who is asking, and SSH needs no authentication of its own.
//! - `channels` joins SSH's channels to processes and ports in the session's container, which `container` reaches
//!   through the daemon.
//! - `listeners` forwards in the other direction, and `algorithms` has the host keys.
//! - `sftp` is the file server. It runs inside the container, with the rights of the session's user.

#![forbid(unsafe_code)]

mod algorithms;
mod channels;
mod container;
mod listeners;
mod server;
mod sftp;
mod stdio;

pub use container::SessionContainer;
pub use server::{SshLogin, SshServer};
pub use sftp::{SFTP_SERVER_COMMAND, serve_files};
