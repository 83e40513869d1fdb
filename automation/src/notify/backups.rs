//! The problems of backups, drills and targets.

use hoist_manager::control::{BackupStatus, BackupStatuses};
use hoist_proto::{
    clock::Timestamp,
    spec::{Notice, Topic},
};
use jiff::SignedDuration;

use super::Findings;

pub(super) fn find(statuses: BackupStatuses, now: Timestamp, findings: &mut Findings) {
    for (kind, statuses) in [("backup", statuses.data), ("drill", statuses.drills), ("target", statuses.targets)] {
        for BackupStatus { name, title, problem, .. } in statuses {
            let Some((state, detail)) = problem else { continue };
            let notice = Notice {
                topic: Topic::Backup,
                subject: format!("the {title}"),
                state: state.to_owned(),
                detail,
                since: now,
            };
            findings.problems.insert(format!("{kind}/{name}"), (notice, SignedDuration::ZERO));
        }
    }
}
