//! Gives a task's container the data that its slot has claimed on this node.

use std::path::Path;

use hoist_engine::Container;
use hoist_proto::{
    id::ServiceId,
    label,
    spec::{ClaimHolders, ClaimOwner, ClaimScope, DataKind, DeletionCause, SharedPath, Task},
};
use hoist_toolbox::{blocking, chain, shared_fs::is_on_shared_file_system};
use hoist_volume::Absence;

use super::{EngineMachine, anonymous_volumes::AnonymousVolumes};

impl EngineMachine {
    /// Refuses a task whose data is not here, before anything is created or removed for it. What does not count as the
    /// service's data may be missing.
    pub(super) async fn check_task_data(&self, task: &Task) -> Result<(), String> {
        let volumes = self.inner.engine.volumes().clone();
        let owner = ClaimOwner::of(task);
        let has_claim = volumes.claim_of(&owner).is_some();
        if !has_claim && task.spec.shared_paths.is_empty() {
            return Ok(());
        }

        let scope = ClaimScope::of_task(task);
        let shared_paths = task.spec.shared_paths.clone();
        let inherited = if task.spec.renew_anon_volumes { Vec::new() } else { self.claimed_anonymous_volumes(task) };
        let named = task.spec.container.mounts.iter().filter_map(|mount| mount.named_volume().map(str::to_owned));
        let needed: Vec<String> = named.chain(inherited.into_iter().map(|(_, name)| name)).collect();

        blocking(move || {
            shared_paths.iter().try_for_each(check_shared_path)?;

            if scope != ClaimScope::Everything {
                volumes.end_claims("its service does not stay with it", |claim, data| {
                    claim.owner == owner && !scope.covers(data) && volumes.absence(&owner, data).is_some()
                });
            }
            needed.iter().try_for_each(|name| volumes.check_claimed_volume(name)).map_err(|error| chain(&error))
        })
        .await
    }

    /// Returns the anonymous volumes that the task's slot has written to, and stays with.
    pub(super) fn claimed_anonymous_volumes(&self, task: &Task) -> AnonymousVolumes {
        let Some(claim) = self.inner.engine.volumes().claim_of(&ClaimOwner::of(task)) else { return Vec::new() };
        let scope = ClaimScope::of_task(task);

        let anonymous = claim.all_data().filter(|data| data.kind == DataKind::AnonymousVolume && scope.covers(data));
        anonymous.map(|data| (data.target.clone(), data.source.clone())).collect()
    }

    /// Ends the slot's claims on its anonymous volumes, because a user has asked for new ones.
    pub(super) async fn give_up_anonymous_volumes(&self, task: &Task) {
        let volumes = self.inner.engine.volumes().clone();
        let owner = ClaimOwner::of(task);
        let give_up = move || {
            volumes.end_claims("new anonymous volumes were requested", |claim, data| {
                claim.owner == owner && data.kind == DataKind::AnonymousVolume
            })
        };
        blocking(give_up).await;
    }

    /// Returns whether an existing container would start on the slot's data. It may be left from an earlier stay on this
    /// node, or have a volume that was given up.
    pub(super) fn has_claimed_data(&self, container: &Container, task: &Task) -> bool {
        if container.spec.labels.contains_key(label::JOB) || container.state.status.is_up() {
            return true;
        }

        let claimed = self.claimed_anonymous_volumes(task);
        container.mounts.iter().all(|mount| {
            let Some(name) = &mount.name else { return true };
            let Ok(volume) = self.inner.engine.volumes().inspect(name) else { return false };
            let at_target = claimed.iter().find(|(target, _)| Path::new(target) == Path::new(&mount.target));
            !volume.anonymous || at_target.is_none_or(|(_, claimed)| claimed == name)
        })
    }

    /// Moves the anonymous volumes of a project's removed container to the trash.
    pub(super) async fn delete_anonymous_volumes(&self, task: &Task, volumes: AnonymousVolumes) {
        if !volumes.is_empty() && !self.is_deletion_ordered(task.service.as_str(), true).await {
            tracing::info!(container = task.name, "keeping anonymous volumes: no manager has confirmed their deletion");
            return;
        }

        for (_, name) in volumes {
            if let Err(error) = self.inner.engine.delete_volume(&name, DeletionCause::Down, ClaimHolders::none()).await
            {
                tracing::info!(volume = name, error = chain(&error), "keeping an anonymous volume");
            }
        }
    }

    pub(super) fn end_claims_on_deleted_paths(&self, removed: Vec<ServiceId>) {
        let volumes = self.inner.engine.volumes().clone();
        tokio::task::spawn_blocking(move || {
            volumes.end_claims("its service was removed, and the path deleted", |claim, data| {
                removed.contains(&claim.service)
                    && !data.is_shared
                    && volumes.absence(&claim.owner, data) == Some(Absence::Deleted)
            })
        });
    }
}

fn check_shared_path(SharedPath { path, must_exist }: &SharedPath) -> Result<(), String> {
    if !is_on_shared_file_system(Path::new(path)) {
        return Err(format!("its data in {path} is on a shared file system that this node has not mounted"));
    }
    if *must_exist && !Path::new(path).exists() {
        return Err(format!(
            "its data in {path} is missing on this node: mount the file system that has it, restore a backup, or create \
             the path to start empty"
        ));
    }
    Ok(())
}
