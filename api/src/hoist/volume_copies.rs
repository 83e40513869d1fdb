//! Makes a consistent copy of a volume on this node, backs it up, and restores it.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use hoist_backup::Repository;
use hoist_engine::{AttachOptions, Engine, ExecSpec, StreamKind};
use hoist_proto::{
    label,
    spec::{BackupMode, BackupPolicy, BackupTarget},
};
use hoist_toolbox::{blocking, chain};
use hoist_volume::{CopyProgress, StagingDirectory, TreeSender};
use tokio::io::AsyncWriteExt;

use crate::{ApiState, docker::volumes::with_volumes, error::ApiError};

pub(super) const VOLUME_TAG: &str = "volume=";
pub(super) const DUMP_TAG: &str = "dump";
/// The name of the file with a command's output.
const DUMP_FILE: &str = "dump";
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);
const MAX_DUMP_ERROR_BYTES: usize = 2000;

pub(super) fn failure(error: impl std::error::Error + 'static) -> ApiError {
    ApiError::internal(chain(&error))
}

pub(super) fn restic_cache(state: &ApiState) -> PathBuf {
    state.facts().data_root.join("restic-cache")
}

/// Removing a large directory takes a while.
pub(super) async fn discard(staging: StagingDirectory) {
    blocking(move || drop(staging)).await;
}

/// Returns the files of a volume as they were at one moment.
pub(super) async fn consistent_copy(state: &ApiState, name: &str) -> Result<StagingDirectory, ApiError> {
    let (engine, volume, progress) =
        (state.engine.clone(), state.engine.volumes().inspect_stored(name)?, Arc::<CopyProgress>::default());
    let (owned, counted) = (name.to_owned(), progress.clone());
    let mut copying = std::pin::pin!(blocking(move || copy_frozen(&engine, &owned, &volume.mountpoint, &counted)));
    loop {
        let (done, total) = progress.bytes();
        state.volume_work.report(name, "Copying", done, total);
        if let Ok(copied) = tokio::time::timeout(PROGRESS_INTERVAL, &mut copying).await {
            return copied;
        }
    }
}

fn copy_frozen(
    engine: &Engine,
    name: &str,
    source: &Path,
    progress: &CopyProgress,
) -> Result<StagingDirectory, ApiError> {
    let (store, mut sender) = (engine.volumes(), TreeSender::default());
    let staging = store.staging()?;
    let can_clone = staging.can_clone();
    if can_clone {
        // A clone waits until its source is on the disk, which should not happen while the containers are frozen.
        rustix::fs::syncfs(fs_err::File::open(source).map_err(failure)?.file()).map_err(failure)?;
    } else {
        let bytes = hoist_volume::measure(source).map_err(failure)?.bytes;
        store.check_space(name, bytes)?;
        progress.set_total(bytes);
        staging.update(&mut sender, source, false, progress)?;
    }
    let (mounts, users) = (store.mount_count(name), store.running_users(name));
    let frozen = engine.freeze(users)?;
    if can_clone {
        fs_err::create_dir(staging.data()).map_err(failure)?;
        hoist_volume::copy_tree(source, &staging.data(), progress).map_err(failure)?;
    } else {
        staging.update(&mut sender, source, true, progress)?;
    }
    drop(frozen);
    if store.mount_count(name) != mounts {
        return Err(ApiError::conflict(format!(
            "a container of volume {name} was started while it was being copied; try again"
        )));
    }
    Ok(staging)
}

/// Returns a directory with the output of a command in the container of a service that mounts the volume.
async fn dump(state: &ApiState, name: &str, service: &str, command: &str) -> Result<StagingDirectory, ApiError> {
    let mut container = None;
    for id in state.engine.volumes().running_users(name) {
        let labels = state.engine.inspect(&id).await?.spec.labels;
        container = container.or(labels.get(label::SERVICE).is_some_and(|own| own == service).then_some(id));
    }
    let container = container.ok_or_else(|| {
        ApiError::conflict(format!("no container of service {service} is running with volume {name}"))
    })?;
    let staging = state.engine.volumes().staging()?;
    fs_err::create_dir(staging.data()).map_err(failure)?;
    let mut file = fs_err::tokio::File::create(staging.data().join(DUMP_FILE)).await.map_err(failure)?;
    let attach = AttachOptions { stdin: false, stdout: true, stderr: true };
    let spec =
        ExecSpec { command: ["/bin/sh", "-ec", command].map(str::to_owned).into(), attach, ..ExecSpec::default() };
    let exec = state.engine.exec_create(&container, spec).await?;
    let (mut streams, mut errors, mut bytes) = (state.engine.exec_start(exec.as_str(), None).await?, Vec::new(), 0);
    while let Some(chunk) = streams.output.next().await? {
        if chunk.stream == StreamKind::Stdout {
            file.write_all(&chunk.data).await.map_err(failure)?;
            bytes += chunk.data.len() as u64;
            state.volume_work.report(name, "Dumping", bytes, 0);
        } else {
            errors.extend_from_slice(&chunk.data);
            errors.drain(..errors.len().saturating_sub(MAX_DUMP_ERROR_BYTES));
        }
    }
    file.flush().await.map_err(failure)?;
    match state.engine.exec_wait(exec.as_str()).await? {
        0 => Ok(staging),
        code => Err(ApiError::conflict(format!(
            "the dump command has exited with {code}: {}",
            String::from_utf8_lossy(&errors).trim()
        ))),
    }
}

/// Returns the id of the snapshot. Older ones are only removed once there is a new one.
pub(super) async fn back_up(
    state: &ApiState,
    name: &str,
    target: &BackupTarget,
    policy: &BackupPolicy,
) -> Result<String, ApiError> {
    // A backup of an empty stand-in would displace the good ones.
    state.engine.volumes().check_claimed_volume(name)?;
    let (volume, cache) = (state.engine.volumes().inspect_stored(name)?, restic_cache(state));
    let (repository, mut tags) = (Repository { target, cache: &cache }, vec![format!("{VOLUME_TAG}{name}")]);
    let staged = state.volume_work.staged.lock().await.take().filter(|(of, _)| of == name);
    // Nothing is frozen for a target that cannot be reached.
    repository.unlock().await.map_err(failure)?;
    let staging = match &policy.mode {
        BackupMode::Live => None,
        BackupMode::Stop => {
            Some(staged.ok_or_else(|| ApiError::conflict("the copy was lost in a restart of the daemon"))?.1)
        }
        BackupMode::Freeze => Some(consistent_copy(state, name).await?),
        BackupMode::Dump { service, command } => {
            tags.push(DUMP_TAG.to_owned());
            Some(dump(state, name, service, command).await?)
        }
    };
    let parent =
        staging.as_ref().map(StagingDirectory::path).or(volume.mountpoint.parent()).unwrap_or(&volume.mountpoint);
    let report = |done, total| state.volume_work.report(name, "Uploading", done, total);
    report(0, 0);
    let stored = repository.store(parent, StagingDirectory::DATA, &tags, report).await;
    if let Some(staging) = staging {
        discard(staging).await;
    }
    let id = stored.map_err(failure)?;
    state.volume_work.report(name, "Removing old backups", 0, 0);
    let thinned = repository.thin_out(&tags[0], &policy.keep).await;
    thinned
        .map_err(|error| ApiError::internal(format!("the backup is stored, but old ones were not removed: {error}")))?;
    Ok(id)
}

/// Restores a snapshot beside the volume, and then swaps the two. Returns where the replaced files are.
pub(super) async fn restore(
    state: &ApiState,
    name: &str,
    target: &BackupTarget,
    snapshot: &str,
    may_replace: bool,
    generation: u64,
) -> Result<Option<String>, ApiError> {
    let store = state.engine.volumes();
    if !may_replace {
        store.check_can_arrive(name)?;
    } else if !store.running_users(name).is_empty() {
        return Err(ApiError::conflict(format!(
            "volume {name} is in use; stop its services first, or restore it under another name with --as"
        )));
    }
    let (staging, cache) = (store.staging()?, restic_cache(state));
    state.volume_work.report(name, "Restoring", 0, 0);
    Repository { target, cache: &cache }.restore(snapshot, staging.path()).await.map_err(failure)?;
    let name = name.to_owned();
    let replaced = with_volumes(state, move |store| store.install(&staging, &name, may_replace, generation)).await?;
    Ok(replaced.map(|path| path.display().to_string()))
}
