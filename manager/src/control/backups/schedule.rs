//! Creates the jobs that are due.

use std::{collections::BTreeSet, time::Duration};

use hoist_proto::{
    clock::Timestamp,
    spec::{BackupJob, BackupWork, CHECK_SLICES},
};
use hoist_store::Tables;

use super::{
    coverage, jobs,
    status::{self, BackupStatus, BackupStatuses},
    targets,
};
use crate::control::ControlApi;

const SCHEDULE_INTERVAL: Duration = Duration::from_secs(2);
const SECONDS_PER_DAY: u64 = 24 * 3600;

fn due_jobs(tables: &Tables, now: Timestamp) -> Vec<BackupJob> {
    let parts = coverage::all_parts(tables);
    let statuses = BackupStatuses::of(tables, &parts, now);
    let is_due = |status: &&BackupStatus| {
        status.due.is_some_and(|at| at <= now) && status::obstacle(tables, &status.target).is_none()
    };

    let mut due = Vec::new();
    for status in statuses.drills.iter().filter(is_due) {
        let work = BackupWork::Drill(status::drill_policy(tables, &status.name, parts.iter()));
        due.push(jobs::new(status.name.clone(), Vec::new(), work));
    }
    for status in statuses.targets.iter().filter(is_due) {
        let slice = (now.as_second().unsigned_abs() / SECONDS_PER_DAY) as u32 % CHECK_SLICES;
        due.push(jobs::new(status.name.clone(), vec![status.name.clone()], BackupWork::Check { slice: Some(slice) }));
    }

    let names: BTreeSet<&String> = statuses.data.iter().filter(is_due).map(|status| &status.name).collect();
    for group in coverage::groups(parts, |covered| names.contains(&covered.part.name())) {
        let target = group.first().and_then(|covered| covered.policy.to.clone());
        due.extend(target.map(|target| jobs::new_backup(group, target, false)));
    }

    due.retain(|job| !tables.open_backup_jobs().any(|open| jobs::do_same_work(open, job)));
    due.into_iter().map(|job| BackupJob { is_scheduled: true, ..job }).collect()
}

impl ControlApi {
    /// Keeps the schedules of backups, drills and checks, for as long as this manager leads.
    #[hoist_toolbox::boxed]
    pub async fn keep_backup_schedules(&self) {
        let store = &self.inner.store;
        loop {
            store.wait_for(|tables| targets::names(tables).next().map(drop)).await;
            tokio::time::sleep(SCHEDULE_INTERVAL).await;
            if store.view(|tables| due_jobs(tables, store.clock().now()).is_empty()) {
                continue;
            }

            let added = store.update(|tx| due_jobs(tx, tx.now()).into_iter().try_for_each(|job| jobs::add(tx, job)));
            if let Err(error) = added.await {
                tracing::warn!(%error, "cannot create the backup jobs that are due");
            }
        }
    }
}
