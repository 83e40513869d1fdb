//! Lets a project's services start without the paths that a developer has deleted, which is a usual way to start afresh.
//! Only a user's command on a single machine counts as that, and only for the paths that it is about to mount: one that was
//! renamed stays claimed, so that a rollback does not create it again.

use std::{collections::BTreeMap, path::PathBuf};

use axum::{
    Json,
    extract::{Path, State},
};
use futures_util::{Stream, stream};
use hoist_proto::spec::{Claim, Mount, ProjectEvent, WrittenData};
use hoist_toolbox::{blocking, mount_table};
use hoist_volume::{Absence, VolumeStore};

use crate::{ApiState, body::JsonBody};

/// Gives up the deleted paths that an `up` mounts, and returns a notice for each.
#[hoist_toolbox::boxed]
pub async fn accept_for_up(state: &ApiState, project: &str, mounts: Vec<Mount>) -> Vec<ProjectEvent> {
    let deleted = find_deleted(state, project, |claim| claim.all_data().cloned().collect()).await;
    if deleted.is_empty() {
        return Vec::new();
    }

    let volumes = state.engine.volumes().clone();
    let is_mounted = move |data: &WrittenData| mounts.iter().any(|mount| writes_to(&volumes, mount, data));
    let mounted = blocking(move || deleted.into_iter().filter(is_mounted).collect()).await;
    give_up(state, mounted).await
}

/// Gives up the deleted paths of a project's containers that do not run, and returns a notice for each.
pub(super) async fn accept_for_start(state: &ApiState, project: &str) -> impl Stream<Item = ProjectEvent> + use<> {
    let runs =
        |claim: &Claim| state.member.control().is_some_and(|control| control.is_running(&claim.owner.service_name));
    let deleted = find_deleted(state, project, |claim| if runs(claim) { Vec::new() } else { claim.data.clone() }).await;
    stream::iter(give_up(state, deleted).await)
}

/// `POST /hoist/v1/projects/{name}/accept-deleted-paths`: gives up the deleted paths of the containers with these ids, which
/// are about to be restarted. Returns a notice for each.
pub async fn accept_for_restart(
    State(state): State<ApiState>,
    Path(project): Path<String>,
    JsonBody(ids): JsonBody<Vec<String>>,
) -> Json<Vec<ProjectEvent>> {
    let mut targets = BTreeMap::new();
    for id in &ids {
        if let Some(claim) = state.engine.claimant(id) {
            targets.insert(claim.owner, deleted_mounts(&state, id).await.unwrap_or_default());
        }
    }
    let mounted = |claim: &Claim| {
        let own = targets.get(&claim.owner).map(Vec::as_slice).unwrap_or_default();
        claim.data.iter().filter(|data| own.contains(&PathBuf::from(&data.target))).cloned().collect()
    };

    let deleted = find_deleted(&state, &project, mounted).await;
    Json(give_up(&state, deleted).await)
}

/// Returns where a running container has mounts whose sources were deleted. On one that was only renamed, it still has its
/// data.
async fn deleted_mounts(state: &ApiState, id: &str) -> Option<Vec<PathBuf>> {
    let pid = state.engine.inspect(id).await.ok()?.state.pid?;
    let mounts = blocking(move || mount_table::read(format!("/proc/{pid}/mountinfo").as_ref())).await.ok()?;

    let deleted = mounts.into_iter().filter(|mount| mount.root.to_string_lossy().ends_with("//deleted"));
    Some(deleted.map(|mount| mount.mount_point).collect())
}

fn writes_to(volumes: &VolumeStore, mount: &Mount, data: &WrittenData) -> bool {
    if mount.written_source().is_some_and(|source| source.contains("{{")) {
        return data.is_at(&mount.target);
    }
    volumes.written_data(mount).is_some_and(|written| written.source == data.source)
}

fn is_only_machine(state: &ApiState) -> bool {
    state.member.control().is_some_and(|control| control.store().view(|tables| tables.nodes().len() <= 1))
}

/// Returns the deleted paths among a `part` of each of the project's claims.
async fn find_deleted(state: &ApiState, project: &str, part: impl Fn(&Claim) -> Vec<WrittenData>) -> Vec<WrittenData> {
    let volumes = state.engine.volumes().clone();
    let mut paths = Vec::new();
    for claim in volumes.claims().iter().filter(|claim| claim.project.as_deref() == Some(project)) {
        let own = part(claim).into_iter().filter(|data| !data.kind.is_volume());
        paths.extend(own.map(|data| (claim.owner.clone(), data)));
    }
    if paths.is_empty() || !is_only_machine(state) {
        return Vec::new();
    }

    blocking(move || {
        paths.retain(|(owner, data)| volumes.absence(owner, data) == Some(Absence::Deleted));
        paths.into_iter().map(|(_, data)| data).collect()
    })
    .await
}

async fn give_up(state: &ApiState, deleted: Vec<WrittenData>) -> Vec<ProjectEvent> {
    if deleted.is_empty() {
        return Vec::new();
    }

    // The claims of other projects on these paths would keep this one from starting.
    let volumes = state.engine.volumes().clone();
    let mut ended = blocking(move || {
        volumes.end_claims("a user has deleted it", |claim, data| {
            deleted.iter().any(|path| path.source == data.source)
                && volumes.absence(&claim.owner, data) == Some(Absence::Deleted)
        })
    })
    .await;

    // After `down`, it goes without saying.
    ended.retain(|(owner, _)| state.engine.has_container_of(owner));
    let notices = ended.iter().map(|(owner, data)| ProjectEvent::Warning {
        message: format!("{data} was deleted; service {} starts without its data", owner.service_name),
    });
    notices.collect()
}
