//! Metrics of the volumes that have a backup target.

use super::MetricsWriter;
use crate::ApiState;

pub(super) fn write(page: &mut MetricsWriter, state: &ApiState) {
    let statuses = state.member.control().map(|control| control.backup_statuses()).unwrap_or_default();
    if statuses.is_empty() {
        return;
    }
    page.family("hoist_backup_last_success_seconds", "gauge", "When the last backup began, in seconds since 1970");
    for status in &statuses {
        page.labelled(
            "hoist_backup_last_success_seconds",
            &[("volume", &status.volume)],
            status.succeeded.map_or(0, |at| at.as_second()),
        );
    }
    page.family("hoist_backup_problem", "gauge", "Whether the last backup has failed, or the next is overdue");
    for status in &statuses {
        page.labelled("hoist_backup_problem", &[("volume", &status.volume)], u8::from(status.problem.is_some()));
    }
}
