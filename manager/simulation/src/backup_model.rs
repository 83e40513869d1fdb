//! The nodes' half of backups, and their target. It notes every request that would lose or mix data.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use hoist_proto::{
    id::NodeId,
    spec::{SnapshotNote, StoredSnapshot, TargetContent, backup_step::*},
};
use serde_json::Value;
use tokio::time::Instant;

/// Recent backups are never removed, so the target presents each as this much older.
const AGING: Duration = Duration::from_hours(72);
const OTHER_CLUSTER: &str = "other";

#[derive(Debug)]
pub(crate) enum StepFailure {
    Refused(&'static str),
    Violation(String),
}

#[derive(Debug, Clone, Copy, Default)]
enum Copies {
    #[default]
    None,
    Prepared,
    Frozen(Instant),
    Finished(Instant),
    /// They show any moment between these two.
    Thawed(Instant, Instant),
}

/// What a daemon has in its memory.
#[derive(Debug, Default)]
struct Session {
    copies: Copies,
    downloads: Vec<String>,
    /// The ids of the snapshots that were downloaded for a drill.
    scratch: Vec<String>,
    has_ended: bool,
}

/// A node, as a request finds it.
pub(crate) struct AskedNode<'a> {
    pub(crate) id: &'a NodeId,
    pub(crate) incarnation: u64,
    /// The size of its data.
    pub(crate) bytes: u64,
    /// A volume that is sealed there, or on another node.
    pub(crate) moved_volume: Option<&'a str>,
}

#[derive(Debug, Default)]
pub(crate) struct SimulatedBackups {
    sessions: BTreeMap<(NodeId, u64, String), Session>,
    snapshots: Vec<StoredSnapshot>,
    /// The time in which all uploaded parts of a set were frozen.
    moments: BTreeMap<String, (Instant, Instant)>,
    /// The sessions that have replaced files, each with its node.
    pub(crate) installed: BTreeSet<(String, NodeId)>,
    /// The ids of the snapshots on which a service has started.
    pub(crate) proven: BTreeSet<String>,
    pub(crate) uploads: usize,
    pub(crate) removals: usize,
}

impl SimulatedBackups {
    pub(crate) fn take(&mut self, node: &AskedNode<'_>, request: BackupRequest) -> Result<Value, StepFailure> {
        let session = self.sessions.entry((node.id.clone(), node.incarnation, request.session.clone())).or_default();
        let installation = (request.session, node.id.clone());

        match (request.step, session.copies) {
            (BackupStep::EndSession(_), _) => session.has_ended = true,
            _ if session.has_ended => return Err(StepFailure::Refused("the session has ended")),
            (BackupStep::PollSession(_), _) => return Ok(PollSession::encode(SessionProgress::default())),

            (BackupStep::PrepareCopies(_), _) => session.copies = Copies::Prepared,
            (BackupStep::FreezeWriters(_), Copies::Prepared) => session.copies = Copies::Frozen(Instant::now()),
            (BackupStep::FinishCopies(_), Copies::Frozen(since)) => session.copies = Copies::Finished(since),
            (BackupStep::ThawWriters(_), Copies::Finished(since)) => {
                session.copies = Copies::Thawed(since, Instant::now());
            }
            (BackupStep::MeasureCopy(_), Copies::Thawed(..)) => {
                return Ok(MeasureCopy::encode(CopyFacts { bytes: node.bytes, ..CopyFacts::default() }));
            }
            (BackupStep::UploadCopy(call), Copies::Thawed(from, until)) => {
                return self.upload(call.note, from, until).map(UploadCopy::encode);
            }

            (BackupStep::ListSnapshots(_), _) => {
                return Ok(ListSnapshots::encode(TargetContent { data: self.snapshots.clone(), states: Vec::new() }));
            }
            (BackupStep::UploadState(_), _) => return Ok(UploadState::encode(String::new())),
            (BackupStep::ForgetSnapshots(call), _) => self.forget(&call.ids)?,

            (BackupStep::DownloadSnapshot(call), _) if self.snapshots.iter().any(|kept| kept.id == call.snapshot) => {
                match call.destination {
                    Some(destination) => session.downloads.push(destination.source),
                    None => session.scratch.push(call.snapshot),
                }
            }
            (BackupStep::RunDrill(call), _)
                if call.mounts.iter().all(|mount| session.scratch.contains(&mount.snapshot)) =>
            {
                return Ok(RunDrill::encode(self.drill(call.mounts)));
            }
            (BackupStep::InstallDownloads(call), _)
                if call.count == session.downloads.len() || self.installed.contains(&installation) =>
            {
                let is_moved = session.downloads.iter().any(|source| Some(source.as_str()) == node.moved_volume);
                if self.installed.insert(installation) && is_moved {
                    return Err(StepFailure::Violation("a volume was restored where it has moved away".into()));
                }
                return Ok(InstallDownloads::encode(InstalledData::default()));
            }
            _ => return Err(StepFailure::Refused("what the step needs is gone")),
        }
        Ok(Value::Null)
    }

    /// No service starts on every tenth snapshot.
    fn drill(&mut self, mounts: Vec<DrillMount>) -> DrillOutcome {
        if mounts.iter().any(|mount| mount.snapshot.ends_with('0')) {
            return DrillOutcome::Failed { why: "the service has exited".into() };
        }

        self.proven.extend(mounts.into_iter().map(|mount| mount.snapshot));
        DrillOutcome::Passed { output: String::new() }
    }

    fn upload(&mut self, mut note: SnapshotNote, from: Instant, until: Instant) -> Result<String, StepFailure> {
        let common = self.moments.entry(note.set.id.clone()).or_insert((from, until));
        *common = (common.0.max(from), common.1.min(until));
        if common.0 > common.1 {
            return Err(StepFailure::Violation(format!("the parts of backup {} show different moments", note.set.id)));
        }

        note.set.moment -= AGING;
        if self.snapshots.iter().all(|snapshot| snapshot.note.part.series() != note.part.series()) {
            let mut foreign = note.clone();
            foreign.set.origin = OTHER_CLUSTER.into();
            foreign.set.id += OTHER_CLUSTER;
            foreign.set.moment -= AGING;
            self.store(foreign);
        }
        Ok(self.store(note))
    }

    fn store(&mut self, note: SnapshotNote) -> String {
        self.uploads += 1;
        let id = format!("{:08}", self.uploads);
        self.snapshots.push(StoredSnapshot { id: id.clone(), note });
        id
    }

    /// Returns the ids of another cluster's snapshots, and of the last of each series that has data and a whole, trusted set.
    fn indispensable(&self) -> Vec<&String> {
        let mut sets: BTreeMap<&String, Vec<&StoredSnapshot>> = BTreeMap::new();
        for snapshot in &self.snapshots {
            sets.entry(&snapshot.note.set.id).or_default().push(snapshot);
        }
        sets.retain(|_, set| set.iter().all(|part| part.note.set.parts == set.len() && !part.note.set.is_suspect));

        let mut good: Vec<&StoredSnapshot> = sets.into_values().flatten().collect();
        good.retain(|snapshot| snapshot.note.bytes > Some(0));
        good.sort_by_key(|snapshot| snapshot.note.set.moment);
        let last: BTreeMap<String, _> =
            good.into_iter().map(|snapshot| (snapshot.note.part.series(), snapshot)).collect();

        let foreign = self.snapshots.iter().filter(|snapshot| snapshot.note.set.origin == OTHER_CLUSTER);
        foreign.chain(last.into_values()).map(|snapshot| &snapshot.id).collect()
    }

    fn forget(&mut self, ids: &[String]) -> Result<(), StepFailure> {
        if let Some(id) = self.indispensable().into_iter().find(|id| ids.contains(id)) {
            return Err(StepFailure::Violation(format!("backup {id} was removed from {:#?}", self.snapshots)));
        }

        self.removals += ids.len();
        self.snapshots.retain(|snapshot| !ids.contains(&snapshot.id));
        Ok(())
    }
}
