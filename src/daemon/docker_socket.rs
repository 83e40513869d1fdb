//! Provides `/var/run/docker.sock` on a machine without Docker, for clients that look for a daemon only there.

use std::{io, path::Path};

use super::{rootless_daemon, roots::RUN_ROOT};

/// `/var/run` is a link to `/run`.
const DOCKER_SOCKET: &str = "/run/docker.sock";
/// Relative, so that the link also works in a container that mounts the whole directory.
const LINK_TARGET: &str = "hoist/hoist.sock";
/// Where packages, snap and the static archive install Docker's daemon.
const DOCKERD_PATHS: [&str; 5] =
    ["/usr/bin/dockerd", "/usr/sbin/dockerd", "/usr/local/bin/dockerd", "/usr/local/sbin/dockerd", "/snap/bin/docker"];

/// Links Docker's socket to `socket`, if that is the socket of the machine's own daemon. A failure is only logged.
pub fn provide(socket: &Path) {
    if rootless_daemon::is_rootless() || socket != Path::new(RUN_ROOT).join("hoist.sock") {
        return;
    }
    // Earlier versions created an empty directory for a container, which also keeps Docker from starting. This fails
    // for anything else.
    let _ = fs_err::remove_dir(DOCKER_SOCKET);
    // Docker may start later, and its clients must not reach another engine until then.
    if DOCKERD_PATHS.iter().any(|path| Path::new(path).is_file()) {
        return;
    }
    match fs_err::os::unix::fs::symlink(LINK_TARGET, DOCKER_SOCKET) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
            tracing::warn!(%error, "cannot provide Docker's socket: its clients need DOCKER_HOST");
        }
        _ => {}
    }
}
