//! The node's assignments: receives them, and runs a loop for each task.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    ops::Bound,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use hoist_proto::{
    clock::SharedClock,
    id::{ConfigId, NetworkId, SecretId, ServiceId, TaskId, VolumeId},
    protocol::Protocol,
    spec::{ClusterNetwork, ClusterVolume, Config, KeptContainer, Secret, Task, TaskState, TaskStatus},
    wire::{
        AssignmentChange,
        assignment_change::{Action, Item},
    },
};
use hoist_toolbox::json;
use tokio::sync::{Notify, watch};
use tokio::{
    task::{JoinError, JoinHandle},
    time::Instant,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tracing::Instrument;

use crate::{
    Machine, NetworkChanges, NodeConfig,
    claims::ClaimReporter,
    held_names::HeldNames,
    progress::ProgressPublisher,
    records::{NodeRecords, NodeRecordsState},
    report::StatusReporter,
    saved::NextSave,
    task,
    withdrawal::WithdrawalClient,
};

/// How long tasks that a reboot has interrupted wait for a manager, which may have moved them to other nodes.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(5);

/// The node's worker. Clones share its state.
#[derive(Clone)]
pub(crate) struct Worker {
    pub(crate) inner: Arc<WorkerInner>,
}

pub(crate) struct WorkerInner {
    pub(crate) machine: Arc<dyn Machine>,
    pub(crate) clock: SharedClock,
    pub(crate) protocol: Protocol,
    pub(crate) records: NodeRecords,
    pub(crate) progress: ProgressPublisher,
    pub(crate) reports: StatusReporter,
    pub(crate) claims: ClaimReporter,
    pub(crate) starting: task::StartingContainers,
    pub(crate) withdrawals: WithdrawalClient,
    /// The partitions' health checks that have passed before a job since the agent started.
    pub(crate) passed_checks: tokio::sync::Mutex<BTreeSet<String>>,
    pub(crate) cancel: CancellationToken,
    /// If both are needed, this is locked before the records.
    tasks: Mutex<TaskLoops>,
    /// Signals that the saved assignments are older than the records.
    pub(crate) changed: Notify,
    pub(crate) next_save: NextSave,
    /// Whether a manager has sent this node's assignments since the agent started. Not a `watch` channel, which wakes
    /// its receivers in a random order: the simulation must be repeatable.
    confirmed: CancellationToken,
    started: Instant,
    pub(crate) loops: TaskTracker,
}

/// The loops of the assigned tasks.
#[derive(Default)]
pub(crate) struct TaskLoops {
    pub(crate) running: HashMap<TaskId, TaskLoopHandle>,
    /// The assigned tasks, sorted by their container's name; the latest is last.
    by_name: BTreeSet<TaskNameKey>,
    /// Under this lock, so that a new task also sees the names that the rest of its batch of assignments holds.
    held_names: HeldNames,
}

impl TaskLoops {
    pub(crate) fn forget_name(&mut self, task: &Task) {
        self.by_name.remove(&by_name(task));
    }
}

/// The service, the container's name, the time of creation in nanoseconds, and the task.
type TaskNameKey = (ServiceId, String, i128, TaskId);

fn by_name(task: &Task) -> TaskNameKey {
    (task.service.clone(), task.name.clone(), task.meta.created.as_nanosecond(), task.id.clone())
}

pub(crate) struct TaskLoopHandle {
    task: watch::Sender<Task>,
    /// The state from which the loop has set out, and in which it is until its first report.
    first_state: TaskState,
    /// Cancelled when the task is no longer assigned.
    pub(crate) forget: CancellationToken,
    /// Set before `forget` is cancelled if the container must stay.
    pub(crate) left_alone: Arc<AtomicBool>,
    ended: JoinHandle<()>,
}

impl TaskLoopHandle {
    /// The managers may know of an end that the last agent has not saved. The loop will then stop the container once more,
    /// so the task has not ended for those that wait for it.
    fn unreported_status(&self) -> TaskStatus {
        let mut status = self.task.borrow().status.clone();
        if status.state.is_final() {
            status.state = self.first_state;
        }
        status
    }
}

impl Worker {
    /// Creates the worker, and resumes the tasks that the last agent has saved.
    pub(crate) async fn load(
        machine: Arc<dyn Machine>,
        config: &NodeConfig,
        records: NodeRecords,
        progress: ProgressPublisher,
        cancel: CancellationToken,
    ) -> Self {
        let inner = WorkerInner {
            machine,
            clock: config.clock.clone(),
            protocol: config.protocol,
            records,
            progress,
            reports: StatusReporter::default(),
            claims: ClaimReporter::default(),
            starting: task::StartingContainers::default(),
            withdrawals: WithdrawalClient::default(),
            passed_checks: tokio::sync::Mutex::default(),
            cancel,
            tasks: Mutex::default(),
            changed: Notify::new(),
            next_save: NextSave::default(),
            confirmed: CancellationToken::new(),
            started: Instant::now(),
            loops: TaskTracker::new(),
        };
        let worker = Self { inner: Arc::new(inner) };
        let assigned = worker.read_file().await;
        let saved = worker.read_secrets().await;
        {
            let mut tasks = worker.tasks();
            // Hold the lock until everything is loaded: the tasks' loops need the records of their networks and
            // volumes.
            let mut known = worker.inner.records.lock_state();
            known.assigned = assigned;
            worker.stop_leaving(&mut known.assigned, &mut tasks.held_names);
            (known.secrets, known.configs) = (saved.secrets, saved.configs);
            for (id, task) in &known.assigned.tasks {
                let running = worker.spawn(task.clone());
                tasks.running.insert(id.clone(), running);
            }
            tasks.by_name = known.assigned.tasks.values().map(by_name).collect();
        }
        worker
    }

    pub(crate) fn reports(&self) -> &StatusReporter {
        &self.inner.reports
    }

    pub(crate) fn progress(&self) -> &ProgressPublisher {
        &self.inner.progress
    }

    /// Holds a container's name from now until `work` on that container has ended.
    pub(crate) fn hold_name(&self, names: &mut HeldNames, name: String, work: JoinHandle<()>) {
        names.hold(&name);

        let worker = self.clone();
        self.inner.loops.spawn(async move {
            // Work that has panicked has ended too.
            let _ = work.await;
            worker.tasks().held_names.release(&name);
        });
    }

    /// See [`HeldNames::release_of`].
    pub(crate) fn release_of_name(&self, name: &str) -> Option<CancellationToken> {
        self.tasks().held_names.release_of(name)
    }

    fn tasks(&self) -> MutexGuard<'_, TaskLoops> {
        self.inner.tasks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether the saved assignments may be acted on: a manager has updated them, or none has answered in time.
    pub(crate) fn is_confirmed(&self) -> bool {
        self.inner.confirmed.is_cancelled() || self.inner.started.elapsed() >= CONFIRMATION_TIMEOUT
    }

    /// Returns a token that is cancelled once a manager has sent the node's assignments, or has refused the node.
    pub(crate) fn confirmation(&self) -> CancellationToken {
        self.inner.confirmed.clone()
    }

    pub(crate) async fn wait_until_confirmed(&self) {
        let deadline = self.inner.started + CONFIRMATION_TIMEOUT;
        let _ = tokio::time::timeout_at(deadline, self.inner.confirmed.cancelled()).await;
    }

    /// Stops all tasks, because the cluster has refused this node and runs them elsewhere. Their containers are kept.
    pub(crate) async fn stop_all(&self) {
        let order = self.inner.records.lock_network_changes().await;
        let mut topology = NetworkChanges::default();
        {
            let tasks = self.tasks();
            let mut known = self.inner.records.lock_state();
            known.assigned.overlays.remove_unseen(&mut topology);
            known.secrets.clear();
            known.may_save_secrets = Some(false);
            for task in known.assigned.tasks.values_mut().filter(|task| task.desired <= TaskState::Running) {
                task.desired = TaskState::Shutdown;
                if let Some(running) = tasks.running.get(&task.id) {
                    running.task.send_modify(|task| task.desired = TaskState::Shutdown);
                }
            }
        }
        self.inner.machine.change_networks(topology).await;
        drop(order);
        self.inner.confirmed.cancel();
        self.note_change();
    }

    /// Signals that the saved statuses are outdated.
    pub(crate) fn note_change(&self) {
        self.inner.changed.notify_one();
    }

    /// Records which cluster the next assignments come from. A cluster that has lost its state counts as another one:
    /// it does not know the tasks that run here, but that is no reason to stop them.
    pub(crate) fn set_cluster(&self, cluster: &str) {
        if cluster.is_empty() {
            return;
        }
        let mut tasks = self.tasks();
        let mut known = self.inner.records.lock_state();
        let assigned = &mut known.assigned;
        let before = assigned.cluster.replace(cluster.to_owned());
        if let Some(before) = before.filter(|before| before != cluster) {
            let left = std::mem::take(&mut assigned.tasks);
            tasks.by_name.clear();
            tracing::warn!(
                before,
                now = cluster,
                tasks = left.len(),
                "the node has joined another cluster; the containers of the previous one are left as they are"
            );
            for id in left.keys() {
                if let Some(running) = tasks.running.remove(id) {
                    running.left_alone.store(true, Ordering::SeqCst);
                    running.forget.cancel();
                }
                self.inner.reports.forget(id);
            }
            assigned.kept.clear();
            assigned.networks.clear();
            assigned.volumes.clear();
            assigned.overlays.forget_all();
        }
        drop((known, tasks));
        self.note_change();
    }

    /// Applies changes; a complete set replaces all earlier assignments.
    ///
    /// They are applied to their end even if the caller's session ends: once the records lack something, no later set removes
    /// it from the machine. Nor do the caller's heartbeats wait while a thousand assignments are read.
    pub(crate) async fn assign(&self, changes: Vec<AssignmentChange>, complete: bool) -> Result<(), JoinError> {
        let worker = self.clone();
        let applying = self.inner.loops.spawn(async move {
            // The next agent brings the machine in line with the records that it loads.
            worker.inner.cancel.run_until_cancelled(worker.apply(changes, complete)).await;
        });
        applying.await
    }

    async fn apply(&self, changes: Vec<AssignmentChange>, complete: bool) {
        let mut gone = UnassignedResources::default();
        let order = self.inner.records.lock_network_changes().await;
        let mut topology = NetworkChanges::default();
        {
            let mut tasks = self.tasks();
            let mut known = self.inner.records.lock_state();
            let mut seen = SeenAssignmentIds::default();
            for change in changes {
                let remove = change.action() == Action::Remove;
                let Some(item) = change.item else { continue };
                let overlays = &mut known.assigned.overlays;
                let taken = match item {
                    Item::NetworkMember(json) => {
                        json::from_slice(&json).map(|member| overlays.apply_member(member, remove, &mut topology))
                    }
                    Item::VirtualService(json) => {
                        json::from_slice(&json).map(|service| overlays.apply_service(service, remove, &mut topology))
                    }
                    item => self.take(&mut tasks, &mut known, item, remove, &mut seen, &mut gone),
                };
                if let Err(error) = taken {
                    tracing::error!(%error, "ignoring an assignment that cannot be read");
                }
            }
            if complete {
                self.forget_unseen(&mut tasks, &mut known, &seen, &mut gone);
                known.assigned.overlays.remove_unseen(&mut topology);
            }
        }
        let machine = &self.inner.machine;
        machine.change_networks(topology).await;
        drop(order);
        if complete {
            machine.restore_secrets().await;
            machine.stop_forgotten_tasks().await;
            self.inner.confirmed.cancel();
        }
        // Runs alongside the removals below, because an old network of the same name may have to be removed first.
        let joining = machine.clone();
        self.inner.loops.spawn(async move { joining.join_mesh().await });
        self.note_change();
        if gone.networks.is_empty() && gone.volumes.is_empty() {
            return;
        }
        let machine = machine.clone();
        self.inner.loops.spawn(async move { machine.drop_resources(gone.networks, gone.volumes).await });
    }

    fn take(
        &self,
        tasks: &mut TaskLoops,
        known: &mut NodeRecordsState,
        item: Item,
        remove: bool,
        seen: &mut SeenAssignmentIds,
        gone: &mut UnassignedResources,
    ) -> Result<(), serde_json::Error> {
        match item {
            Item::Task(json) => {
                let task: Task = json::from_slice(&json)?;
                if remove {
                    self.forget(tasks, known, &task.id);
                } else {
                    seen.tasks.insert(task.id.clone());
                    self.take_task(tasks, known, task);
                }
            }
            Item::KeptContainer(json) => {
                let kept: KeptContainer = json::from_slice(&json)?;
                seen.tasks.insert(kept.task.clone());
                self.keep(tasks, &mut known.assigned, kept);
            }
            Item::Network(json) => {
                let network: ClusterNetwork = json::from_slice(&json)?;
                if remove {
                    gone.networks.extend(known.assigned.networks.remove(&network.id));
                } else {
                    seen.networks.insert(network.id.clone());
                    known.assigned.networks.insert(network.id.clone(), network);
                }
            }
            Item::Volume(json) => {
                let volume: ClusterVolume = json::from_slice(&json)?;
                if remove {
                    let removed = known.assigned.volumes.remove(&volume.id);
                    gone.volumes.extend(removed.filter(|volume| volume.project.is_some()));
                } else {
                    seen.volumes.insert(volume.id.clone());
                    known.assigned.volumes.insert(volume.id.clone(), volume);
                }
            }
            Item::Secret(json) => {
                let secret: Secret = json::from_slice(&json)?;
                if remove {
                    known.secrets.remove(&secret.id);
                } else {
                    seen.secrets.insert(secret.id.clone());
                    known.secrets.insert(secret.id.clone(), secret);
                }
            }
            Item::Config(json) => {
                let config: Config = json::from_slice(&json)?;
                if remove {
                    known.configs.remove(&config.id);
                } else {
                    seen.configs.insert(config.id.clone());
                    known.configs.insert(config.id.clone(), config);
                }
            }
            Item::NetworkMember(_) | Item::VirtualService(_) => {
                unreachable!("the caller handles network members and services")
            }
        }
        Ok(())
    }

    fn take_task(&self, tasks: &mut TaskLoops, records: &mut NodeRecordsState, task: Task) {
        match tasks.running.get(&task.id) {
            Some(running) => {
                running.task.send_if_modified(|known| {
                    let status = std::mem::take(&mut known.status);
                    let changed = known.desired != task.desired
                        || known.spec != task.spec
                        || known.name != task.name
                        || known.signal != task.signal
                        || known.job_orders != task.job_orders
                        || known.freeze != task.freeze
                        || known.is_on_trial != task.is_on_trial;
                    *known = task.clone();
                    // The agent's own status is newer, unless the last agent had no time to save it.
                    if status.state >= task.status.state {
                        known.status = status;
                    }
                    changed
                });
            }
            None => {
                let running = self.spawn(task.clone());
                tasks.running.insert(task.id.clone(), running);
            }
        }
        records.assigned.kept.remove(&task.id);

        let name = by_name(&task);
        let before = records.assigned.tasks.insert(task.id.clone(), task);
        if let Some(before) = before.map(|task| by_name(&task)).filter(|before| *before != name) {
            tasks.by_name.remove(&before);
        }
        tasks.by_name.insert(name);
    }

    fn forget(&self, tasks: &mut TaskLoops, known: &mut NodeRecordsState, id: &TaskId) {
        if let Some(task) = known.assigned.tasks.remove(id) {
            tasks.forget_name(&task);
            self.note_leaving(&mut known.assigned, task);
        }
        if let Some(running) = tasks.running.remove(id) {
            running.forget.cancel();
            let name = running.task.borrow().name.clone();
            self.hold_name(&mut tasks.held_names, name, running.ended);
        }
        self.inner.reports.forget(id);
    }

    fn forget_unseen(
        &self,
        tasks: &mut TaskLoops,
        known: &mut NodeRecordsState,
        seen: &SeenAssignmentIds,
        gone: &mut UnassignedResources,
    ) {
        let unseen = known.assigned.tasks.keys().filter(|id| !seen.tasks.contains(*id));
        for id in unseen.cloned().collect::<Vec<TaskId>>() {
            self.forget(tasks, known, &id);
        }
        self.remove_unseen_containers(&known.assigned, &seen.tasks);

        known.secrets.retain(|id, _| seen.secrets.contains(id));
        known.configs.retain(|id, _| seen.configs.contains(id));
        let assigned = &mut known.assigned;
        let unseen: Vec<_> = assigned.networks.keys().filter(|id| !seen.networks.contains(*id)).cloned().collect();
        gone.networks.extend(unseen.iter().filter_map(|id| assigned.networks.remove(id)));
        let unseen: Vec<_> = assigned.volumes.keys().filter(|id| !seen.volumes.contains(*id)).cloned().collect();
        let removed = unseen.iter().filter_map(|id| assigned.volumes.remove(id));
        gone.volumes.extend(removed.filter(|volume| volume.project.is_some()));
    }

    fn spawn(&self, task: Task) -> TaskLoopHandle {
        let forget = self.inner.cancel.child_token();
        let span = tracing::info_span!(parent: None, "task", name = task.name, id = %task.id);
        let first_state = task.status.state;
        let (sender, receiver) = watch::channel(task);
        let left_alone = Arc::new(AtomicBool::new(false));
        let driver = task::TaskDriver::new(self.clone(), receiver, left_alone.clone());
        let token = forget.clone();
        let ended = self.inner.loops.spawn(async move {
            // `forget` does not interrupt a step: a half-created container is worse than an extra one.
            driver.run(token).instrument(span).await;
        });
        TaskLoopHandle { task: sender, first_state, forget, left_alone, ended }
    }

    /// Waits for the task loops, which have been told to stop.
    pub(crate) async fn drain(&self) {
        self.inner.loops.close();
        self.inner.loops.wait().await;
    }

    /// Returns the desired state and the status of the other tasks whose container has the same name.
    pub(crate) fn namesakes(&self, task: &Task) -> Vec<(TaskState, TaskStatus)> {
        let tasks = self.tasks();
        let first = (task.service.clone(), task.name.clone(), i128::MIN, task.id.clone());
        let last = (task.service.clone(), task.name.clone(), i128::MAX, task.id.clone());
        let others = tasks.by_name.range(first..last).map(|(.., id)| id).filter(|id| **id != task.id);

        let describe = |id: &TaskId| {
            let other = tasks.running.get(id)?;
            let status = self.reports().get(id).unwrap_or_else(|| other.unreported_status());
            Some((other.task.borrow().desired, status))
        };
        others.filter_map(describe).collect()
    }

    /// Returns whether a later task has taken over this one's container, as tasks of a compose service with the same
    /// name do.
    pub(crate) fn is_superseded(&self, task: &Task) -> bool {
        let own = by_name(task);
        let tasks = self.tasks();
        let mut later = tasks.by_name.range((Bound::Excluded(&own), Bound::Unbounded));
        later.next().is_some_and(|(service, name, ..)| (service, name) == (&own.0, &own.1))
    }
}

/// The ids in a complete set of assignments.
#[derive(Default)]
struct SeenAssignmentIds {
    tasks: HashSet<TaskId>,
    networks: HashSet<NetworkId>,
    volumes: HashSet<VolumeId>,
    secrets: HashSet<SecretId>,
    configs: HashSet<ConfigId>,
}

/// Networks and volumes that are no longer assigned.
#[derive(Default)]
struct UnassignedResources {
    networks: Vec<ClusterNetwork>,
    volumes: Vec<ClusterVolume>,
}
