//! `/hoist/v1/backups` and `/hoist/v1/backup-targets`: the leader's side of backups.

use std::collections::BTreeMap;

use axum::{
    Json,
    extract::{Path, State as With},
    http::StatusCode,
    response::Response,
};
use futures_util::future::join_all;
use hoist_backup::Repository;
use hoist_link::UnlockKey;
use hoist_manager::control::ControlApi;
use hoist_proto::{
    id::NodeId,
    spec::{
        AddedBackupTarget, BackupHistory, BackupMode, BackupSummary, BackupTarget, NewBackupTarget, NodeState,
        RestoreOptions, SecretText, VolumeFacts, VolumeStep,
    },
};

use super::{
    volume_copies::{DUMP_TAG, VOLUME_TAG, failure, restic_cache},
    volume_moves::with_progress,
    volume_steps::take_step,
};
use crate::{ApiState, body::JsonBody, error::ApiError, params::QueryParams};

/// The tag of the snapshots with the cluster's state, and how many of them are kept.
const CLUSTER_TAG: &str = "cluster";
const KEPT_CLUSTER_SNAPSHOTS: u32 = 10;
const MAX_TARGET_NAME_BYTES: usize = 64;

/// `GET /hoist/v1/backup-targets`: the addresses, by name.
pub async fn targets(With(state): With<ApiState>) -> Result<Json<BTreeMap<String, String>>, ApiError> {
    Ok(Json(state.control()?.backup_targets(None)?.into_iter().map(|(name, target)| (name, target.address)).collect()))
}

/// `PUT /hoist/v1/backup-targets/{name}`
pub async fn add_target(
    With(state): With<ApiState>,
    Path(name): Path<String>,
    JsonBody(new): JsonBody<NewBackupTarget>,
) -> Result<Json<AddedBackupTarget>, ApiError> {
    let control = state.control()?;
    if name.len() > MAX_TARGET_NAME_BYTES || !name.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c)) {
        return Err(ApiError::bad_request(format!(
            "invalid name {name:?}: expected up to {MAX_TARGET_NAME_BYTES} letters, digits, _, . and -"
        )));
    }
    // The key of the present one may be stored nowhere else.
    if control.backup_targets(Some(&name)).is_ok() {
        return Err(ApiError::conflict(format!("backup target {name} already exists; remove it first")));
    }
    let is_new = new.key.is_none();
    let key = new.key.unwrap_or_else(|| SecretText(hoist_toolbox::hex(&hoist_toolbox::random::<24>())));
    let (target, cache) = (BackupTarget { address: new.address, key, variables: new.variables }, restic_cache(&state));
    let repository = Repository { target: &target, cache: &cache };
    let opened = if is_new { repository.create().await } else { repository.unlock().await };
    opened.map_err(|error| ApiError::bad_request(error.to_string()))?;
    let nodes = control.nodes();
    let answers = join_all(nodes.iter().map(|node| take_step::<bool>(&state, &node.id, VolumeStep::HasRestic))).await;
    let lacking = nodes.iter().zip(answers).filter(|(_, answer)| matches!(answer, Ok(false)));
    let mut warnings: Vec<String> =
        lacking.map(|(node, _)| format!("restic is not installed on node {}", node.display_name())).collect();
    if nodes.len() > 1 && target.address.starts_with('/') {
        warnings.push("every node must see this directory at the same path".into());
    }
    let key = is_new.then(|| target.key.clone());
    control.set_backup_target(&name, Some(target)).await?;
    Ok(Json(AddedBackupTarget { key, warnings }))
}

/// `DELETE /hoist/v1/backup-targets/{name}`: forgets it; its backups stay.
pub async fn remove_target(With(state): With<ApiState>, Path(name): Path<String>) -> Result<StatusCode, ApiError> {
    let control = state.control()?;
    control.backup_targets(Some(&name))?;
    control.set_backup_target(&name, None).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `POST /hoist/v1/backup-targets/{name}/check`: reads all its data.
pub async fn check(With(state): With<ApiState>, Path(name): Path<String>) -> Result<StatusCode, ApiError> {
    let (_alone, cache) = (state.volume_work.restic.lock().await, restic_cache(&state));
    for (_, target) in state.control()?.backup_targets(Some(&name))? {
        Repository { target: &target, cache: &cache }.check().await.map_err(failure)?;
    }
    Ok(StatusCode::NO_CONTENT)
}

/// Returns the backups of a volume, or of all, the oldest first.
async fn find(state: &ApiState, volume: Option<&str>, only: Option<&str>) -> Result<Vec<BackupSummary>, ApiError> {
    let (mut found, cache) = (Vec::new(), restic_cache(state));
    for (name, target) in state.control()?.backup_targets(only)? {
        let snapshots = Repository { target: &target, cache: &cache }.snapshots().await;
        for snapshot in snapshots.map_err(|error| ApiError::internal(format!("backup target {name}: {error}")))? {
            let of = snapshot
                .tags
                .iter()
                .find_map(|tag| tag.strip_prefix(VOLUME_TAG))
                .filter(|of| volume.is_none_or(|wanted| wanted == *of));
            let is_dump = snapshot.tags.iter().any(|tag| tag == DUMP_TAG);
            found.extend(of.map(|of| BackupSummary {
                id: snapshot.id.clone(),
                target: name.clone(),
                volume: of.to_owned(),
                time: snapshot.time,
                is_dump,
            }));
        }
    }
    found.sort_by_key(|backup| backup.time);
    Ok(found)
}

/// `GET /hoist/v1/backups`
pub async fn list(With(state): With<ApiState>, params: QueryParams) -> Result<Json<Vec<BackupSummary>>, ApiError> {
    Ok(Json(find(&state, params.text("volume"), params.text("target")).await?))
}

fn node_of(state: &ApiState, volume: &str) -> Result<NodeId, ApiError> {
    let holder = state.control()?.node_of_volume(volume).map(|node| node.id);
    holder.or(state.member.node()).ok_or_else(|| ApiError::unavailable("this node has no id yet"))
}

/// Streams the progress of work that a node does on a volume.
fn on_node(
    state: &ApiState,
    node: NodeId,
    volume: String,
    warnings: Vec<String>,
    work: impl Future<Output = Result<String, ApiError>> + Send + 'static,
) -> Response {
    let asking = state.clone();
    with_progress(state, warnings, async { work.await.map_err(|error| error.message) }, move || {
        let (state, node, step) = (asking.clone(), node.clone(), VolumeStep::Progress { volume: volume.clone() });
        async move { take_step(&state, &node, step).await.ok().flatten() }
    })
}

/// `POST /hoist/v1/backups/{volume}`: backs it up now, to its own target or to `to`.
pub async fn run(
    With(state): With<ApiState>,
    Path(volume): Path<String>,
    params: QueryParams,
) -> Result<Response, ApiError> {
    let (working, name, to) = (state.clone(), volume.clone(), params.text("to").map(str::to_owned));
    let work = async move { back_up(&working, &name, to).await.map(|id| format!("Stored as {id:.8}")) };
    let gaps = state.control()?.backup_gaps(&volume).into_iter().collect();
    Ok(on_node(&state, node_of(&state, &volume)?, volume, gaps, work))
}

/// Backs a volume up, and records the outcome. Returns the id of the snapshot.
///
/// # Errors
/// Returns the reason for users.
#[hoist_toolbox::boxed]
pub async fn back_up(state: &ApiState, volume: &str, to: Option<String>) -> Result<String, ApiError> {
    let (control, _alone) = (state.control()?, state.volume_work.restic.lock().await);
    let (mut policy, began) = (control.backup_policy(volume), state.now());
    let is_own_target = policy.to.is_some() && to.as_ref().is_none_or(|to| Some(to) == policy.to.as_ref());
    if !is_own_target {
        policy.keep.clear();
    }
    let stored = async {
        let targets = control.backup_targets(to.as_ref().or(policy.to.as_ref()).map(String::as_str))?;
        let Ok([(_, target)]) = <[_; 1]>::try_from(targets) else {
            return Err(ApiError::bad_request(
                "name a target with --to; hoist backup target ls lists them, and hoist backup target add adds one",
            ));
        };
        let node = node_of(state, volume)?;
        if policy.mode == BackupMode::Stop {
            // Nothing is stopped for a target that cannot be reached.
            Repository { target: &target, cache: &restic_cache(state) }.unlock().await.map_err(failure)?;
            stage_while_stopped(state, &control, &node, volume).await?;
        }
        let step = VolumeStep::Backup { volume: volume.to_owned(), target: target.clone(), policy: policy.clone() };
        let id: String = take_step(state, &node, step).await.map_err(failure)?;
        if state.member.is_active()
            && let Err(error) = store_cluster(state, &target).await
        {
            tracing::warn!(error = error.message, "cannot add the cluster's state to a backup target");
        }
        Ok(id)
    };
    let stored = stored.await;
    // A backup to another target than the volume's own must not put off its schedule.
    if is_own_target || policy.to.is_none() && stored.is_ok() {
        let record = control.change_automation(|automation| {
            let history = automation.backups.entry(volume.to_owned()).or_default();
            match &stored {
                Ok(_) => *history = BackupHistory { succeeded: Some(began), failed: None },
                Err(error) => history.failed = Some((state.now(), error.message.clone())),
            }
        });
        record.await?;
    }
    stored
}

async fn stage_while_stopped(
    state: &ApiState,
    control: &ControlApi,
    node: &NodeId,
    volume: &str,
) -> Result<(), ApiError> {
    let volumes = vec![volume.to_owned()];
    take_step::<VolumeFacts>(state, node, VolumeStep::Examine { volumes: volumes.clone() }).await.map_err(failure)?;
    let staged = async {
        control.stop_for_backup(Some((node, volume))).await?;
        control.wait_for_stopping_users(node, &volumes).await.map_err(failure)?;
        take_step(state, node, VolumeStep::Stage { volume: volume.to_owned() }).await.map_err(failure)
    };
    let staged = staged.await;
    control.stop_for_backup(None).await?;
    staged
}

/// Starts the services that a backup has stopped and could not start again, as when its leader was lost.
///
/// # Errors
/// Fails if this node no longer leads.
pub async fn end_interrupted_backup(state: &ApiState) -> Result<(), ApiError> {
    let _alone = state.volume_work.restic.lock().await;
    Ok(state.control()?.stop_for_backup(None).await?)
}

/// Stores what `hoist swarm snapshot save` writes and prints. The target's own key protects both.
async fn store_cluster(state: &ApiState, target: &BackupTarget) -> Result<(), ApiError> {
    let (key, staging, cache) = (UnlockKey::random(), state.engine.volumes().staging()?, restic_cache(state));
    let files = [("key", format!("{key}\n").into_bytes()), ("swarm.snapshot", state.control()?.save(key).await?)];
    let directory = staging.path().join(CLUSTER_TAG);
    fs_err::tokio::create_dir(&directory).await.map_err(failure)?;
    for (name, content) in files {
        fs_err::tokio::write(directory.join(name), content).await.map_err(failure)?;
    }
    let repository = Repository { target, cache: &cache };
    repository.store(staging.path(), CLUSTER_TAG, &[CLUSTER_TAG.to_owned()], |_, _| {}).await.map_err(failure)?;
    repository.thin_out(CLUSTER_TAG, &[("last".to_owned(), KEPT_CLUSTER_SNAPSHOTS)].into()).await.map_err(failure)
}

/// `POST /hoist/v1/backups/{volume}/restore`
pub async fn restore(
    With(state): With<ApiState>,
    Path(volume): Path<String>,
    JsonBody(options): JsonBody<RestoreOptions>,
) -> Result<Response, ApiError> {
    let (control, name) = (state.control()?, options.name.clone().unwrap_or_else(|| volume.clone()));
    let backups = find(&state, Some(&volume), options.from.as_deref()).await?;
    let backup =
        backups.into_iter().rfind(|backup| options.at.is_none_or(|at| backup.time.as_second() <= at.as_second()));
    let backup = backup.ok_or_else(|| {
        ApiError::not_found(format!("volume {volume} has no such backup; hoist backup ls lists them"))
    })?;
    let may_replace = name == volume;
    if backup.is_dump && may_replace {
        return Err(ApiError::bad_request(format!(
            "the backup of volume {volume} is a dump; restore it with --as NAME, and load its file \"dump\""
        )));
    }
    let node = restore_node(&state, &name, options.node.as_deref())?;
    let generation = control.next_generation(&name);
    let target = control.backup_targets(Some(&backup.target))?.remove(0).1;
    let step = VolumeStep::Restore { volume: name.clone(), target, snapshot: backup.id, may_replace, generation };
    let (working, at, restored) = (state.clone(), node.clone(), name.clone());
    let work = async move {
        let _alone = working.volume_work.restic.lock().await;
        let replaced: Option<String> = take_step(&working, &at, step).await.map_err(failure)?;
        control.note_restored_volume(&restored, &at, generation).await?;
        let kept = replaced.map(|path| format!("; the replaced files stay in {path} for a day")).unwrap_or_default();
        Ok(format!("Restored as of {:.0}{kept}", backup.time))
    };
    Ok(on_node(&state, node, name, Vec::new(), work))
}

/// Returns the node on which to restore a volume. A copy on a node that is down may be replaced by one elsewhere.
fn restore_node(state: &ApiState, volume: &str, wanted: Option<&str>) -> Result<NodeId, ApiError> {
    let control = state.control()?;
    let wanted = wanted.map(|node| control.node(node)).transpose()?;
    let holder = control.node_of_volume(volume);
    let is_down = holder.as_ref().is_some_and(|holder| holder.status.state == NodeState::Down);

    match (wanted, holder) {
        (Some(wanted), Some(holder)) if wanted.id != holder.id && !is_down => Err(ApiError::conflict(format!(
            "volume {volume} is on node {}; restore it there, or under another name with --as",
            holder.display_name()
        ))),
        (Some(wanted), Some(holder)) if wanted.id != holder.id => match control.other_data_of_users(volume, &holder.id)
        {
            Some(other) => Err(ApiError::conflict(format!(
                "volume {volume} is on node {0}, and {other}; if that node is lost, run hoist node rm {0} first",
                holder.display_name()
            ))),
            None => Ok(wanted.id),
        },
        (Some(wanted), _) => Ok(wanted.id),
        (None, Some(holder)) if is_down => Err(ApiError::conflict(format!(
            "volume {volume} is on node {}, which is down; choose another one with --node",
            holder.display_name()
        ))),
        (None, _) => node_of(state, volume),
    }
}
