//! Gives the daemon's socket to containers that mount Docker's.
//!
//! Traefik, Portainer and their like mount `/var/run/docker.sock` to manage the containers beside them. So that path
//! always means the engine that runs the container, whatever is there on the host.

use std::{
    os::unix::fs::{FileTypeExt, MetadataExt},
    path::{Path, PathBuf},
};

use hoist_proto::clock::Timestamp;
use hoist_proto::spec::{ContainerSpec, Mount, MountKind};

use crate::model::Container;
use crate::{EngineError, Result};

const DOCKER_SOCKET_PATHS: [&str; 2] = ["/var/run/docker.sock", "/run/docker.sock"];

fn is_docker_socket(source: &str) -> bool {
    DOCKER_SOCKET_PATHS.iter().any(|path| Path::new(path) == Path::new(source))
}

/// Returns whether a mount asks for Docker's socket.
pub(crate) fn is_requested(mount: &Mount) -> bool {
    mount.kind == MountKind::Bind && mount.source.as_deref().is_some_and(is_docker_socket)
}

/// Returns the socket to mount in place of Docker's. `own` is the daemon's, if it has one.
pub(crate) fn source(own: Option<&Path>) -> Result<PathBuf> {
    own.map(Path::to_owned).ok_or_else(|| {
        EngineError::InvalidParameter(format!(
            "cannot mount {}: the daemon has no Unix socket; add one with --host unix://PATH",
            DOCKER_SOCKET_PATHS[0]
        ))
    })
}

/// Returns a warning if the host has another engine's socket at the path that a container mounts.
pub(crate) fn other_engine_warning(spec: &ContainerSpec, own: Option<&Path>) -> Option<String> {
    // The mounts of an unprivileged user's job are never replaced.
    let path = spec.mounts.iter().find(|mount| is_requested(mount) && spec.run_as.is_none())?.source.as_deref()?;
    let (found, own) = (fs_err::metadata(path).ok()?, fs_err::metadata(own?).ok()?);
    (found.file_type().is_socket() && (found.dev(), found.ino()) != (own.dev(), own.ino())).then(|| {
        format!(
            "the container gets Hoist's socket for {path}, not the other engine's that is there on the host; to give \
             it that one, mount a symbolic link to it"
        )
    })
}

/// Returns a warning about running containers that still have the socket of an earlier daemon. A mount keeps the file
/// that it was made with, and only a service manager can keep a socket open while the daemon restarts.
pub(crate) fn lost_socket_warning(containers: &[Container], own: Option<&Path>) -> Option<String> {
    let own = own?;
    let bound = Timestamp::try_from(fs_err::metadata(own).ok()?.modified().ok()?).ok()?;
    let is_socket = |source: &str| is_docker_socket(source) || Path::new(source) == own;
    let names: Vec<&str> = containers
        .iter()
        .filter(|container| container.state.status.is_up() && container.state.started_at.is_some_and(|at| at < bound))
        .filter(|container| container.mounts.iter().any(|mount| is_socket(&mount.source)))
        .map(|container| container.name.as_str())
        .collect();
    (!names.is_empty()).then(|| {
        format!(
            "some containers lost the daemon's socket when it restarted: run \"hoist restart {}\"; with the unit \
             hoist.socket this does not happen",
            names.join(" ")
        )
    })
}
