//! Containers without processes, which the real agent manages on a simulated machine.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use hoist_agent::{
    Machine,
    task::{self, ContainerStartError, ObservedContainer, PrepareError, PrepareRequest, TaskContainer},
};
use hoist_proto::spec::{Claim, NodeDescription, OtherWriter, Task, TaskCheckpoint, TaskState, TaskStatus};
use hoist_proto::wire::Inventory;
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

use crate::claims::{self, SimulatedLedger};
use crate::data;
use crate::data::DATABASE_VOLUME;
use crate::volume::SimulatedVolume;

/// The probability, in thousandths per step, that a service's container exits by itself.
const SPONTANEOUS_EXIT_PERMILLE: u32 = 1;

/// The label of a container that exits successfully after this many milliseconds.
pub(crate) const EXIT_AFTER_LABEL: &str = "simulation.ends-after";

/// The exit code of a process that was killed.
const KILLED_EXIT_CODE: i32 = 137;

/// A machine's containers, and what its agent has saved on its disk.
pub(crate) struct SimulatedContainers {
    description: NodeDescription,
    inside: Mutex<SimulatedMachineState>,
    claims_changed: Notify,
}

struct SimulatedMachineState {
    chance: fastrand::Rng,
    made: BTreeMap<String, SimulatedContainer>,
    saved: Option<Vec<u8>>,
    volume: SimulatedVolume,
    /// The names of the other volumes on this machine's disk.
    other_volumes: BTreeSet<String>,
    ledger: SimulatedLedger,
    /// The tasks whose containers have completed here.
    completed: Vec<Task>,
    /// The tasks whose running containers were stopped here.
    stopped: Vec<Task>,
    /// Whether a task is being prepared that has no claim here yet.
    has_newcomer: bool,
    /// The number of times that the agent was started.
    life: u64,
}

#[derive(Debug, Clone)]
pub(crate) struct SimulatedContainer {
    /// The task that the container was created for.
    pub(crate) task: Task,
    state: SimulatedContainerState,
    news: Arc<Notify>,
}

#[derive(Debug, Clone, Copy)]
enum SimulatedContainerState {
    Created,
    Runs(Instant),
    Ended(i32),
    /// The container's machine lost power.
    Interrupted,
}

impl SimulatedContainer {
    fn end(&mut self, code: i32) {
        self.state = SimulatedContainerState::Ended(code);
        self.news.notify_one();
    }
}

impl SimulatedContainers {
    pub(crate) fn new(description: NodeDescription, seed: u64) -> Self {
        let chance = fastrand::Rng::with_seed(seed);
        Self {
            description,
            claims_changed: Notify::new(),
            inside: Mutex::new(SimulatedMachineState {
                chance,
                made: BTreeMap::new(),
                saved: None,
                volume: SimulatedVolume::default(),
                other_volumes: BTreeSet::new(),
                ledger: SimulatedLedger::new(),
                completed: Vec::new(),
                stopped: Vec::new(),
                has_newcomer: false,
                life: 0,
            }),
        }
    }

    fn inside(&self) -> MutexGuard<'_, SimulatedMachineState> {
        self.inside.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn running(&self) -> Vec<SimulatedContainer> {
        self.inside()
            .made
            .values()
            .filter(|made| matches!(made.state, SimulatedContainerState::Runs(_)))
            .cloned()
            .collect()
    }

    /// Runs a function with the database's volume, and with whether a container has it mounted.
    pub(crate) fn with_volume<R>(&self, work: impl FnOnce(&mut SimulatedVolume, bool) -> R) -> R {
        let mut inside = self.inside();
        let is_mounted = inside
            .made
            .values()
            .any(|made| matches!(made.state, SimulatedContainerState::Runs(_)) && data::mounts_volume(&made.task));
        let result = work(&mut inside.volume, is_mounted);

        // A volume that has moved away takes its claim along.
        let claims = inside.ledger.len();
        if inside.volume.named.is_none() {
            inside.ledger.retain(|_, claim| claim.data.iter().all(|data| data.source != DATABASE_VOLUME));
        }
        if inside.ledger.len() != claims {
            self.claims_changed.notify_one();
        }
        result
    }

    /// Returns the claims of the services that have run here.
    pub(crate) fn claims(&self) -> Vec<Claim> {
        self.inside().ledger.values().cloned().collect()
    }

    /// Returns the tasks that have completed since the last call.
    pub(crate) fn take_completed(&self) -> Vec<Task> {
        std::mem::take(&mut self.inside().completed)
    }

    /// Returns the tasks that were stopped since the last call.
    pub(crate) fn take_stopped(&self) -> Vec<Task> {
        std::mem::take(&mut self.inside().stopped)
    }

    /// Returns whether a task has arrived since the last call whose slot will write here for the first time.
    pub(crate) fn take_newcomer(&self) -> bool {
        std::mem::take(&mut self.inside().has_newcomer)
    }

    fn note_arrival(&self, task: &Task) {
        let mut inside = self.inside();
        inside.has_newcomer |= claims::claim_of(task).is_some_and(|claim| !inside.ledger.contains_key(&claim.owner));
    }

    pub(crate) fn incarnation(&self) -> u64 {
        self.inside().life
    }

    pub(crate) fn end_incarnation(&self) {
        let mut inside = self.inside();
        inside.life += 1;
        inside.volume.restart_daemon();
    }

    /// Kills all containers, as a power failure does.
    pub(crate) fn interrupt_all(&self) {
        for made in
            self.inside().made.values_mut().filter(|made| matches!(made.state, SimulatedContainerState::Runs(_)))
        {
            made.state = SimulatedContainerState::Interrupted;
        }
    }
    /// Makes containers exit when their time is up, and some others at random.
    pub(crate) fn step(&self) {
        let mut inside = self.inside();
        let SimulatedMachineState { made, chance, completed, volume, .. } = &mut *inside;
        for made in made.values_mut() {
            let SimulatedContainerState::Runs(since) = made.state else { continue };
            if data::mounts_volume(&made.task) {
                volume.write();
            }
            match made.task.spec.container.labels.get(EXIT_AFTER_LABEL) {
                Some(millis) if since.elapsed() >= Duration::from_millis(millis.parse().unwrap_or_default()) => {
                    made.end(0);
                    completed.push(made.task.clone());
                }
                None if chance.u32(0..1000) < SPONTANEOUS_EXIT_PERMILLE => made.end(1),
                _ => {}
            }
        }
    }
}

/// The machine as one run of the agent sees it: once that agent is killed, its calls never return.
#[derive(Clone)]
pub(crate) struct AgentIncarnation {
    containers: Arc<SimulatedContainers>,
    number: u64,
}

impl AgentIncarnation {
    pub(crate) fn new(containers: &Arc<SimulatedContainers>) -> Self {
        Self { containers: containers.clone(), number: containers.incarnation() }
    }

    pub(crate) fn number(&self) -> u64 {
        self.number
    }

    /// Returns the machine's state after a delay, or never if the agent has been killed meanwhile.
    async fn after(&self, most_millis: u64) -> MutexGuard<'_, SimulatedMachineState> {
        let wait = self.containers.inside().chance.u64(1..=most_millis);
        sleep(Duration::from_millis(wait)).await;
        if self.containers.incarnation() != self.number {
            std::future::pending::<()>().await;
        }
        self.containers.inside()
    }
}

fn container(id: &str, made: &SimulatedContainer) -> TaskContainer {
    TaskContainer::new(id.to_owned(), made.news.clone())
}

#[hoist_toolbox::boxed]
impl task::Containers for AgentIncarnation {
    async fn find(&self, task: &Task, id: Option<&str>) -> Option<TaskContainer> {
        let inside = self.after(5).await;
        let by_id = id.and_then(|id| inside.made.get_key_value(id));
        let found = by_id.or_else(|| inside.made.iter().find(|(_, made)| made.task.name == task.name));
        found.map(|(id, made)| container(id, made))
    }

    async fn prepare(&self, order: PrepareRequest) -> Result<TaskContainer, PrepareError> {
        self.containers.note_arrival(&order.task);
        let mut inside = self.after(400).await;
        order.check()?;
        let task = order.task;
        if data::mounts_volume(&task) {
            inside.volume.named.get_or_insert(0);
        }
        inside.other_volumes.extend(claims::named_volumes(&task).filter(|name| name != DATABASE_VOLUME));

        let is_same = |made: &SimulatedContainer| made.task.name == task.name && made.task.spec_hash == task.spec_hash;
        if let Some((id, made)) = inside.made.iter().find(|(_, made)| is_same(made)) {
            return Ok(container(id, made));
        }
        inside.made.retain(|_, made| made.task.name != task.name);
        let id = format!("{:0>64}", hoist_toolbox::hex(task.id.as_str().as_bytes()));
        let made = SimulatedContainer { task, state: SimulatedContainerState::Created, news: Arc::default() };
        let container = container(&id, &made);
        inside.made.insert(id, made);
        Ok(container)
    }

    async fn start(&self, id: &str) -> Result<(), ContainerStartError> {
        let mut inside = self.after(200).await;
        let is_mountable = inside.volume.named.is_some() && inside.volume.sealed_by.is_none();
        match inside.made.get_mut(id) {
            Some(made) if data::mounts_volume(&made.task) && !is_mountable => Err(ContainerStartError::NotStarted {
                why: "the volume cannot be mounted".into(),
                exit_code: None,
                lacks_devices: false,
            }),
            Some(made) => {
                if !matches!(made.state, SimulatedContainerState::Runs(_)) {
                    made.state = SimulatedContainerState::Runs(Instant::now());
                }
                if let Some(claim) = claims::claim_of(&made.task) {
                    inside.ledger.insert(claim.owner.clone(), claim);
                    self.containers.claims_changed.notify_one();
                }
                Ok(())
            }
            None => Err(ContainerStartError::NotStarted {
                why: "no such container".into(),
                exit_code: None,
                lacks_devices: false,
            }),
        }
    }

    fn other_writers(&self, id: &str, is_starting: &dyn Fn(&str) -> bool) -> Vec<OtherWriter> {
        let inside = self.containers.inside();
        let Some(own) = inside.made.get(id).and_then(|made| claims::claim_of(&made.task)) else { return Vec::new() };

        let running = inside
            .made
            .iter()
            .filter(|(id, made)| is_starting(id) || matches!(made.state, SimulatedContainerState::Runs(_)));
        let as_writer = |(id, made): (&String, &SimulatedContainer)| {
            let claimant = claims::claim_of(&made.task)?;
            let shares_data = claimant.data.iter().any(|data| own.data.iter().any(|one| one.source == data.source));
            shares_data.then_some(OtherWriter { id: id.parse().ok()?, name: made.task.name.clone(), claimant })
        };
        running.filter(|(other, _)| *other != id).filter_map(as_writer).collect()
    }

    async fn intended_claim(&self, id: &str) -> Option<Claim> {
        claims::claim_of(&self.containers.inside().made.get(id)?.task)
    }

    async fn look(&self, id: &str, before: &TaskStatus) -> Option<ObservedContainer> {
        let state = self.after(2).await.made.get(id)?.state;
        let mut status = TaskStatus {
            container_id: Some(id.to_owned()),
            interrupted: matches!(state, SimulatedContainerState::Interrupted),
            ..before.clone()
        };
        let mut exit_code = None;
        match state {
            SimulatedContainerState::Created => {}
            SimulatedContainerState::Runs(_) => (status.state, status.exit_code) = (TaskState::Running, None),
            SimulatedContainerState::Ended(code) => {
                exit_code = Some(code);
                status.exit_code = exit_code;
                status.state = if code == 0 { TaskState::Complete } else { TaskState::Failed };
            }
            SimulatedContainerState::Interrupted => {
                (status.state, status.exit_code, exit_code) =
                    (TaskState::Failed, Some(KILLED_EXIT_CODE), Some(KILLED_EXIT_CODE))
            }
        }
        let is_up = matches!(state, SimulatedContainerState::Runs(_));
        Some(ObservedContainer { status, is_up, exit_code, started: None, finished: None, unhealthy: String::new() })
    }

    async fn signal(&self, _: &str, _: &str) -> Result<(), String> {
        Ok(())
    }

    async fn stop(&self, id: &str, _: &Task) -> Result<(), String> {
        let mut inside = self.after(500).await;
        let SimulatedMachineState { made, stopped, .. } = &mut *inside;
        if let Some(made) = made.get_mut(id)
            && matches!(made.state, SimulatedContainerState::Runs(_))
        {
            made.end(KILLED_EXIT_CODE);
            stopped.push(made.task.clone());
        }
        Ok(())
    }

    async fn remove(&self, id: &str, _: &Task) -> Result<(), String> {
        self.after(10).await.made.remove(id);
        Ok(())
    }

    async fn checkpoint(&self, _: &str, _: &TaskCheckpoint) -> Result<(), String> {
        Err("simulated containers have no processes".into())
    }

    async fn restore(&self, _: &str, _: &TaskCheckpoint, _: &str) -> Result<(), String> {
        Err("simulated containers have no processes".into())
    }
}

#[hoist_toolbox::boxed]
impl Machine for AgentIncarnation {
    async fn describe(&self) -> NodeDescription {
        self.containers.description.clone()
    }

    async fn inventory(&self) -> Option<Inventory> {
        let inside = self.after(5).await;
        let mut volumes = inside.other_volumes.clone();
        volumes.extend(inside.volume.named.map(|_| DATABASE_VOLUME.to_owned()));
        Some(Inventory { volumes: volumes.into_iter().collect(), ..Inventory::default() })
    }

    async fn wait_for_inventory(&self) {
        sleep(Duration::from_secs(5)).await;
    }

    fn claims(&self) -> Vec<Claim> {
        self.containers.claims()
    }

    async fn wait_for_claims(&self) {
        self.containers.claims_changed.notified().await;
    }

    async fn load(&self) -> io::Result<Option<Vec<u8>>> {
        Ok(self.after(5).await.saved.clone())
    }

    async fn save(&self, assignments: Vec<u8>) -> io::Result<()> {
        self.after(5).await.saved = Some(assignments);
        Ok(())
    }
}
