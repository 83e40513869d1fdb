//! Backups that have failed or are overdue.

use hoist_manager::control::BackupStatus;
use hoist_proto::{
    clock::Timestamp,
    spec::{Notice, Topic},
};
use jiff::SignedDuration;

use super::Findings;

pub(super) fn find(statuses: Vec<BackupStatus>, now: Timestamp, findings: &mut Findings) {
    for BackupStatus { volume, problem, .. } in statuses {
        let Some((state, detail)) = problem else { continue };
        let subject = format!("the backup of volume {volume}");
        let notice = Notice { topic: Topic::Backup, subject, state: state.to_owned(), detail, since: now };
        findings.problems.insert(format!("backup/{volume}"), (notice, SignedDuration::ZERO));
    }
}
