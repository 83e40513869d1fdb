//! Copies the volumes of services with `undo_data` before an update, and restores them if it fails.

use std::{collections::BTreeSet, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use hoist_proto::{
    id::ServiceId,
    spec::{Automation, Service, UpdateState},
};

use crate::Leader;

const RETRY_DELAY: Duration = Duration::from_secs(1);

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

async fn advance(leader: &Leader, id: ServiceId) -> ServiceId {
    if let Err(error) = leader.control.advance_checkpoint(&id, leader).await {
        tracing::info!(service = %id, error = hoist_toolbox::chain(&error), "a step of undo_data has failed");
        tokio::time::sleep(RETRY_DELAY).await;
    }
    id
}
