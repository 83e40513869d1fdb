//! hoist-automation: what the leader does by itself, besides keeping tasks running. A standalone machine is its own leader.
//!
//! - `notify` finds problems and events, and delivers messages about them.
//! - `follow` looks for newer images of services, and applies them.
//! - `autoscale` adjusts the number of replicas to their load.
//! - `sleep` scales services without requests to zero, and back.
//! - `certificates` obtains and renews the certificates of routed hosts.
//! - `moves` takes volumes to other nodes. The control plane's loops for backups and for copies of images run here too.
//! - `checkpoints` copies volumes before an update with `undo_data`, and restores them if it fails.
//! - `node_health` keeps jobs from nodes that fail their health check, or have lost a file system.
//! - `prefetch` downloads the images of jobs while they wait.
//! - `sessions` gives interactive sessions their files when they start, and stops them when they are idle.
//!
//! They know nothing of each other. Each waits for a record that needs it, and has no timer until then. What must
//! survive a change of leader is in the store.

#![forbid(unsafe_code)]

mod autoscale;
mod certificates;
mod checkpoints;
mod follow;
mod moves;
mod node_health;
mod notify;
mod prefetch;
mod retry_after;
mod session_notice;
mod sessions;
mod sleep;

use hoist_api::ApiState;
use hoist_manager::control::ControlApi;
use hoist_proto::{clock::Timestamp, protocol::Protocol, spec::Cluster};
use hoist_store::{Record, RecordEvent, Tables, WatchWakeup};
use hoist_toolbox::supervise;

/// Runs the automatic tasks whenever this node leads, until the daemon stops.
#[hoist_toolbox::boxed]
pub async fn run(state: ApiState) {
    let terms = async {
        loop {
            let (control, term) = state.member.next_term().await;
            let leader = Leader { state: state.clone(), control };
            term.run_until_cancelled(lead(&leader)).await;
        }
    };
    let terms = async { tokio::join!(terms, supervise("leader alerts", || notify::no_leader::run(&state))) };
    state.stop.run_until_cancelled(terms).await;
}

async fn lead(leader: &Leader) {
    leader.wait_for(|cluster: &Cluster| cluster.protocol >= Protocol::RELEASES).await;
    tokio::join!(
        supervise("notifications", || notify::run(leader)),
        supervise("followed tags", || follow::run(leader)),
        supervise("autoscaling", || autoscale::run(leader)),
        supervise("prefetching", || prefetch::run(leader)),
        supervise("image copies", || leader.control.keep_image_copies()),
        supervise("registry", || hoist_api::registry::keep_blobs(&leader.state, &leader.control)),
        supervise("sessions", || sessions::run(leader)),
        supervise("health checks", || node_health::checks::run(leader)),
        supervise("admission of jobs", || node_health::admission::run(leader)),
        supervise("sleep", || sleep::run(leader)),
        supervise("certificates", || certificates::run(leader)),
        supervise("moves", || moves::run(leader)),
        supervise("split networks", || leader.control.replace_split_networks()),
        supervise("undo_data", || checkpoints::run(leader)),
        supervise("backup schedules", || leader.control.keep_backup_schedules()),
        supervise("backup jobs", || leader.control.run_backup_jobs(&leader.state)),
    );
}

/// This node while it leads.
struct Leader {
    state: ApiState,
    control: ControlApi,
}

impl Leader {
    fn view<R>(&self, read: impl FnOnce(&Tables) -> R) -> R {
        self.control.store().view(read)
    }

    fn now(&self) -> Timestamp {
        self.state.now()
    }

    /// Waits until the store has a record that meets a condition.
    async fn wait_for<T: Record>(&self, condition: impl Fn(&T) -> bool) {
        let exists = |tables: &Tables| tables.of::<T>().iter().any(|record| condition(record));
        let writes =
            |event: &RecordEvent| event.of::<T>().and_then(|(_, after)| after).is_some_and(|record| condition(record));
        let (mut is_met, mut watch) = self.control.store().watch(exists);
        while !is_met {
            is_met = match watch.next().await {
                WatchWakeup::Commits(commits) => commits.iter().flat_map(|commit| &commit.events).any(writes),
                WatchWakeup::Resync => self.view(exists),
                // The term ends with the store.
                WatchWakeup::Closed => std::future::pending().await,
            };
        }
    }
}
