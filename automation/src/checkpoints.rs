//! Copies the volumes of services with `undo_data` before an update, and restores them if it fails.

use std::{collections::BTreeSet, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use hoist_proto::{
    id::ServiceId,
    spec::{Automation, Service, UpdateState},
};
use tokio::time::Instant;

use crate::Leader;

const RETRY_DELAY: Duration = Duration::from_secs(1);
/// A failure that ends sooner, as when a daemon restarts, does not fail the commands that wait for the step.
const REPORT_AFTER: Duration = Duration::from_secs(15);

fn may_need_checkpoint(service: &Service) -> bool {
    service.spec.follow.as_ref().is_some_and(|policy| policy.undoes_data)
        && service.update.as_ref().is_some_and(|update| update.state == UpdateState::Updating)
}

pub(crate) async fn run(leader: &Leader) {
    let mut running = FuturesUnordered::new();
    let mut busy = BTreeSet::new();
    loop {
        let due = tokio::select! {
            Some(id) = running.next() => {
                busy.remove(&id);
                continue;
            }
            due = wait_for_work(leader, &busy) => due,
        };

        busy.extend(due.iter().cloned());
        running.extend(due.into_iter().map(|id| advance(leader, id)));
    }
}

/// Returns the services that need a step, and are not taking one.
async fn wait_for_work(leader: &Leader, busy: &BTreeSet<ServiceId>) -> BTreeSet<ServiceId> {
    loop {
        // These look only at changed records, so that a cluster without such updates pays nothing.
        tokio::select! {
            () = leader.wait_for(may_need_checkpoint) => {}
            () = leader.wait_for(|automation: &Automation| !automation.checkpoints.is_empty()) => {}
        }

        let ((), mut commits) = leader.control.store().watch(|_| ());
        let due = &leader.control.services_with_checkpoint_work() - busy;
        if !due.is_empty() {
            return due;
        }
        commits.next().await;
    }
}

/// Tries a service's step until it has succeeded, or is no longer due.
async fn advance(leader: &Leader, id: ServiceId) -> ServiceId {
    let began = Instant::now();
    while let Err(error) = leader.control.advance_checkpoint(&id, leader).await {
        let why = hoist_toolbox::chain(&error);
        tracing::info!(service = %id, error = why, "a step of undo_data has failed");

        if began.elapsed() >= REPORT_AFTER
            && let Err(error) = leader.control.note_checkpoint_failure(&id, &why).await
        {
            tracing::warn!(service = %id, %error, "cannot record that a step of undo_data keeps failing");
        }

        tokio::time::sleep(RETRY_DELAY).await;
        if !leader.control.has_checkpoint_work(&id) {
            break;
        }
    }
    id
}
