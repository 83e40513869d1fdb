//! Remembers how the last jobs have ended.

use hoist_proto::{
    clock::Timestamp,
    id::BackupReportId,
    spec::{BackupHistory, BackupPart, BackupReport, ClusterClaim, CoveredPart, RecordMeta, WrittenData},
};
use hoist_store::{StoreError, Tables, Tx};
use hoist_toolbox::json::digest;

use super::coverage;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReportTopic {
    /// Its subject is a series.
    Backup,
    /// Its subject is a service.
    Drill,
    /// The subject of these two is a target.
    Check,
    Thinning,
}

impl ReportTopic {
    fn name_for(self, subject: &str) -> String {
        match self {
            Self::Backup => format!("backup {subject}"),
            Self::Drill => format!("drill {subject}"),
            Self::Check => format!("check {subject}"),
            Self::Thinning => format!("thinning {subject}"),
        }
    }
}

/// Reports are optional records: a leader that lacks one must replace that of the other managers, not add a second.
fn id_of(name: &str) -> BackupReportId {
    let random = BackupReportId::random();
    format!("{:.1$}", digest(&name), random.as_str().len()).parse().unwrap_or(random)
}

pub(super) fn find<'a>(tables: &'a Tables, topic: ReportTopic, subject: &str) -> Option<&'a BackupReport> {
    tables.backup_reports().named(&topic.name_for(subject)).map(AsRef::as_ref)
}

pub(super) fn concern<'a>(tables: &'a Tables, topic: ReportTopic, subject: &str) -> Option<&'a String> {
    find(tables, topic, subject)?.concern.as_ref()
}

pub(super) fn history(tables: &Tables, topic: ReportTopic, subject: &str) -> BackupHistory {
    let of_earlier_release = || tables.automation().filter(|_| topic == ReportTopic::Backup)?.backups.get(subject);
    find(tables, topic, subject).map(|report| &report.history).or_else(of_earlier_release).cloned().unwrap_or_default()
}

pub(super) fn change(
    tx: &mut Tx<'_>,
    topic: ReportTopic,
    subject: &str,
    change: impl FnOnce(&mut BackupReport),
) -> Result<(), StoreError> {
    let mut report = find(tx, topic, subject).cloned().unwrap_or_else(|| BackupReport {
        id: id_of(&topic.name_for(subject)),
        meta: RecordMeta::default(),
        name: topic.name_for(subject),
        history: history(tx, topic, subject),
        concern: None,
        drills: Vec::new(),
    });
    change(&mut report);
    tx.put(report)
}

/// Records a job that has run to its end. It counts as a success unless it has found something wrong.
pub(super) fn note_finding(
    tx: &mut Tx<'_>,
    topic: ReportTopic,
    subject: &str,
    began: Timestamp,
    concern: Option<String>,
) -> Result<(), StoreError> {
    change(tx, topic, subject, |report| {
        let succeeded = if concern.is_none() { Some(began) } else { report.history.succeeded };
        report.history = BackupHistory { succeeded, failed: None };
        report.concern = concern;
    })
}

pub(super) fn note_failure(tx: &mut Tx<'_>, topic: ReportTopic, subject: &str, why: &str) -> Result<(), StoreError> {
    let now = tx.now();
    change(tx, topic, subject, |report| report.history.failed = Some((now, why.to_owned())))
}

pub(super) fn remove(tx: &mut Tx<'_>, topic: ReportTopic, subject: &str) -> Result<(), StoreError> {
    let id = find(tx, topic, subject).map(|report| report.id.clone());
    id.map_or(Ok(()), |id| tx.remove::<BackupReport>(&id))
}

/// Returns whether a backup to this target is the one that a part's policy asks for. Another must not put off its schedule.
pub(super) fn is_own_target(covered: &CoveredPart, targets: &[String]) -> bool {
    covered.policy.to.as_ref().is_some_and(|to| targets.contains(to))
}

/// Returns when the last good backup of claimed data began.
pub(in crate::control) fn last_backup(tables: &Tables, record: &ClusterClaim, data: &WrittenData) -> Option<Timestamp> {
    tables.automation()?;
    let alone = coverage::claimed_part(tables, record, data).part;
    let among_siblings = BackupPart { has_siblings: true, ..alone.clone() };

    let of = |part: BackupPart| history(tables, ReportTopic::Backup, &part.series()).succeeded;
    of(among_siblings).max(of(alone))
}
