//! Ends the wait for a change in a cluster that has lost its majority.

use std::time::Duration;

use crate::{Context, failure::Failure};

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// An ordinary election is over long before this many checks.
const MAX_FAILED_CHECKS: u32 = 4;

/// Waits for a change of the cluster to take effect.
///
/// # Errors
/// Returns the error of `wait`, or says that the cluster has no leader.
pub async fn while_leader_exists<T>(
    cx: &Context,
    wait: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    tokio::select! {
        outcome = wait => outcome,
        () = until_leader_is_lost(cx) => Err(Failure::new(
            "the cluster has lost its leader; what it has accepted goes on once a majority of managers is connected",
        )
        .hint("see which managers are missing: hoist node ls")),
    }
}

#[hoist_toolbox::boxed(local)]
async fn until_leader_is_lost(cx: &Context) {
    let client = cx.client.without_autostart();
    let mut failed_checks = 0;

    while failed_checks < MAX_FAILED_CHECKS {
        tokio::time::sleep(CHECK_INTERVAL).await;

        // Any request for the leader would do, but users who are no admins may make this one.
        let response = client.get("/hoist/v1/projects").send().await;
        let is_stale = response.is_ok_and(|response| response.headers().contains_key(hoist_docker::STALE_HEADER));
        failed_checks = if is_stale { failed_checks + 1 } else { 0 };
    }
}
