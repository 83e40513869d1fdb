//! The containers that can write to a volume or a path.

use std::{collections::BTreeMap, path::Path, time::Instant};

use hoist_engine::{Container, ContainerListOptions, Engine, FinishedJobs, FrozenContainers};
use hoist_proto::{clock::Timestamp, spec::Mount};
use hoist_toolbox::blocking;

use crate::BackupError;

/// Returns the containers that mount a volume, or can write in or around a path; also those that do not run.
async fn users_of(engine: &Engine, sources: &[String], jobs: FinishedJobs) -> Result<Vec<Container>, BackupError> {
    let all = ContainerListOptions { all: true, labels: Vec::new() };
    let mut containers = engine.summaries(all, jobs, |container| container).await;
    let volumes = engine.volumes().clone();
    let sources = sources.to_vec();
    // Looking at another container's path may hang, so that is only done where it matters.
    let has_paths = sources.iter().any(|source| source.starts_with('/'));

    let uses = move |point: &hoist_engine::MountPoint| {
        let source = point.name.clone().unwrap_or_else(|| point.source.clone());
        let is_named = point.name.is_some() && sources.contains(&source);

        let mount = Mount { kind: point.kind, source: Some(source), read_only: !point.read_write, ..Mount::default() };
        let written = has_paths.then(|| volumes.written_data(&mount)).flatten();
        is_named || written.is_some_and(|data| sources.iter().any(|source| overlap(source, &data.source)))
    };
    Ok(blocking(move || {
        containers.retain(|container| container.mounts.iter().any(&uses));
        containers
    })
    .await)
}

fn overlap(one: &str, other: &str) -> bool {
    Path::new(one).starts_with(other) || Path::new(other).starts_with(one)
}

fn is_running(container: &Container) -> bool {
    container.state.pid.is_some() && container.state.status.is_up()
}

pub(crate) async fn running_users(engine: &Engine, source: &str) -> Result<Vec<Container>, BackupError> {
    Ok(users_of(engine, &[source.to_owned()], FinishedJobs::Omit).await?.into_iter().filter(is_running).collect())
}

/// Returns the running containers that have a path, or something in it, mounted for reading only.
pub(crate) async fn running_readers(engine: &Engine, path: &str) -> Vec<Container> {
    if !path.starts_with('/') {
        return Vec::new();
    }

    let running = ContainerListOptions { all: false, labels: Vec::new() };
    let mut containers = engine.summaries(running, FinishedJobs::Omit, |container| container).await;

    let reads = |mount: &hoist_engine::MountPoint| !mount.read_write && Path::new(&mount.source).starts_with(path);
    containers.retain(|container| is_running(container) && container.mounts.iter().any(reads));
    containers
}

pub(crate) struct FrozenWriters {
    containers: FrozenContainers,
    sources: Vec<String>,
    /// A job that finished before the freeze cannot have written since.
    jobs: FinishedJobs,
    /// These two show whether a container was started since.
    starts: BTreeMap<String, Timestamp>,
    mount_count: u64,
}

fn starts_of(users: &[Container]) -> BTreeMap<String, Timestamp> {
    users.iter().filter_map(|user| Some((user.id.to_string(), user.state.started_at?))).collect()
}

fn mount_count(engine: &Engine, sources: &[String]) -> u64 {
    sources.iter().map(|source| engine.volumes().mount_count(source)).sum()
}

impl FrozenWriters {
    pub(crate) async fn freeze(engine: &Engine, sources: Vec<String>) -> Result<Self, BackupError> {
        let mount_count = mount_count(engine, &sources);
        let jobs = FinishedJobs::ExitedSince(Instant::now());
        let users = users_of(engine, &sources, jobs).await?;
        let starts = starts_of(&users);

        let engine = engine.clone();
        let running: Vec<String> = users.into_iter().filter(is_running).map(|user| user.id.to_string()).collect();
        let containers = blocking(move || engine.freeze(running)).await.map_err(BackupError::Freeze)?;
        Ok(Self { containers, sources, jobs, starts, mount_count })
    }

    /// Fails if another container could write meanwhile.
    pub(crate) async fn thaw(self, engine: &Engine) -> Result<(), BackupError> {
        blocking(move || drop(self.containers)).await;

        let starts = starts_of(&users_of(engine, &self.sources, self.jobs).await?);
        let has_started = starts.iter().any(|(id, time)| self.starts.get(id) != Some(time));
        if has_started || mount_count(engine, &self.sources) != self.mount_count {
            return Err(BackupError::StartedMeanwhile);
        }
        Ok(())
    }
}
