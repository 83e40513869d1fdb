//! Keeps the table of the proxies up to date, and collects their reports. All of this is in the leader's memory only.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use hoist_proto::{
    id::{NodeId, TaskId},
    protocol::Protocol,
    spec::{
        Access, Automation, Certificate, Config, Node, NodeState, ProxyReport, RouteTable, RoutedService, Secret,
        Service, Task,
    },
};
use hoist_store::{RecordEvent, Store, WatchWakeup};
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use super::table::{self, RouteSnapshot};

/// How long a node that does not confirm a table can delay a stop or an order.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(3);

/// Clones share the same state.
#[derive(Debug, Clone, Default)]
pub(crate) struct RouteHub(Arc<RouteHubInner>);

#[derive(Debug, Default)]
struct RouteHubInner {
    /// `None` unless this manager leads.
    snapshot: watch::Sender<Option<Arc<RouteSnapshot>>>,
    reports: watch::Sender<BTreeMap<NodeId, ProxyReport>>,
    reports_changed: Notify,
}

impl RouteHub {
    pub(crate) fn snapshots(&self) -> watch::Receiver<Option<Arc<RouteSnapshot>>> {
        self.0.snapshot.subscribe()
    }

    pub(crate) fn reports(&self) -> watch::Receiver<BTreeMap<NodeId, ProxyReport>> {
        self.0.reports.subscribe()
    }

    pub(crate) fn report(&self, node: NodeId, report: ProxyReport) {
        self.0.reports.send_modify(|reports| {
            let before = reports.remove(&node).unwrap_or_default();
            if before.containers != report.containers || before.awaited != report.awaited {
                self.0.reports_changed.notify_one();
            }
            reports.insert(node, report);
        });
    }

    /// Follows the store until cancelled.
    pub(crate) async fn run(&self, store: &Store, cancel: CancellationToken) {
        let ((), mut watch) = store.watch(|_| ());
        let mut has_routes = self.refresh(store);
        loop {
            let is_stale = tokio::select! {
                biased;
                () = cancel.cancelled() => break,
                () = self.0.reports_changed.notified() => true,
                wake = watch.next() => match wake {
                    WatchWakeup::Commits(commits) => {
                        commits.iter().flat_map(|commit| &commit.events).any(|event| affects_routes(event, has_routes))
                    }
                    WatchWakeup::Resync => true,
                    WatchWakeup::Closed => break,
                },
            };
            if is_stale {
                has_routes = self.refresh(store);
            }
        }
        self.0.snapshot.send_replace(None);
        self.0.reports.send_replace(BTreeMap::new());
    }

    /// Returns whether there are any routes.
    fn refresh(&self, store: &Store) -> bool {
        // A node that is down keeps its containers' hosts, but no longer its open requests.
        let nodes = store.view(|tables| {
            tables.nodes().iter().map(|node| (node.id.clone(), node.status.state)).collect::<BTreeMap<_, _>>()
        });
        self.0.reports.send_modify(|reports| {
            reports.retain(|node, _| nodes.contains_key(node));
            let down = reports.iter_mut().filter(|(node, _)| nodes[*node] == NodeState::Down);
            for (_, report) in down {
                report.load.clear();
                report.draining.clear();
                report.awaited.clear();
                report.error = None;
            }
        });
        let containers: Vec<RoutedService> =
            self.0.reports.borrow().values().flat_map(|report| report.containers.iter().cloned()).collect();
        let (mut now, index) = store.view_at(|tables, index| (table::snapshot(tables, &containers), index));
        now.table.awaited = self.awaited_services(&now);

        let has_routes = !now.hosts.is_empty() || now.registry_host.is_some();
        self.0.snapshot.send_if_modified(|before| {
            now.table.version = before.as_ref().map_or(0, |before| before.table.version);
            if before.as_deref() == Some(&now) {
                return false;
            }
            // The log's index makes versions rise from one leader to the next.
            now.table.version = index.max(now.table.version + 1);
            *before = Some(Arc::new(now));
            true
        });
        has_routes
    }

    fn awaited_services(&self, RouteSnapshot { table, paused, .. }: &RouteSnapshot) -> BTreeSet<String> {
        let reports = self.0.reports.borrow();
        let unserved = table.services.iter().filter(|service| service.backends.is_empty()).map(|service| &service.name);
        // Proxies end the streams of an awaited service to make room for a successor, which these do not get.
        let replaced = unserved.filter(|name| !table.stopped.contains(*name) && !paused.contains(*name));
        replaced.filter(|name| reports.values().any(|report| report.awaited.contains(*name))).cloned().collect()
    }

    /// Waits until the table meets a condition, and the nodes that respond serve that table. Returns whether they do.
    pub(crate) async fn wait_until_served(&self, store: &Store, condition: impl Fn(&RouteTable) -> bool) -> bool {
        let served = async {
            let version = {
                let mut snapshots = self.snapshots();
                let snapshot = snapshots.wait_for(|now| now.as_ref().is_some_and(|now| condition(&now.table))).await;
                snapshot.ok()?.as_ref()?.table.version
            };
            let nodes = responding_nodes(store);
            let confirmed = |reports: &BTreeMap<NodeId, ProxyReport>| {
                nodes.iter().all(|node| reports.get(node).is_some_and(|report| report.version >= version))
            };
            self.reports().wait_for(confirmed).await.ok().map(drop)
        };
        matches!(tokio::time::timeout(CONFIRMATION_TIMEOUT, served).await, Ok(Some(())))
    }

    /// Waits until no proxy has a request at a task that is to stop, at most for `timeout` after the last was sent.
    pub(crate) async fn drain(&self, store: &Store, task: &TaskId, timeout: Duration) {
        let is_gone = |table: &RouteTable| {
            table.services.iter().flat_map(|service| &service.backends).all(|backend| backend.id != task.as_str())
        };
        self.wait_until_served(store, is_gone).await;
        let mut reports = self.reports();
        let idle = reports.wait_for(|reports| reports.values().all(|report| !report.draining.contains(task.as_str())));
        if tokio::time::timeout(timeout, idle).await.is_err() {
            tracing::info!(%task, "stopping the task although it still has requests");
        }
    }
}

fn responding_nodes(store: &Store) -> Vec<NodeId> {
    let responds = |node: &&Arc<Node>| {
        node.status.state != NodeState::Down && !node.status.late && node.description.protocol >= Protocol::ROUTES
    };
    store.view(|tables| tables.nodes().iter().filter(responds).map(|node| node.id.clone()).collect())
}

fn affects_routes(event: &RecordEvent, has_routes: bool) -> bool {
    if let Some((before, after)) = event.of::<Service>() {
        before.into_iter().chain(after).any(|service| service.spec.task.route_port.is_some())
    } else if let Some((before, after)) = event.of::<Task>() {
        before.into_iter().chain(after).any(|task| task.spec.route_port.is_some())
    } else if let Some((before, after)) = event.of::<Automation>() {
        let [before, after] =
            [before, after].map(|record| record.map(|record| (&record.maintenance, &record.held_routes, &record.acme)));
        before != after
    } else if event.of::<Access>().is_some() {
        true
    } else {
        has_routes
            && (event.of::<Node>().is_some()
                || event.of::<Certificate>().is_some()
                || event.of::<Secret>().is_some()
                || event.of::<Config>().is_some())
    }
}
