//! Metrics of backups, drills and targets.

use hoist_manager::control::BackupStatus;

use super::MetricsWriter;
use crate::ApiState;

pub(super) fn write(page: &mut MetricsWriter, state: &ApiState) {
    let statuses = state.member.control().map(|control| control.backup_statuses()).unwrap_or_default();
    write_kind(page, "hoist_backup", "volume", "backup", &statuses.data);
    write_kind(page, "hoist_backup_drill", "service", "drill", &statuses.drills);
    write_kind(page, "hoist_backup_check", "target", "check", &statuses.targets);
}

fn write_kind(page: &mut MetricsWriter, prefix: &str, label: &str, noun: &str, statuses: &[BackupStatus]) {
    if statuses.is_empty() {
        return;
    }

    let name = format!("{prefix}_last_success_seconds");
    page.family(&name, "gauge", &format!("When the last good {noun} began, in seconds since 1970"));
    for status in statuses {
        page.labelled(&name, &[(label, &status.name)], status.succeeded.map_or(0, |at| at.as_second()));
    }

    let name = format!("{prefix}_problem");
    page.family(
        &name,
        "gauge",
        &format!("Whether the last {noun} has failed or found a problem, or the next is overdue"),
    );
    for status in statuses {
        page.labelled(&name, &[(label, &status.name)], u8::from(status.problem.is_some()));
    }
}
