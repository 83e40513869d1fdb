//! A drill: each replica of a service is started on a restored copy of its data.

use std::{collections::BTreeMap, time::Duration};

use hoist_proto::{
    id::NodeId,
    spec::{
        BackupPhase, Config, ContainerSpec, DataKind, DrillPolicy, FileContent, Secret, VolumeStepError,
        backup_step::{DownloadSnapshot, DrillMount, DrillOutcome, RunDrill},
    },
};
use hoist_store::Tables;

use super::{
    catalog::CatalogEntry,
    coverage::existing_service,
    destination::present_node,
    relevance::keep_mounted,
    runner::JobRun,
    session::{BackupNodes, JobError, STALL_TIMEOUT, is_older, is_ready},
    subject::{Subject, list},
};
use crate::{
    backup_reports::{self, ReportTopic},
    claims,
    control::ControlError,
    revisions,
};

const DEFAULT_DRILL_TIMEOUT: Duration = Duration::from_mins(2);
const REMEMBERED_DRILLS: usize = 200;
/// Where the container finds the file `dump`.
const DUMP_DIRECTORY: &str = "/backup";

/// The backups of one replica, by their paths in the container.
type ReplicaBackups<'a> = BTreeMap<&'a str, &'a CatalogEntry>;

/// Replicas that share all their data are only tried once.
fn by_replica<'a>(service: &str, entries: &'a [CatalogEntry]) -> Vec<ReplicaBackups<'a>> {
    let mut replicas: BTreeMap<(u32, &str), ReplicaBackups<'a>> = BTreeMap::new();
    for entry in entries {
        for owner in entry.part().owners.iter().filter(|owner| owner.replica.service_name == service) {
            let node = if owner.replica.slot == 0 { entry.part().node_name.as_str() } else { "" };
            let target = if entry.snapshot.note.is_dump { DUMP_DIRECTORY } else { &owner.target };
            replicas.entry((owner.replica.slot, node)).or_default().insert(target, entry);
        }
    }

    let mut replicas: Vec<_> = replicas.into_values().collect();
    replicas.dedup();
    replicas
}

/// Returns a service's container, with the content of its secrets and configs.
fn container_of(tables: &Tables, name: &str) -> Result<ContainerSpec, ControlError> {
    let service = existing_service(tables, name).ok_or_else(|| ControlError::NoSuchService(name.to_owned()))?;
    let mut container = service.spec.task.container.clone();
    if let Some(deployed) = revisions::present_image(tables, service) {
        container.image = deployed.id;
    }

    for file in &mut container.files {
        let FileContent::Stored(id) = &file.content else { continue };
        let secret = || Some(tables.get::<Secret>(&id.parse().ok()?)?.data.clone());
        let config = || Some(tables.get::<Config>(&id.parse().ok()?)?.data.clone());
        let missing = || ControlError::NoSuchFile { kind: "secret or config", name: file.source.clone() };
        file.content = FileContent::Inline(secret().or_else(config).ok_or_else(missing)?);
    }
    Ok(container)
}

/// Names the data of which a drill proves nothing.
fn untested(tables: &Tables, service: &str, entries: &[CatalogEntry]) -> Option<String> {
    let owners = || entries.iter().flat_map(|entry| &entry.part().owners);
    let written = claims::of_service(tables, service).flat_map(|record| &record.claim.data);
    let targets =
        list(written.filter(|data| !owners().any(|owner| data.is_at(&owner.target))).map(|data| data.target.clone()));
    (!targets.is_empty()).then(|| format!("no backup has what service {service} writes to {targets}"))
}

impl<N: BackupNodes> JobRun<'_, N> {
    pub(super) async fn drill(&self, policy: &DrillPolicy) -> Result<String, JobError> {
        let began = self.now();
        let service = &self.job.subject;
        let entries = self.choose_for_drill(policy).await?;

        let mut results = Vec::new();
        let mut failure = None;
        let mut message = format!(
            "Passed with the backup of {}",
            list(entries.iter().map(|entry| format!("{:.0}", entry.set().moment)))
        );
        for backups in by_replica(service, &entries) {
            let outcome = self.drill_replica(&backups, policy).await?;
            let has_passed = matches!(outcome, DrillOutcome::Passed { .. });
            results.extend(backups.values().map(|entry| (entry.snapshot.id.clone(), has_passed)));

            match outcome {
                DrillOutcome::Passed { output } if output.is_empty() => {}
                DrillOutcome::Passed { output } => message += &format!("\n{output}"),
                DrillOutcome::Failed { why } => failure = Some(why),
            }
        }

        let recorded = self.change(|tx, _| {
            backup_reports::note_finding(tx, ReportTopic::Drill, service, began, failure.clone())?;
            Ok(backup_reports::change(tx, ReportTopic::Drill, service, |report| {
                report.drills.retain(|(id, _)| results.iter().all(|(drilled, _)| drilled != id));
                report.drills.extend(results);
                report.drills.drain(..report.drills.len().saturating_sub(REMEMBERED_DRILLS));
            })?)
        });
        recorded.await?;
        failure.map_or(Ok(message), |why| {
            Err(JobError::Finding(format!("the drill of service {service} has failed: {why}")))
        })
    }

    /// Returns the snapshots that a restore of the service would take.
    async fn choose_for_drill(&self, policy: &DrillPolicy) -> Result<Vec<CatalogEntry>, JobError> {
        let service = &self.job.subject;
        let search = self.control.search(self.session.nodes, Some(service), None).await?;
        let mut choice = search.catalog.choose(&Subject::Service(service.clone()))?;
        self.view(|tables| keep_mounted(tables, &mut choice.entries));

        if choice.entries.is_empty() {
            return Err(search.not_found(service).into());
        }
        if policy.command.is_none() && choice.entries.iter().any(|entry| entry.snapshot.note.is_dump) {
            let why = format!("the backup is a dump, so its drill needs a command that loads {DUMP_DIRECTORY}/dump");
            return Err(ControlError::Refused(why).into());
        }

        self.change(|tx, job| {
            job.targets = choice.entries.iter().map(|entry| entry.target.clone()).collect();
            job.warnings = [choice.warnings, search.failures].concat();
            job.warnings.extend(untested(tx, service, &choice.entries));
            Ok(choice.entries)
        })
        .await
    }

    /// The replica's own node has its image, and the files that it only reads.
    fn node_for_drill(&self, backups: &ReplicaBackups<'_>) -> NodeId {
        self.view(|tables| {
            let own = backups.values().find_map(|entry| present_node(tables, entry.part()));
            own.filter(|node| is_ready(tables, node) && !is_older(tables, node))
                .unwrap_or(&self.control.inner.node)
                .clone()
        })
    }

    async fn drill_replica(
        &self,
        backups: &ReplicaBackups<'_>,
        policy: &DrillPolicy,
    ) -> Result<DrillOutcome, JobError> {
        // Most databases would initialise themselves, and be healthy.
        if backups.values().all(|entry| entry.snapshot.note.bytes == Some(0)) {
            return Ok(DrillOutcome::Failed { why: "the backup is empty".into() });
        }

        let node = self.node_for_drill(backups);
        self.enter_after_thinning(BackupPhase::Reading).await?;

        let mut mounts = Vec::new();
        for (target, entry) in backups {
            let snapshot = entry.snapshot.id.clone();
            let call = DownloadSnapshot {
                target: self.control.backup_target(&entry.target)?,
                snapshot: snapshot.clone(),
                destination: None,
                salvages: false,
                stopped_later: None,
            };
            match self.session.ask(&node, call, STALL_TIMEOUT).await {
                Err(JobError::Step(VolumeStepError::Refused { why, .. })) => return Ok(DrillOutcome::Failed { why }),
                downloaded => downloaded?,
            };

            let kind = if entry.snapshot.note.is_dump { DataKind::Directory } else { entry.part().kind };
            mounts.push(DrillMount { snapshot, kind, target: (*target).to_owned() });
        }

        self.enter(BackupPhase::Testing).await?;
        let container = Box::new(self.view(|tables| container_of(tables, &self.job.subject))?);
        let timeout = policy.timeout.unwrap_or(DEFAULT_DRILL_TIMEOUT);
        let call = RunDrill { container, mounts, command: policy.command.clone(), timeout };
        self.session.ask(&node, call, timeout.saturating_add(STALL_TIMEOUT)).await
    }
}
