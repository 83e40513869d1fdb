//! Reports the progress of a request, and decides from the tables, after every change, whether it has ended.

mod label;
mod order;
mod outcome;
mod removals;
mod steady;
mod verdict;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};

use hoist_proto::{
    clock::Timestamp,
    id::{NodeId, ServiceId, TaskId},
    spec::{
        HealthState, Node, PlanAction, PlanStep, ProjectEvent, PublishedPort, ResourceKind, ServiceReady, Task,
        TaskState,
    },
};
use hoist_store::{CommitWatch, RecordIndex, Store, Tables, Tx, WatchWakeup};
use tokio::{
    sync::{broadcast, mpsc},
    time::Instant,
};
use tokio_util::sync::CancellationToken;

use crate::{ProgressEvent, tasks::is_lost};

pub(crate) use label::label;
use order::StartOrder;
pub(crate) use outcome::{
    OperationProgress, all_containers_gone, all_gone, all_published, all_restored, all_stopped, all_up, is_stuck,
    left_running,
};
use removals::RemovalOutcome;
pub(crate) use removals::RemovalReports;
use verdict::{ChangedNetworks, OwnReleases};

/// Each check reads all services of a request. The delay before the next check is this multiple of the check's
/// duration, so that watching a large project costs little compared with starting it.
const CHECK_BACKOFF_FACTOR: u32 = 10;

/// A failure that ends a request early.
#[derive(Debug)]
pub(crate) struct OperationFailure(pub(crate) String);

/// The state of a task as last reported.
type ReportedTaskState = (TaskState, TaskState, HealthState, Option<i32>, Option<String>);

/// Watches services until a request has ended.
pub(crate) struct ProgressWatcher {
    pub(crate) store: Store,
    pub(crate) watch: CommitWatch,
    pub(crate) progress: broadcast::Receiver<ProgressEvent>,
    pub(crate) events: mpsc::Sender<ProjectEvent>,
    pub(crate) cancel: CancellationToken,
    pub(crate) services: BTreeSet<ServiceId>,
    /// When the request began, before it changed anything.
    pub(crate) began: Timestamp,
    order: StartOrder,
    /// The digests of all its services, as the request has left them.
    digests: BTreeMap<ServiceId, String>,
    releases: OwnReleases,
    changed_networks: ChangedNetworks,
    /// When the latest task of each container was created, even if that task is gone.
    latest: HashMap<(Option<NodeId>, String), Timestamp>,
    told: BTreeMap<TaskId, (ReportedTaskState, Arc<Task>)>,
    pub(crate) removals: RemovalReports,
    /// The project's networks and volumes; those of other projects are not reported.
    resources: BTreeSet<String>,
    /// Events already reported that concern no task, as resource and state.
    heard: BTreeSet<(String, String)>,
    /// The networks and volumes that are still to be created. Containers are reported after them.
    uncreated: BTreeSet<String>,
    /// The services whose health the request waits for.
    awaited: BTreeSet<ServiceId>,
}

impl ProgressWatcher {
    pub(crate) fn new(
        store: &Store,
        progress: broadcast::Receiver<ProgressEvent>,
        events: mpsc::Sender<ProjectEvent>,
        cancel: CancellationToken,
    ) -> Self {
        let ((), watch) = store.watch(|_| ());
        Self {
            store: store.clone(),
            watch,
            progress,
            events,
            cancel,
            services: BTreeSet::new(),
            began: store.clock().now(),
            order: StartOrder::default(),
            digests: BTreeMap::new(),
            releases: OwnReleases::default(),
            changed_networks: ChangedNetworks::default(),
            latest: HashMap::new(),
            told: BTreeMap::new(),
            removals: RemovalReports::default(),
            resources: BTreeSet::new(),
            heard: BTreeSet::new(),
            uncreated: BTreeSet::new(),
            awaited: BTreeSet::new(),
        }
    }

    /// Records the current state of the services' tasks, so that only later changes are reported.
    ///
    /// Call this inside the request's transaction: once the transaction has returned, tasks may already have changed.
    pub(crate) fn record_baseline(&mut self, tables: &Tables, services: impl IntoIterator<Item = ServiceId>) {
        self.services.extend(services);
        self.order = StartOrder::new(tables, &self.services);
        self.releases = OwnReleases::of(tables, self.services.iter());

        let present = self.services.iter().filter_map(|id| tables.services().get(id));
        self.digests = present.map(|service| (service.id.clone(), service.spec_hash.clone())).collect();

        let tasks = self.services.iter().flat_map(|service| tables.tasks_of(service));
        self.told = tasks.map(|task| (task.id.clone(), (state_of(task), task.clone()))).collect();
    }

    /// Records which networks the request has replaced. Call it in the request's transaction.
    pub(crate) fn record_changed_networks(&mut self, tx: &Tx<'_>, project: &str) {
        self.changed_networks = ChangedNetworks::of(tx, project);
    }

    /// Reports changes of the project's networks and volumes as well. Call it in the request's transaction.
    pub(crate) fn watch_resources(&mut self, tables: &Tables, project: &str) {
        let networks =
            tables.networks().by(RecordIndex::Project, project).map(|one| format!("Network {}", one.spec.name));
        let volumes = tables.volumes().by(RecordIndex::Project, project).map(|one| format!("Volume {}", one.spec.name));
        self.resources.extend(networks.chain(volumes));
    }

    /// Reports the plan, and the running containers that it leaves alone.
    pub(crate) async fn report_plan(&mut self, steps: Vec<PlanStep>) {
        let mut kept = BTreeSet::new();
        for step in &steps {
            match (step.resource, step.action) {
                (ResourceKind::Network, PlanAction::Create) => {
                    self.uncreated.insert(format!("Network {}", step.name));
                }
                (ResourceKind::Volume, PlanAction::Create) => {
                    self.uncreated.insert(format!("Volume {}", step.name));
                }
                (ResourceKind::Container, PlanAction::Keep) => {
                    kept.insert(step.name.clone());
                }
                _ => {}
            }
        }
        self.send(ProjectEvent::Plan { steps }).await;
        let is_running = |task: &Task| matches!(label(task), "Started" | "Waiting" | "Healthy");
        let mut running: Vec<Arc<Task>> = self.told.values().map(|(_, task)| task.clone()).collect();
        running.retain(|task| kept.contains(&task.name) && is_running(task) && self.is_observed(task));
        self.order.sort(&mut running);
        for task in running {
            self.send(step_event(&task, "Running")).await;
        }
    }

    /// Records whose health the request waits for: that of `all` services, or of routed releases and dependencies.
    pub(crate) fn await_health(&mut self, services: &[ServiceId], all: bool) {
        self.awaited = self.store.view(|tables| {
            let needed = outcome::waited_for(tables, services).into_iter();
            let own = services.iter().filter_map(|id| tables.services().get(id));
            let routed = own.filter(|service| outcome::is_routed_release(service));
            needed
                .filter_map(|name| tables.services().named(name))
                .chain(routed)
                .map(|service| service.id.clone())
                .collect()
        });
        if all {
            self.awaited.extend(services.iter().cloned());
        }
    }

    /// Reports changes until `outcome` indicates that the request has finished.
    pub(crate) async fn watch_until(
        &mut self,
        mut outcome: impl FnMut(&Tables, &RemovalReports) -> OperationProgress,
    ) -> Result<(), OperationFailure> {
        let (mut next, mut changed) = (Instant::now(), true);
        loop {
            if changed && Instant::now() >= next {
                // Agents report networks and volumes before the containers that use them.
                self.hear_pending().await;
                let began = Instant::now();
                changed = false;
                // Read the tasks and the outcome from one view, so that the change that completes the request is
                // reported too.
                let (tasks, outcome) = self.store.view(|tables| (self.tasks(tables), outcome(tables, &self.removals)));
                self.store.view(|tables| self.releases.check(tables))?;
                self.report_changes(tasks).await;
                match outcome {
                    OperationProgress::Done => return Ok(()),
                    OperationProgress::Failed(why) => return Err(OperationFailure(why)),
                    OperationProgress::Pending(_) => {}
                }
                next = Instant::now() + began.elapsed() * CHECK_BACKOFF_FACTOR;
            }
            tokio::select! {
                () = self.cancel.cancelled() => return Err(OperationFailure(ProjectEvent::DAEMON_STOPPING.into())),
                () = tokio::time::sleep_until(next), if changed => continue,
                wake = self.watch.next() => if matches!(wake, WatchWakeup::Closed) {
                    return Err(OperationFailure(ProjectEvent::DAEMON_STOPPING.into()));
                },
                event = self.progress.recv() => match event {
                    Ok(event) => self.hear(event).await,
                    // The missed events were only for display; removals are visible in the tables as well.
                    Err(broadcast::error::RecvError::Lagged(_)) => {}
                    Err(broadcast::error::RecvError::Closed) => return Err(OperationFailure(ProjectEvent::DAEMON_STOPPING.into())),
                },
            }
            changed = true;
        }
    }

    /// Reports everything that has not been reported yet.
    pub(crate) async fn flush(&mut self) {
        self.hear_pending().await;
        self.tell_changes().await;
    }

    async fn hear_pending(&mut self) {
        for _ in 0..self.progress.len() {
            if let Ok(event) = self.progress.try_recv() {
                self.hear(event).await;
            }
        }
    }

    async fn hear(&mut self, event: ProgressEvent) {
        let ours = match (&event.task, &event.event) {
            (Some(task), _) => self
                .store
                .view(|tables| tables.get::<Task>(task).is_some_and(|task| self.services.contains(&task.service))),
            (None, ProjectEvent::Resource { resource, .. }) => self.resources.contains(resource),
            (None, _) => true,
        };
        if let ProjectEvent::Resource { resource, state, .. } = &event.event
            && matches!(state.as_str(), "Removed" | "Kept" | "Error")
        {
            let outcome = if state == "Removed" { RemovalOutcome::Removed } else { RemovalOutcome::Kept };
            self.removals.note(resource, &event.node, outcome);
            // A node that never had a volume reports it as removed, while the one that has it may keep it.
            if outcome == RemovalOutcome::Removed && self.removals.is_on_other_nodes(resource, &event.node) {
                return;
            }
        }
        if let ProjectEvent::Resource { resource, state, .. } = &event.event
            && state == "Created"
        {
            self.uncreated.remove(resource);
        }
        // Every node that needs a network creates it, but users see only one network.
        let again = match &event.event {
            ProjectEvent::Resource { resource, state, .. } if event.task.is_none() && state != "Error" => {
                !self.heard.insert((resource.clone(), state.clone()))
            }
            _ => false,
        };
        if ours && !again {
            // A network or volume is removed after its containers, which must be reported first.
            if matches!(&event.event, ProjectEvent::Resource { state, .. } if state == "Removed") {
                self.tell_changes().await;
            }
            self.send(event.event).await;
        }
    }

    fn tasks(&self, tables: &Tables) -> Vec<Arc<Task>> {
        self.services.iter().flat_map(|service| tables.tasks_of(service)).cloned().collect()
    }

    async fn tell_changes(&mut self) {
        let tasks = self.store.view(|tables| self.tasks(tables));
        self.report_changes(tasks).await;
    }

    /// Reports how the tasks differ from what was last reported.
    async fn report_changes(&mut self, tasks: Vec<Arc<Task>>) {
        let (mut changed, mut steps) = (Vec::new(), HashMap::new());
        let there: BTreeSet<&TaskId> = tasks.iter().map(|task| &task.id).collect();
        for task in tasks.iter().chain(self.told.values().map(|(_, task)| task)) {
            let created = self.latest.entry(container_of(task)).or_insert(task.meta.created);
            *created = task.meta.created.max(*created);
        }
        // If several tasks used the same container one after the other, only the last one counts.
        let is_succeeded = |task: &Task| {
            task.status.state.is_final()
                && self.latest.get(&container_of(task)).is_some_and(|created| *created > task.meta.created)
        };
        let mut vanished = Vec::new();
        self.told.retain(|id, (_, task)| {
            let keep = there.contains(id);
            if !keep {
                vanished.push(task.clone());
            }
            keep
        });
        for before in vanished {
            let mut task = Task::clone(&before);
            // The whole removal may have happened since the last check.
            if !is_succeeded(&task) && task.status.state != TaskState::Remove {
                (task.desired, task.status.state) = (TaskState::Remove, TaskState::Remove);
                steps.insert(task.id.clone(), label::steps_since(Some(&before), &task));
                changed.push(Arc::new(task));
            }
        }
        for task in &tasks {
            if !self.uncreated.is_empty() && label(task) == "Creating" && task.status.error.is_none() {
                continue;
            }
            let now = state_of(task);
            let before = self.told.insert(task.id.clone(), (now.clone(), task.clone()));
            let news = before.as_ref().is_none_or(|(before, _)| *before != now && !is_another_try(before, &now));
            if news && !is_succeeded(task) {
                steps.insert(task.id.clone(), label::steps_since(before.as_ref().map(|(_, task)| &**task), task));
                changed.push(task.clone());
            }
        }
        changed.retain(|task| self.is_observed(task));
        self.order.sort(&mut changed);
        for task in changed {
            let current = match label(&task) {
                "Waiting" if !self.awaited.contains(&task.service) => "Started",
                current => current,
            };
            let steps: &[&str] = steps.get(&task.id).copied().unwrap_or_default();
            for step in steps.iter().copied().filter(|step| *step != current) {
                self.send(step_event(&task, step)).await;
            }
            self.send(labelled_event(&task, current, trouble(&task))).await;
        }
    }

    /// Returns whether a task's state is that of a container. It is not if its node is down, nor if it is given up while
    /// it waits to replace such a task, whose name it has.
    fn is_observed(&self, task: &Task) -> bool {
        let is_withdrawn = task.replaces.is_some() && task.node.is_none() && task.desired > TaskState::Running;
        !is_withdrawn && !self.store.view(|tables| is_lost(tables, task))
    }

    async fn send(&self, event: ProjectEvent) {
        // The request continues even if its client has disconnected.
        let _ = self.events.send(event).await;
    }
}

fn container_of(task: &Task) -> (Option<NodeId>, String) {
    (task.node.clone(), task.name.clone())
}

fn state_of(task: &Task) -> ReportedTaskState {
    let status = &task.status;
    (status.state, task.desired, status.health, status.exit_code, status.error.clone())
}

/// Returns whether an exited container was merely restarted: the restart has been reported, and the result of this
/// attempt is not known yet.
fn is_another_try(before: &ReportedTaskState, now: &ReportedTaskState) -> bool {
    let ((state_before, _, _, exit_code, _), (state, _, health, None, _)) = (before, now) else { return false };
    let running = *state_before == TaskState::Running && *state == TaskState::Running;
    running && exit_code.is_some() && *health != HealthState::Healthy
}

/// Converts a task to an event for the client.
pub(crate) fn task_event(task: &Task) -> ProjectEvent {
    labelled_event(task, label(task), trouble(task))
}

/// Returns the event for a step that the task has passed, to which its current problem does not apply.
fn step_event(task: &Task, step: &str) -> ProjectEvent {
    labelled_event(task, step, None)
}

fn labelled_event(task: &Task, label: &str, error: Option<String>) -> ProjectEvent {
    let service = task.project.as_ref().and_then(|project| {
        let rest = task.service_name.strip_prefix(project.as_str())?;
        rest.strip_prefix('_')
    });
    ProjectEvent::Task {
        service: service.unwrap_or(&task.service_name).to_owned(),
        name: task.name.clone(),
        task: task.id.to_string(),
        state: task.status.state,
        health: task.status.health,
        message: task.status.message.to_string(),
        error,
        exit_code: task.status.exit_code,
        desired: task.desired,
        container_id: task.status.container_id.clone(),
        label: label.to_owned(),
    }
}

/// Describes a task's problem for users.
fn trouble(task: &Task) -> Option<String> {
    let status = &task.status;
    match status.exit_code {
        Some(code) if status.is_restarting() && task.desired == TaskState::Running && status.error.is_none() => {
            Some(match status.interrupted {
                true => "its machine went down".to_owned(),
                false => format!("exited ({code}), restart {}", status.restart_count),
            })
        }
        // A task that is being stopped no longer reports why it failed earlier.
        _ => status.error.clone().filter(|_| task.desired <= TaskState::Running || is_stuck(task)),
    }
}

/// Returns the addresses at which running services can be reached.
pub(crate) fn ready(tables: &Tables, services: &[ServiceId]) -> Vec<ServiceReady> {
    let one = |id: &ServiceId| {
        let service = tables.services().get(id)?;
        let running: Vec<_> = tables.tasks_of(id).filter(|task| task.status.state == TaskState::Running).collect();
        // In a cluster, a port published on one node is shown with that node's address; ports of the routing mesh are
        // open on every node.
        let published = |task: &&Arc<Task>| {
            let address = task.node.as_ref().and_then(|node| tables.get::<Node>(node)?.data_path());
            let told = task.status.ports.clone().into_iter();
            told.map(move |port| match address {
                Some(address) if port.host_ip.is_unspecified() => PublishedPort { host_ip: address, ..port },
                _ => port,
            })
        };
        let mesh = service.mesh.iter().flat_map(|mesh| &mesh.ports).map(|port| PublishedPort {
            host_ip: IpAddr::V4(Ipv4Addr::UNSPECIFIED),
            host_port: port.published,
            container_port: port.target,
            protocol: port.protocol,
        });
        let mut ports: Vec<_> = running.iter().flat_map(published).chain(mesh).collect();
        ports.sort();
        ports.dedup();
        let name = service.spec.compose.as_ref().map_or(&service.spec.name, |origin| &origin.service);
        Some(ServiceReady { name: name.clone(), tasks: running.len() as u32, ports })
    };
    services.iter().filter_map(one).collect()
}
