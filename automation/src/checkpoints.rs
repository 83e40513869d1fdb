//! Copies the volumes of services with `undo_data` before an update, and restores them if it fails.

use std::{collections::BTreeSet, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use hoist_proto::spec::{Automation, Service, UpdateState};

use crate::Leader;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
const RETRY_DELAY: Duration = Duration::from_secs(1);

fn may_need_checkpoint(service: &Service) -> bool {
    service.spec.follow.as_ref().is_some_and(|policy| policy.undoes_data)
        && service.update.as_ref().is_some_and(|update| update.state == UpdateState::Updating)
}

pub(crate) async fn run(leader: &Leader) {
    let (mut running, mut busy) = (FuturesUnordered::new(), BTreeSet::new());
    loop {
        let has_work = async {
            tokio::select! {
                () = leader.wait_for(may_need_checkpoint) => {}
                () = leader.wait_for(|automation: &Automation| !automation.checkpoints.is_empty()) => {}
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        tokio::select! {
            Some(id) = running.next() => drop(busy.remove(&id)),
            () = has_work => {}
        }
        for id in leader.control.services_with_checkpoint_work().into_iter().filter(|id| busy.insert(id.clone())) {
            running.push(async move {
                if let Err(error) = leader.control.advance_checkpoint(&id, leader).await {
                    tracing::info!(service = %id, error = hoist_toolbox::chain(&error), "a step of undo_data has failed");
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                id
            });
        }
    }
}
