//! Remembers how the last backups, drills and checks have ended.

use hoist_proto::{
    clock::Timestamp,
    id::BackupReportId,
    spec::{BackupHistory, BackupPart, BackupReport, ClusterClaim, CoveredPart, PartOwner, RecordMeta, WrittenData},
};
use hoist_store::{StoreError, Tables, Tx};
use hoist_toolbox::json::digest;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReportTopic {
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

pub(crate) fn find<'a>(tables: &'a Tables, topic: ReportTopic, subject: &str) -> Option<&'a BackupReport> {
    tables.backup_reports().named(&topic.name_for(subject)).map(AsRef::as_ref)
}

pub(crate) fn concern<'a>(tables: &'a Tables, topic: ReportTopic, subject: &str) -> Option<&'a String> {
    find(tables, topic, subject)?.concern.as_ref()
}

pub(crate) fn history(tables: &Tables, topic: ReportTopic, subject: &str) -> BackupHistory {
    let of_earlier_release = || tables.automation().filter(|_| topic == ReportTopic::Backup)?.backups.get(subject);
    find(tables, topic, subject).map(|report| &report.history).or_else(of_earlier_release).cloned().unwrap_or_default()
}

pub(crate) fn change(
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
pub(crate) fn note_finding(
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

pub(crate) fn note_failure(tx: &mut Tx<'_>, topic: ReportTopic, subject: &str, why: &str) -> Result<(), StoreError> {
    let now = tx.now();
    change(tx, topic, subject, |report| report.history.failed = Some((now, why.to_owned())))
}

pub(crate) fn remove(tx: &mut Tx<'_>, topic: ReportTopic, subject: &str) -> Result<(), StoreError> {
    let id = find(tx, topic, subject).map(|report| report.id.clone());
    id.map_or(Ok(()), |id| tx.remove::<BackupReport>(&id))
}

/// Returns whether a backup to this target is the one that a part's policy asks for. Another must not put off its schedule.
pub(crate) fn is_own_target(covered: &CoveredPart, targets: &[String]) -> bool {
    covered.policy.to.as_ref().is_some_and(|to| targets.contains(to))
}

/// Records that claimed data has turned out to be a former copy. Its backups lack what was written to the present one.
pub(crate) fn note_former_copy(tx: &mut Tx<'_>, record: &ClusterClaim, data: &WrittenData) -> Result<(), StoreError> {
    let claim = &record.claim;
    let owner = PartOwner { replica: claim.owner.clone(), project: claim.project.clone(), target: data.target.clone() };
    let alone = BackupPart {
        kind: data.kind,
        source: data.source.clone(),
        owners: vec![owner],
        node_name: record.node_name.clone(),
        has_siblings: false,
    };
    let among_siblings = BackupPart { has_siblings: true, ..alone.clone() };

    let name = alone.name();
    let concern = format!(
        "the last backup of {name} may be of its former copy on node {}; to back up the present one, run \"hoist backup run {name}\"",
        record.node_name
    );

    for series in [alone.series(), among_siblings.series()] {
        if history(tx, ReportTopic::Backup, &series).succeeded.is_some() {
            change(tx, ReportTopic::Backup, &series, |report| {
                report.history.succeeded = None;
                report.concern = Some(concern.clone());
            })?;
        }
    }
    Ok(())
}

/// Says why no backup of a part counts, if one was made.
pub(crate) fn why_none_counts<'a>(tables: &'a Tables, part: &BackupPart) -> Option<&'a String> {
    let report = find(tables, ReportTopic::Backup, &part.series())?;
    report.concern.as_ref().filter(|_| report.history.succeeded.is_none())
}
