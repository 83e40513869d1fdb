//! A restore: everything is downloaded and verified first, and only then is anything replaced.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use hoist_proto::{
    id::{NodeId, TaskId},
    spec::{
        BackupJob, BackupPhase, BackupWork, DataKind, RestoredPart, Task, TaskState, VolumeStep, VolumeStepError,
        backup_step::{DownloadSnapshot, InstallDownloads, InstalledData},
    },
};
use hoist_store::{StoreError, Tables, Tx};
use hoist_toolbox::chain;
use tokio::time::{Instant, timeout};

use super::{
    destination::{check_no_remote_writer, check_not_returned, followers, owner_tasks, volumes_elsewhere},
    jobs, lost_node,
    runner::{JobRun, RETRY_DELAY, abandonment},
    session::{BackupNodes, JobError, STALL_TIMEOUT, is_older},
    stopping::stoppable_users,
    subject::list,
};
use crate::{
    claims,
    control::{
        ControlError,
        checkpoints::forget_lost_copies,
        replaced_copies::{note_holder, note_restored_volume},
    },
    placement::{prerequisites, why_device_is_withheld},
    tasks,
};

impl<N: BackupNodes> JobRun<'_, N> {
    pub(super) async fn download(&self, salvages: bool) -> Result<(), JobError> {
        let parts = self.job.restored_parts();
        let interrupted = self.change(|tx, job| {
            let is_in_the_way = |other: &BackupJob| {
                other.phase == BackupPhase::Thinning && other.targets.iter().any(|target| job.targets.contains(target))
            };
            Ok(jobs::cancel_all(tx, "a restore needs its target", is_in_the_way)?)
        });
        interrupted.await?;
        self.enter_after_thinning(BackupPhase::Reading).await?;

        for restored in parts {
            if self.view(|tables| is_older(tables, &restored.node)) {
                continue;
            }
            self.warn_of_missing_prerequisites(restored).await?;

            let call = DownloadSnapshot {
                target: self.control.backup_target(&restored.target)?,
                snapshot: restored.snapshot.id.clone(),
                destination: Some(restored.destination.clone()),
                salvages,
                stopped_later: self.view(|tables| containers_to_stop(tables, &self.job)),
            };
            if let Some(damage) = self.session.ask(&restored.node, call, STALL_TIMEOUT).await? {
                self.warn(vec![format!("some files are missing or have gaps: {damage}")]).await?;
            }
        }

        let board = &self.control.inner.backups;
        self.change(|tx, job| {
            if !board.is_awaited(&job.id) {
                return Err(abandonment());
            }
            for restored in parts {
                check_no_remote_writer(tx, restored)?;
                check_not_returned(tx, restored)?;
            }
            if let Some(task) = tasks::unfinished_one_shot(tx, &ids_to_stop(tx, job)) {
                let why = format!(
                    "nothing was restored, because container {} has yet to complete; try again then",
                    task.name
                );
                return Err(ControlError::Conflict(why).into());
            }

            if let Some((task, why)) =
                users_to_stop(tx, job).into_iter().find_map(|task| Some((task, why_device_is_withheld(tx, task)?)))
            {
                job.warnings.push(format!("service {} may have to wait for another device: {why}", task.service_name));
            }

            let sources: BTreeSet<&String> = parts.iter().map(|restored| &restored.destination.source).collect();
            let reads_them = |other: &BackupJob| {
                other.phase != BackupPhase::Waiting
                    && other.backed_up_parts().iter().any(|covered| sources.contains(&covered.part.source))
            };
            jobs::cancel_all(tx, "a restore has replaced its data", reads_them)?;
            job.phase = BackupPhase::Installing;
            Ok(())
        })
        .await
    }

    /// Warns if a service cannot start on the node to which it follows its data. Its own node is down, so that loses nothing.
    async fn warn_of_missing_prerequisites(&self, restored: &RestoredPart) -> Result<(), JobError> {
        let users: Vec<_> = self.view(|tables| {
            let tasks = followers(tables, restored);
            let services = tasks.iter().filter_map(|task| tables.services().get(&task.service));
            services.map(|service| prerequisites::of_service(tables, service)).collect()
        });
        if users.is_empty() {
            return Ok(());
        }

        let question = VolumeStep::CheckRoom { volumes: Vec::new(), bytes: 0, users };
        match timeout(STALL_TIMEOUT, self.session.nodes.send(&restored.node, question)).await {
            Ok(Err(refusal @ VolumeStepError::Refused { .. })) => {
                self.warn(vec![format!("a service cannot start beside its restored data yet: {refusal}")]).await
            }
            // The download reports a node that does not answer.
            _ => Ok(()),
        }
    }

    /// Ends the job. It fails only if that cannot be recorded.
    pub(super) async fn install(&self) -> Result<(), JobError> {
        self.stop_users().await;

        let mut by_node: BTreeMap<&NodeId, Vec<&RestoredPart>> = BTreeMap::new();
        for restored in self.job.restored_parts() {
            by_node.entry(&restored.node).or_default().push(restored);
        }
        let installing: Vec<_> = by_node.iter().map(|(node, parts)| self.install_on(node, parts)).collect();
        let answers = join_all(installing).await;

        self.change(|tx, job| {
            let mut done = Vec::new();
            let mut failures = Vec::new();
            for ((node, parts), answer) in by_node.iter().zip(answers) {
                match answer {
                    Ok(installed) => {
                        record(tx, node, parts, &installed)?;
                        done.push(describe(parts, &installed, job.restored_parts().len() > 1));
                    }
                    Err(error @ JobError::GivenUp { .. }) => {
                        lost_node::note_unconfirmed(tx, parts)?;
                        failures.push(chain(&error));
                    }
                    Err(error) => failures.push(chain(&error)),
                }
            }

            if failures.is_empty() {
                let parts = by_node.values().flatten();
                let warnings = parts.flat_map(|part| [volumes_elsewhere(tx, part), outdated_copies(tx, part)].concat());
                job.warnings.extend(warnings.collect::<BTreeSet<_>>());
            }
            if let BackupWork::Restore { omission, .. } = &job.work {
                failures.extend(omission.clone());
            }
            job.phase = if failures.is_empty() { BackupPhase::Succeeded } else { BackupPhase::Failed };
            job.message = [failures, done].concat().join("\n");
            Ok(())
        })
        .await
    }

    /// A failure is only logged: a node refuses to replace data that is still in use, and that refusal ends the job.
    async fn stop_users(&self) {
        let deadline = Instant::now() + STALL_TIMEOUT;
        let job = &self.job;
        let stopping = self.stop_tasks(BackupPhase::Installing, deadline, |tables| ids_to_stop(tables, job));

        let outcome = tokio::select! {
            biased;
            outcome = stopping => outcome,
            never = self.session.keep_alive() => match never {},
        };
        if let Err(error) = outcome {
            tracing::warn!(%error, "the services of a restore have not stopped");
        }
    }

    /// Asks until the node answers, is removed or is given up, since it may have replaced the files without saying so.
    async fn install_on(&self, node: &NodeId, parts: &[&RestoredPart]) -> Result<InstalledData, JobError> {
        if self.view(|tables| is_older(tables, node)) {
            return self.restore_on_older(node, parts).await;
        }

        loop {
            match self.session.ask(node, InstallDownloads { count: parts.len() }, STALL_TIMEOUT).await {
                Err(error @ (JobError::Step(VolumeStepError::NoAnswer { .. }) | JobError::Stalled { .. })) => {
                    let is_given_up = self.control.inner.backups.is_given_up(&self.job.id);
                    if is_given_up && self.view(|tables| lost_node::is_down(tables, node)) {
                        return Err(JobError::GivenUp { node: self.view(|tables| tasks::node_name(tables, node)) });
                    }

                    tracing::debug!(%error, "a restore waits for its node");
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                answer => return answer,
            }
        }
    }

    async fn restore_on_older(&self, node: &NodeId, parts: &[&RestoredPart]) -> Result<InstalledData, JobError> {
        let mut installed = InstalledData::default();
        for RestoredPart { target, snapshot, destination, .. } in parts {
            let step = VolumeStep::Restore {
                volume: destination.source.clone(),
                target: self.control.backup_target(target)?,
                snapshot: snapshot.id.clone(),
                may_replace: destination.may_replace,
                generation: destination.generation,
            };
            installed.in_trash.extend(self.session.ask_older::<Option<String>>(node, step).await?);
        }
        Ok(installed)
    }
}

/// Returns the tasks that a restore with `--restart` has yet to stop.
pub(super) fn users_to_stop<'a>(tables: &'a Tables, job: &'a BackupJob) -> Vec<&'a Task> {
    let BackupWork::Restore { parts, restarts_users: true, .. } = &job.work else { return Vec::new() };

    let users_of = |restored: &'a RestoredPart| {
        stoppable_users(tables, &restored.snapshot.note.part, &restored.node, &restored.destination.source)
    };
    parts.iter().filter(|restored| restored.is_in_place).flat_map(users_of).collect()
}

fn containers_to_stop(tables: &Tables, job: &BackupJob) -> Option<Vec<String>> {
    let BackupWork::Restore { restarts_users: true, .. } = job.work else { return None };
    Some(users_to_stop(tables, job).iter().filter_map(|task| task.status.container_id.clone()).collect())
}

fn ids_to_stop(tables: &Tables, job: &BackupJob) -> Vec<TaskId> {
    users_to_stop(tables, job).iter().map(|task| task.id.clone()).collect()
}

/// Makes the services go where their data is now.
fn record(
    tx: &mut Tx<'_>,
    node: &NodeId,
    parts: &[&RestoredPart],
    installed: &InstalledData,
) -> Result<(), StoreError> {
    for RestoredPart { destination, snapshot, .. } in parts {
        forget_lost_copies(tx, &destination.source)?;
        match destination.kind {
            DataKind::Volume if destination.generation > 0 => {
                note_restored_volume(tx, &destination.source, node, destination.generation)?
            }
            DataKind::Volume => note_holder(tx, &destination.source, node)?,
            _ => {}
        }

        // Its container is on the former node, or was created with another anonymous volume.
        let is_outdated = |task: &&Task| match task.node.as_ref() == Some(node) {
            true => destination.kind == DataKind::AnonymousVolume,
            false => task.slot != 0 && !destination.claims.is_empty(),
        };
        let outdated: Vec<TaskId> =
            owner_tasks(tx, &snapshot.note.part).into_iter().filter(is_outdated).map(|task| task.id.clone()).collect();
        for id in outdated {
            tx.modify::<Task>(&id, |task| task.desired = task.desired.max(TaskState::Shutdown))?;
        }
    }

    installed.claims.iter().try_for_each(|claim| claims::record::note_restored(tx, node, claim.clone()))
}

/// Names the nodes that do not know yet that their copy is outdated. Without managers, a node starts what it ran before.
fn outdated_copies(tables: &Tables, restored: &RestoredPart) -> Vec<String> {
    let Some(volume) = tables.volumes().named(&restored.destination.source) else { return Vec::new() };
    let nodes = volume.replaced_on.iter().filter_map(|node| tables.nodes().get(node));

    let warning = |node: &str| {
        format!(
            "node {node} still has the outdated data, and its containers write to it until it reaches the managers; \
             if the machine still runs, turn it off, and start it only while they run"
        )
    };
    nodes.map(|node| warning(node.display_name())).collect()
}

fn describe(parts: &[&RestoredPart], installed: &InstalledData, has_several: bool) -> String {
    let moments = list(parts.iter().map(|restored| format!("{:.0}", restored.snapshot.note.set.moment)));
    let name = |restored: &&RestoredPart| match restored.destination.kind {
        DataKind::Directory | DataKind::File => restored.destination.source.clone(),
        _ => restored.snapshot.note.part.series(),
    };

    let mut text = format!("Restored as of {moments}");
    if has_several || parts.iter().any(|restored| restored.destination.kind != DataKind::Volume) {
        text += &format!(" ({})", list(parts.iter().map(name)));
    }
    if !installed.in_trash.is_empty() {
        let places = installed.in_trash.join(" and ");
        text += &format!("; the replaced files stay in {places} for a day, unless the disk is nearly full");
    }
    if !installed.set_aside.is_empty() {
        text += &format!("; what was there stays in {} until you remove it", installed.set_aside.join(" and "));
    }
    text
}
