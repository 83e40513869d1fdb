//! Backs volumes up on their schedules, one after the other.

use std::time::Duration;

use hoist_proto::spec::{Automation, BackupPolicy, ClusterVolume, NodeState};

use crate::Leader;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

fn has_schedule(volume: &ClusterVolume) -> bool {
    BackupPolicy::of_labels(&volume.spec.labels).is_ok_and(|policy| policy.cron.is_some())
}

pub(crate) async fn run(leader: &Leader) {
    tokio::join!(keep_schedules(leader), end_interrupted(leader));
}

async fn end_interrupted(leader: &Leader) {
    loop {
        leader.wait_for(|automation: &Automation| automation.stopped_for_backup.is_some()).await;
        if hoist_api::end_interrupted_backup(&leader.state).await.is_err() {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}

async fn keep_schedules(leader: &Leader) {
    loop {
        leader.wait_for(has_schedule).await;
        tokio::time::sleep(CHECK_INTERVAL).await;
        let is_reachable = |volume: &str| {
            leader.control.node_of_volume(volume).is_none_or(|node| node.status.state != NodeState::Unknown)
        };
        let due = leader.control.backup_statuses().into_iter().filter_map(|status| Some((status.due?, status.volume)));
        // A new leader has yet to hear from the nodes.
        let Some((_, volume)) = due.filter(|(at, volume)| *at <= leader.now() && is_reachable(volume)).min() else {
            continue;
        };
        if let Err(error) = hoist_api::back_up(&leader.state, &volume, None).await {
            tracing::warn!(volume, %error, "a backup has failed");
        }
    }
}
