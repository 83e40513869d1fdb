//! Finds a project that still runs from a directory that has been renamed or moved.
//!
//! The new directory gives the project a new name, so `up` or `compose run` there would start a second database on the files of the first.

use std::{
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use hoist_engine::{Container, ContainerListOptions};
use hoist_proto::{
    label,
    spec::{ContainerSpec, Mount, MountKind},
};
use hoist_toolbox::blocking;

use crate::{ApiState, error::ApiError};

/// Refuses a project's container that a client creates itself, as `compose run` and Docker Compose do, beside such a writer.
pub(super) async fn check(state: &ApiState, spec: &ContainerSpec) -> Result<(), ApiError> {
    let Some(project) = spec.labels.get(label::PROJECT) else { return Ok(()) };

    match find_moved_writer(state, project, &spec.mounts).await {
        Some(writer) => Err(ApiError::conflict(format!("the container was not created, because {writer}"))),
        None => Ok(()),
    }
}

/// Describes a running container of another project that writes to the source of one of these mounts, and knows it by an
/// earlier path.
#[hoist_toolbox::boxed]
pub async fn find_moved_writer(state: &ApiState, project: &str, mounts: &[Mount]) -> Option<String> {
    let binds = mounts.iter().filter(|mount| mount.kind == MountKind::Bind);
    let sources: Vec<PathBuf> = binds.filter_map(Mount::written_source).map(PathBuf::from).collect();
    if sources.is_empty() {
        return None;
    }

    let options = ContainerListOptions { all: false, labels: vec![label::PROJECT.to_owned()] };
    let mut running = state.engine.list(options).await.ok()?;
    running.retain(|container| container.spec.labels.get(label::PROJECT).is_some_and(|other| other != project));

    blocking(move || {
        running.iter().find_map(|container| sources.iter().find_map(|source| describe_writer(container, source)))
    })
    .await
}

fn describe_writer(container: &Container, source: &Path) -> Option<String> {
    let project = container.spec.labels.get(label::PROJECT)?;
    let pid = container.state.pid?;

    let mut written = container.mounts.iter().filter(|mount| mount.kind == MountKind::Bind && mount.read_write);
    let moved = written.find(|mount| {
        let earlier = Path::new(&mount.source);
        // Comparing the names first avoids file systems that have nothing to do with this project, and may hang.
        earlier != source
            && earlier.file_name() == source.file_name()
            && is_same_file(Path::new(&format!("/proc/{pid}/root{}", mount.target)), source)
            && !is_same_file(earlier, source)
    })?;

    Some(format!(
        "container {} of project {project} still writes to {}, which was {} when it started; keep that project and its \
         volumes with \"name: {project}\" in the compose file, or run \"hoist compose -p {project} down\" first to start \
         with empty volumes",
        container.name,
        source.display(),
        moved.source,
    ))
}

fn is_same_file(one: &Path, other: &Path) -> bool {
    let identity = |path: &Path| path.metadata().ok().map(|found| (found.dev(), found.ino()));
    identity(one).is_some_and(|one| Some(one) == identity(other))
}
