//! Notices changes on this machine and in the cluster, once for all open pages.

use std::time::Duration;

use hoist_store::WatchWakeup;
use tokio::sync::watch;

use crate::{access, app::DashboardApp};

/// How long to wait for a control plane, while the machine joins or leaves a cluster.
const CONTROL_PLANE_RETRY_DELAY: Duration = Duration::from_secs(2);

/// Counts changes and wakes subscribers on each one.
pub struct ChangeNotifier(watch::Sender<u64>);

impl Default for ChangeNotifier {
    fn default() -> Self {
        Self(watch::Sender::new(0))
    }
}

impl ChangeNotifier {
    pub fn notify(&self) {
        self.0.send_modify(|count| *count += 1);
    }

    pub fn count(&self) -> u64 {
        *self.0.borrow()
    }

    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.0.subscribe()
    }
}

/// Reports changes until the dashboard is closed.
pub async fn watch(app: &DashboardApp) {
    tokio::join!(watch_engine(app), watch_cluster(app), watch_leader(app));
}

/// The loss of the leader changes no record.
async fn watch_leader(app: &DashboardApp) {
    loop {
        let before = app.state.member.leader();
        let has_changed = tokio::select! {
            (_, term) = app.state.member.next_term() => {
                term.cancelled().await;
                true
            }
            () = tokio::time::sleep(CONTROL_PLANE_RETRY_DELAY) => app.state.member.leader() != before,
        };
        if has_changed {
            app.changes.notify();
        }
    }
}

async fn watch_engine(app: &DashboardApp) {
    let mut events = app.state.engine.events().subscribe(None);
    while let Some(event) = events.next().await {
        // Health checks run exec processes constantly; their results are reported as separate events.
        if !event.action.starts_with("exec_") && event.action != "top" {
            app.changes.notify();
        }
    }
}

async fn watch_cluster(app: &DashboardApp) {
    loop {
        if let Some(control) = app.state.member.control() {
            let ((), mut watch) = control.store().watch(|_| ());
            let mut marked = None;
            loop {
                let rules = control.access().map(|access| access.meta.version);
                if std::mem::replace(&mut marked, rules) != rules {
                    access::mark_members(app).await;
                }

                match watch.next().await {
                    WatchWakeup::Commits(commits) if commits.iter().all(|commit| commit.events.is_empty()) => {}
                    WatchWakeup::Commits(_) | WatchWakeup::Resync => app.changes.notify(),
                    WatchWakeup::Closed => break,
                }
            }
        }
        tokio::time::sleep(CONTROL_PLANE_RETRY_DELAY).await;
    }
}
