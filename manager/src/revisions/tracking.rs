//! The leader's loop that stores the outcomes of revisions, so that they depend on no client.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use hoist_proto::{
    clock::Timestamp,
    spec::{Revision, Service, Task},
};
use hoist_store::{RecordEvent, Store, StoreError, Tables, Tx, WatchWakeup};
use tokio_util::sync::CancellationToken;

use super::outcome::{self, Assessment};
use crate::{retry::wait_for_log, sweep::SweepTimer};

const LOOP_NAME: &str = "revisions' loop";
/// A pass reads all tasks of a release, so it must not run for the report of each one.
const PASS_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) async fn run(store: Store, cancel: CancellationToken) -> Result<(), StoreError> {
    let (mut changed, mut watch) = store.watch(all_projects);
    let mut timers: BTreeMap<String, Timestamp> = BTreeMap::new();
    let mut sweep = SweepTimer::new(LOOP_NAME);
    loop {
        let has_work = !changed.is_empty();
        for project in std::mem::take(&mut changed) {
            timers.remove(&project);
            if let Some(due) = check_project(&store, &project).await? {
                timers.insert(project, due);
            }
        }
        if has_work {
            cancel.run_until_cancelled(tokio::time::sleep(PASS_INTERVAL)).await;
        }

        let next = timers.values().min().map(|due| due.duration_since(store.clock().now()));
        let delay = next.and_then(|delay| Duration::try_from(delay).ok()).unwrap_or_default();
        tokio::select! {
            biased;
            () = cancel.cancelled() => return Ok(()),
            () = sweep.due() => {
                sweep.begin(&store, &watch);
                changed = store.view(all_projects);
            }
            wakeup = watch.next() => match wakeup {
                WatchWakeup::Commits(commits) => {
                    changed.extend(commits.iter().flat_map(|commit| &commit.events).filter_map(project_of));
                }
                WatchWakeup::Resync => changed = store.view(all_projects),
                WatchWakeup::Closed => return Ok(()),
            },
            () = tokio::time::sleep(delay), if next.is_some() => {}
        }

        let now = store.clock().now();
        changed.extend(timers.iter().filter(|(_, due)| **due <= now).map(|(project, _)| project.clone()));
    }
}

/// Stores a project's outcome if it has changed, and returns when to check again.
async fn check_project(store: &Store, project: &str) -> Result<Option<Timestamp>, StoreError> {
    let now = store.clock().now();
    let assessment = store.view(|tables| assess_newest(tables, project, now));
    if assessment.changed.is_none() {
        return Ok(assessment.due);
    }

    let written = wait_for_log(store.update(|tx| store_outcome(tx, project)).await, LOOP_NAME).await?;
    Ok(if written.is_some() { assessment.due } else { Some(now) })
}

fn assess_newest(tables: &Tables, project: &str, now: Timestamp) -> Assessment {
    tables.revisions_of(project).last().map(|newest| outcome::assess(tables, newest, now)).unwrap_or_default()
}

pub(super) fn store_outcome(tx: &mut Tx<'_>, project: &str) -> Result<(), StoreError> {
    assess_newest(tx, project, tx.now()).changed.map_or(Ok(()), |revision| put(tx, revision))
}

/// Writes a revision whose status has changed.
pub(super) fn put(tx: &mut Tx<'_>, revision: Revision) -> Result<(), StoreError> {
    let stored = tx.get::<Revision>(&revision.id).and_then(|stored| stored.outcome());
    if let Some(status) = revision.status.as_ref().filter(|status| Some(status.outcome) != stored) {
        let reason = status.reason.as_deref();
        tracing::info!(project = revision.project, reason, "revision {}: {}", revision.number, status.outcome);
    }
    tx.put(revision)
}

fn all_projects(tables: &Tables) -> BTreeSet<String> {
    tables.of::<Revision>().iter().map(|revision| revision.project.clone()).collect()
}

fn project_of(event: &RecordEvent) -> Option<String> {
    if let Some((before, after)) = event.of::<Task>() {
        return Some(after.or(before)?.project.as_ref()?.to_string());
    }
    if let Some((before, after)) = event.of::<Service>() {
        return Some(after.or(before)?.spec.compose.as_ref()?.project.clone());
    }

    let (_, revision) = event.of::<Revision>()?;
    Some(revision?.project.clone())
}
