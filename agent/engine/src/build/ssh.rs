//! Forwards an SSH agent through a socket with its own owner and mode.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use tokio::net::{UnixListener, UnixStream};
use tokio::task::AbortHandle;

/// A forwarded SSH agent; connections are forwarded until this is dropped.
pub(super) struct SshAgentForwarder(AbortHandle);

impl Drop for SshAgentForwarder {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Listens at `socket` and forwards connections to `agent`.
pub(super) fn forward(
    socket: &Path,
    agent: PathBuf,
    uid: u32,
    gid: u32,
    mode: u32,
) -> std::io::Result<SshAgentForwarder> {
    let listener = UnixListener::bind(socket)?;
    fs_err::os::unix::fs::chown(socket, Some(uid), Some(gid))?;
    fs_err::set_permissions(socket, std::fs::Permissions::from_mode(mode))?;
    let task = tokio::spawn(async move {
        let mut connections = tokio::task::JoinSet::new();
        loop {
            let Ok((mut client, _)) = listener.accept().await else { return };
            let agent = agent.clone();
            connections.spawn(async move {
                match UnixStream::connect(&agent).await {
                    Ok(mut agent) => drop(tokio::io::copy_bidirectional(&mut client, &mut agent).await),
                    Err(error) => tracing::debug!(%error, "cannot reach an SSH agent"),
                }
            });
            while connections.try_join_next().is_some() {}
        }
    });
    Ok(SshAgentForwarder(task.abort_handle()))
}
