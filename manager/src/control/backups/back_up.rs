//! A backup: all writers on all nodes pause together, the copies are judged and uploaded, and old backups are removed.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::try_join_all;
use hoist_link::UnlockKey;
use hoist_proto::{
    clock::Timestamp,
    id::{NodeId, TaskId},
    spec::{
        BackupMode, BackupPhase, BackupPolicy, BackupSet, BackupTarget, BackupWork, CoveredPart, DataKind, SecretText,
        ServiceLifecycle, SnapshotNote, StoredSnapshot, TargetContent, TaskState, VolumeStep, backup_step::*,
    },
};
use hoist_store::{StoreError, Tables, Tx};
use hoist_toolbox::chain;
use tokio::time::{Instant, timeout};

use super::{
    catalog::{Catalog, Lineage},
    coverage,
    runner::JobRun,
    session::{BackupNodes, JobError, STALL_TIMEOUT, is_older, is_ready},
    stopping::{is_about_to_start, stoppable_users},
    subject::list,
    targets,
};
use crate::{
    backup_reports::{self, ReportTopic},
    control::ControlError,
    placement::{checkpoints, why_device_is_withheld},
    tasks,
};

/// A dump may print nothing while it writes a file of its own.
const DUMP_STALL_TIMEOUT: Duration = Duration::from_hours(1);
const FROZEN_STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a backup waits for services to start again after their data was undone.
const RESTART_TIMEOUT: Duration = Duration::from_secs(60);

/// The parts of a backup, as they are when it begins.
#[derive(Default)]
struct BackupPlan {
    parts: Vec<CoveredPart>,
    /// Those on nodes before 0.7, which copy and upload one volume at a time.
    on_older_nodes: Vec<CoveredPart>,
    /// Those that cannot be copied now, with the reason.
    left_out: Vec<(CoveredPart, String)>,
}

impl BackupPlan {
    fn new(tables: &Tables, parts: Vec<CoveredPart>) -> Self {
        let mut plan = Self::default();
        for mut covered in parts {
            let place = format!("{} is on node {}", covered.part.series(), covered.part.node_name);
            covered.other_writers.retain(|node| is_ready(tables, node) && !is_older(tables, node));

            if let Some(target) = targets::inside(tables, &covered.part.source) {
                let why = format!("{} contains backup target {target}; move that, or use exclude", covered.part.source);
                plan.left_out.push((covered, why));
            } else if !is_ready(tables, &covered.node) {
                plan.left_out.push((covered, format!("{place}, which is down or was removed")));
            } else if !is_older(tables, &covered.node) {
                plan.parts.push(covered);
            } else if covered.part.kind == DataKind::Volume && !covered.part.has_siblings {
                plan.on_older_nodes.push(covered);
            } else {
                plan.left_out.push((covered, format!("{place}, which has an older version of Hoist")));
            }
        }
        plan
    }

    fn copied(&self) -> impl Iterator<Item = &CoveredPart> {
        self.parts.iter().chain(&self.on_older_nodes)
    }

    fn volume_on_trial(&self, tables: &Tables) -> Option<&str> {
        self.copied().map(|covered| covered.part.source.as_str()).find(|name| checkpoints::is_provisional(tables, name))
    }

    fn why_left_out(&self) -> String {
        list(self.left_out.iter().map(|(_, why)| why.clone()))
    }

    fn stall_timeout(&self, default: Duration) -> Duration {
        self.parts.iter().filter_map(|covered| covered.policy.stall_timeout).max().unwrap_or(default)
    }

    fn preparations(&self, target: &BackupTarget) -> BTreeMap<NodeId, PrepareCopies> {
        let mut calls = BTreeMap::new();
        for CoveredPart { part, node, policy, .. } in &self.parts {
            let source = CopySource { kind: part.kind, source: part.source.clone(), mode: policy.mode.clone() };
            let empty = || PrepareCopies { sources: Vec::new(), target: Some(target.clone()) };
            calls.entry(node.clone()).or_insert_with(empty).sources.push(source);
        }
        calls
    }

    fn freezes(&self) -> BTreeMap<NodeId, FreezeWriters> {
        let mut calls = BTreeMap::new();
        for covered in self.parts.iter().filter(|covered| covered.policy.mode.has_moment()) {
            for node in covered.other_writers.iter().chain([&covered.node]) {
                calls
                    .entry(node.clone())
                    .or_insert(FreezeWriters { sources: Vec::new() })
                    .sources
                    .push(covered.part.source.clone());
            }
        }
        calls
    }

    /// Returns the tasks that must have ended before the copy is made.
    fn tasks_to_stop(&self, tables: &Tables) -> Vec<TaskId> {
        let stopped = self.copied().filter(|covered| covered.policy.mode == BackupMode::Stop);
        let users =
            stopped.flat_map(|covered| stoppable_users(tables, &covered.part, &covered.node, &covered.part.source));
        users.map(|task| task.id.clone()).collect()
    }
}

/// Returns whether a service has yet to wake up, or to pass its first health check.
fn is_starting(tables: &Tables, name: &str) -> bool {
    let Some(service) = tables.services().named(name) else { return false };
    if service.spec.lifecycle != ServiceLifecycle::Running {
        return false;
    }

    let mut wanted = tables.tasks_of(&service.id).filter(|task| task.desired <= TaskState::Running);
    match service.spec.sleep_after {
        Some(_) => service.spec.is_asleep() || !wanted.any(|task| task.status.is_serving()),
        None => wanted.any(|task| task.status.is_awaiting_healthcheck()),
    }
}

/// Returns the parts with the names of these, since the data may have moved while the job waited.
fn refreshed(tables: &Tables, requested: &[CoveredPart]) -> Vec<CoveredPart> {
    let names: BTreeSet<String> = requested.iter().map(|covered| covered.part.name()).collect();
    let mut parts = coverage::all_parts(tables);
    parts.retain(|covered| names.contains(&covered.part.name()));

    let found: BTreeSet<String> = parts.iter().map(|covered| covered.part.name()).collect();
    parts.extend(requested.iter().filter(|covered| !found.contains(&covered.part.name())).cloned());
    parts
}

/// Makes a backup freeze its services if one of them could not start again after a stop. Returns the warning for that.
fn freeze_unless_restartable(tables: &Tables, parts: &mut [CoveredPart]) -> Option<String> {
    let stopped = parts.iter().filter(|covered| covered.policy.mode == BackupMode::Stop);
    let mut users =
        stopped.flat_map(|covered| stoppable_users(tables, &covered.part, &covered.node, &covered.part.source));
    let warning = users.find_map(|task| {
        let why = why_device_is_withheld(tables, task)?;
        let service = &task.service_name;
        Some(format!(
            "this backup has mode freeze instead of stop, because service {service} could not start again: {why}"
        ))
    })?;

    for covered in parts.iter_mut().filter(|covered| covered.policy.mode == BackupMode::Stop) {
        covered.policy.mode = BackupMode::Freeze;
    }
    Some(warning)
}

/// Says why a backup must not take the place of earlier ones, if so.
fn suspicion(catalog: &Catalog, notes: &[SnapshotNote]) -> Option<String> {
    let shrinkage =
        |note: &SnapshotNote| Some((note.part.name(), catalog.shrinkage(&note.part, note.bytes?, note.is_dump)?));
    let is_new_and_empty =
        |note: &SnapshotNote| note.bytes == Some(0) && catalog.last_good(&note.part, note.is_dump).is_none();

    let first = notes.first()?.part.name();
    let emptiness = || notes.iter().all(is_new_and_empty).then(|| (first.clone(), format!("{first} is empty")));
    let (name, finding) = notes.iter().find_map(shrinkage).or_else(emptiness)?;
    Some(format!(
        "{finding}, so earlier backups are kept and preferred; if that size is right, run \"hoist backup run {name} --accept\""
    ))
}

fn record(
    tx: &mut Tx<'_>,
    plan: &BackupPlan,
    targets: &[String],
    began: Timestamp,
    suspicion: Option<&String>,
) -> Result<(), StoreError> {
    for covered in
        plan.copied().filter(|covered| covered.policy.to.is_none() || backup_reports::is_own_target(covered, targets))
    {
        backup_reports::note_finding(tx, ReportTopic::Backup, &covered.part.series(), began, suspicion.cloned())?;
    }
    for (covered, why) in plan.left_out.iter().filter(|(covered, _)| backup_reports::is_own_target(covered, targets)) {
        backup_reports::note_failure(tx, ReportTopic::Backup, &covered.part.series(), why)?;
    }

    // The schedule of checks counts from this report.
    for target in targets {
        if backup_reports::find(tx, ReportTopic::Check, target).is_none() {
            backup_reports::change(tx, ReportTopic::Check, target, |_| {})?;
        }
    }
    Ok(())
}

/// `stored` has the name and the snapshot of each part.
fn describe_stored(stored: &[(String, String)]) -> String {
    match stored {
        [(_, id)] => format!("Stored as {id:.8}"),
        _ => format!(
            "Stored as {}",
            stored.iter().map(|(name, id)| format!("{id:.8} ({name})")).collect::<Vec<_>>().join(", ")
        ),
    }
}

fn is_out_of_space(error: &JobError) -> bool {
    let why = error.to_string().to_lowercase();
    why.contains("no space left") || why.contains("quota")
}

impl<N: BackupNodes> JobRun<'_, N> {
    pub(super) async fn back_up(&self, accepts_size: bool) -> Result<String, JobError> {
        let began = self.now();
        let name = self.job.targets.concat();
        let target = self.control.backup_target(&name)?;
        let plan = self.plan_backup(accepts_size).await?;

        // This comes first, so that nothing pauses for a target that cannot be reached.
        let mut content = self.session.list(&target).await?;
        let moment = self.copy(&plan, &target).await?;

        let mut notes = self.describe_copies(&plan, moment).await?;
        let suspicion = suspicion(&self.catalog_of(&name, &content), &notes).filter(|_| !accepts_size);
        notes.iter_mut().for_each(|note| note.set.is_suspect = suspicion.is_some());

        let stored = match self.upload(&plan, &target, notes, &mut content).await {
            // What the failed upload has left there would keep the target full.
            Err(error) if is_out_of_space(&error) => return self.free_space(&name, &target).await.and(Err(error)),
            stored => describe_stored(&stored?),
        };
        self.record_backup(&plan, began, &stored, suspicion).await?;

        self.upload_state(&target).await?;
        self.thin_out(&name, &target, &content).await?;
        Ok(stored)
    }

    pub(super) fn catalog_of(&self, target: &str, content: &TargetContent) -> Catalog {
        let mut catalog = Catalog::default();
        catalog.add(target, content.data.clone(), &self.view(Lineage::of), self.now());
        catalog
    }

    async fn plan_backup(&self, accepts_size: bool) -> Result<BackupPlan, JobError> {
        let planned = self.change(|tx, job| {
            let parts = refreshed(tx, job.backed_up_parts());
            job.work = BackupWork::Backup { parts: parts.clone(), accepts_size };
            Ok(BackupPlan::new(tx, parts))
        });

        let plan = planned.await?;
        if plan.copied().next().is_none() {
            return Err(ControlError::Precondition(plan.why_left_out()).into());
        }
        Ok(plan)
    }

    /// Asks several nodes at once, and fails as soon as one does.
    async fn ask_all<C: BackupCall>(&self, calls: BTreeMap<NodeId, C>, limit: Duration) -> Result<(), JobError> {
        let asked =
            calls.into_iter().map(|(node, call)| async move { self.session.ask(&node, call, limit).await.map(drop) });
        try_join_all(asked).await.map(drop)
    }

    /// Returns the moment that the copies show.
    async fn copy(&self, plan: &BackupPlan, target: &BackupTarget) -> Result<Timestamp, JobError> {
        let has_dump = plan.parts.iter().any(|covered| covered.policy.mode.is_dump());
        self.await_trials(plan).await?;
        self.await_dumped_services(plan).await?;
        self.ask_all(
            plan.preparations(target),
            plan.stall_timeout(if has_dump { DUMP_STALL_TIMEOUT } else { STALL_TIMEOUT }),
        )
        .await?;

        self.await_one_shots(plan).await?;
        self.stop_services(plan).await?;
        for covered in &plan.on_older_nodes {
            if covered.policy.mode == BackupMode::Stop {
                self.session
                    .ask_older::<()>(&covered.node, VolumeStep::Stage { volume: covered.part.source.clone() })
                    .await?;
            }
        }

        let finishes = plan.preparations(target).into_keys().map(|node| (node, FinishCopies)).collect();
        let thaws = plan.freezes().into_keys().map(|node| (node, ThawWriters)).collect();
        self.ask_all(plan.freezes(), FROZEN_STALL_TIMEOUT).await?;
        let moment = self.now();
        self.ask_all(finishes, FROZEN_STALL_TIMEOUT).await?;
        let on_trial = self.view(|tables| plan.volume_on_trial(tables));
        self.ask_all(thaws, FROZEN_STALL_TIMEOUT).await?;
        if let Some(volume) = on_trial {
            let why = format!("an update with undo_data began to change volume {volume} during the backup; try again");
            return Err(ControlError::Precondition(why).into());
        }

        self.enter(BackupPhase::Copied).await?;
        Ok(moment)
    }

    /// What a new image writes before it is ready may be half migrated, and must not become the newest backup.
    async fn await_trials(&self, plan: &BackupPlan) -> Result<(), JobError> {
        let Some(volume) = self.view(|tables| plan.volume_on_trial(tables)) else { return Ok(()) };
        tracing::info!(volume, "the backup waits for an update with undo_data");

        let decided = self.control.inner.store.wait_for(|tables| plan.volume_on_trial(tables).is_none().then_some(()));
        timeout(plan.stall_timeout(STALL_TIMEOUT), decided).await.map_err(|_| {
            let why = format!("the update with undo_data of volume {volume} has not ended within stall_timeout");
            ControlError::Precondition(why)
        })?;

        self.await_restarts(plan).await;
        Ok(())
    }

    /// A rollback starts its containers as soon as the data is back, and a start during the copy fails the backup.
    async fn await_restarts(&self, plan: &BackupPlan) {
        let names: BTreeSet<&str> = plan.copied().flat_map(|covered| covered.part.services()).collect();
        let have_started = |tables: &Tables| !names.iter().any(|name| is_about_to_start(tables, name));

        let started = self.control.inner.store.wait_for(|tables| have_started(tables).then_some(()));
        if timeout(RESTART_TIMEOUT, started).await.is_err() {
            tracing::info!("the backup goes ahead, although a service has not started after an update with undo_data");
        }
    }

    /// The command of a dump needs its service to be ready. The leader wakes a sleeping one for it.
    async fn await_dumped_services(&self, plan: &BackupPlan) -> Result<(), JobError> {
        let dumped = plan.parts.iter().filter(|covered| covered.policy.mode.is_dump());
        let names: BTreeSet<&str> = dumped.flat_map(|covered| covered.part.services()).collect();

        for name in names {
            let ready = self.control.inner.store.wait_for(|tables| (!is_starting(tables, name)).then_some(()));
            timeout(plan.stall_timeout(STALL_TIMEOUT), ready).await.map_err(|_| {
                ControlError::Precondition(format!("service {name} was not ready for its dump within stall_timeout"))
            })?;
        }
        Ok(())
    }

    /// A migration that is stopped would be left half done, and run again afterwards.
    async fn await_one_shots(&self, plan: &BackupPlan) -> Result<(), JobError> {
        let unfinished = |tables: &Tables| {
            tasks::unfinished_one_shot(tables, &plan.tasks_to_stop(tables)).map(|task| task.name.clone())
        };
        let Some(container) = self.view(unfinished) else { return Ok(()) };
        tracing::info!(container, "the backup waits for a container to complete");

        let completed = self.control.inner.store.wait_for(|tables| unfinished(tables).is_none().then_some(()));
        timeout(plan.stall_timeout(STALL_TIMEOUT), completed).await.map_err(|_| {
            let why = format!("container {container} has not completed within stall_timeout, and must not be stopped");
            ControlError::Precondition(why).into()
        })
    }

    async fn stop_services(&self, plan: &BackupPlan) -> Result<(), JobError> {
        let is_frozen_instead = self.change(|tx, job| {
            let BackupWork::Backup { parts, .. } = &mut job.work else { return Ok(false) };
            let Some(warning) = freeze_unless_restartable(tx, parts) else { return Ok(false) };

            tracing::warn!("{warning}");
            job.warnings.push(warning);
            Ok(true)
        });
        if is_frozen_instead.await? {
            return self.enter(BackupPhase::Copying).await;
        }

        let deadline = Instant::now() + plan.stall_timeout(STALL_TIMEOUT);
        self.stop_tasks(BackupPhase::Copying, deadline, |tables| plan.tasks_to_stop(tables)).await
    }

    async fn describe_copies(&self, plan: &BackupPlan, moment: Timestamp) -> Result<Vec<SnapshotNote>, JobError> {
        let set = BackupSet {
            id: self.session.id.clone(),
            origin: self.view(Lineage::of).origin,
            moment,
            parts: plan.parts.len(),
            is_scheduled: self.job.is_scheduled,
            is_suspect: false,
        };

        let mut notes = Vec::new();
        for CoveredPart { part, node, policy, .. } in &plan.parts {
            let measured = self.session.ask(node, MeasureCopy { source: part.source.clone() }, STALL_TIMEOUT);
            let CopyFacts { bytes, labels, warnings } = measured.await?;
            self.warn(warnings).await?;
            notes.push(SnapshotNote {
                set: set.clone(),
                part: part.clone(),
                bytes: Some(bytes),
                is_dump: policy.mode.is_dump(),
                labels,
            });
        }
        Ok(notes)
    }

    /// Adds the snapshots to `content`, and returns the name and the id of each.
    async fn upload(
        &self,
        plan: &BackupPlan,
        target: &BackupTarget,
        notes: Vec<SnapshotNote>,
        content: &mut TargetContent,
    ) -> Result<Vec<(String, String)>, JobError> {
        self.enter_after_thinning(BackupPhase::Uploading).await?;

        let mut stored = Vec::new();
        for (covered, note) in plan.parts.iter().zip(notes) {
            let call = UploadCopy { target: target.clone(), note: note.clone() };
            let id = self.session.ask(&covered.node, call, plan.stall_timeout(STALL_TIMEOUT)).await?;
            stored.push((note.part.series(), id.clone()));
            content.data.push(StoredSnapshot { id, note });
        }

        for CoveredPart { part, node, policy, .. } in &plan.on_older_nodes {
            // Without `keep`, since such a node would also remove other clusters' backups.
            let policy = Box::new(BackupPolicy { mode: policy.mode.clone(), ..BackupPolicy::default() });
            let step = VolumeStep::Backup { volume: part.source.clone(), target: target.clone(), policy };
            stored.push((part.series(), self.session.ask_older(node, step).await?));
        }
        Ok(stored)
    }

    /// Fails for a backup that is stored, but that a script must not take for a good one.
    async fn record_backup(
        &self,
        plan: &BackupPlan,
        began: Timestamp,
        stored: &str,
        suspicion: Option<String>,
    ) -> Result<(), JobError> {
        // Not every shell reports a failure in a pipeline, so the size is all that shows it.
        let suspect_dump = suspicion.clone().filter(|_| plan.copied().any(|covered| covered.policy.mode.is_dump()));
        let flaw = (!plan.left_out.is_empty()).then(|| plan.why_left_out()).or(suspect_dump);

        let recorded = self.change(|tx, job| {
            record(tx, plan, &job.targets, began, suspicion.as_ref())?;
            if flaw.is_none() {
                let damage =
                    job.targets.iter().find_map(|target| backup_reports::concern(tx, ReportTopic::Check, target));
                job.warnings
                    .extend(damage.map(|why| format!("the target is damaged, so this backup may be too: {why}")));
                job.warnings.extend(suspicion);
                stored.clone_into(&mut job.message);
            }
            Ok(())
        });
        recorded.await?;
        flaw.map_or(Ok(()), |why| Err(JobError::Finding(format!("{stored}, but {why}"))))
    }

    async fn upload_state(&self, target: &BackupTarget) -> Result<(), JobError> {
        if self.control.cluster()?.pki.is_none() {
            return Ok(());
        }

        let key = UnlockKey::random();
        let call = UploadState {
            target: target.clone(),
            origin: self.view(Lineage::of).origin,
            key: SecretText(key.to_string()),
            snapshot: self.control.save(key).await?,
        };
        match self.session.ask_leader(call).await {
            Ok(_) => Ok(()),
            Err(error) => self.warn(vec![format!("the cluster's state was not stored: {}", chain(&error))]).await,
        }
    }
}
