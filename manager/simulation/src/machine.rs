//! The machine of a manager: its disk, its clock, and the manager itself, which may be running or not.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use hoist_manager::{
    Leadership, Manager,
    control::{ControlApi, NoImages},
    dispatcher::Dispatcher,
};
use hoist_proto::{clock::SharedClock, id::NodeId, protocol::Protocol};
use hoist_raft::{
    LogBootstrap, ManualRaftDriver, Raft, RaftNodeConfig, RaftTransport, SimulatedDisk, SimulatedEnvironment,
    TICK_INTERVAL,
    messages::{Message, MessageType},
};
use hoist_store::Store;
use hoist_toolbox::chain;
use tokio::{
    sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
    task::JoinSet,
    time::Instant,
};

use crate::{clock::SkewedClock, network::HostIndex, randomness::SeededRng, world::SimulatedCluster};

/// The number of log entries between snapshots. It is low, so that there are many snapshots.
const SNAPSHOT_INTERVAL: u64 = 60;
/// How long a manager that is starting may wait for a disk that fails.
const START_PATIENCE: Duration = Duration::from_secs(10);

/// A manager's machine.
pub(crate) struct ManagerMachine {
    pub(crate) host: HostIndex,
    pub(crate) node: NodeId,
    pub(crate) clock: Arc<SkewedClock>,
    pub(crate) disk: RefCell<SimulatedDisk>,
    running: RefCell<Option<RunningManager>>,
    /// The raft ID of this machine's manager, which changes when the manager has lost its log.
    raft_id: Cell<u64>,
    /// Whether the machine's certificate has the manager role.
    pub(crate) manages: Cell<bool>,
    pub(crate) has_power: Cell<bool>,
    /// The protocol version that the machine's binary supports.
    pub(crate) program: Cell<Protocol>,
    /// Whether the manager is being started.
    pub(crate) starts: Cell<bool>,
    /// The number of times that the manager was started.
    life: Cell<u64>,
}

/// The parts of a running manager that others may use.
#[derive(Clone)]
pub(crate) struct ManagerHandles {
    pub(crate) life: u64,
    pub(crate) control: ControlApi,
    pub(crate) dispatcher: Dispatcher,
    pub(crate) leadership: Leadership,
    pub(crate) raft: Raft,
    pub(crate) store: Store,
}

struct RunningManager {
    reached: ManagerHandles,
    /// Dropping these drops the manager and its loops.
    _tasks: JoinSet<()>,
}

/// Passes on the messages that raft sends.
struct SimulatedTransport(UnboundedSender<Message>);

impl RaftTransport for SimulatedTransport {
    fn send(&mut self, messages: Vec<Message>) {
        for message in messages {
            // This fails if the manager has lost its power, and then nothing must be sent.
            let _ = self.0.send(message);
        }
    }
}

impl ManagerMachine {
    pub(crate) fn new(host: HostIndex, began: Instant) -> Self {
        Self {
            host,
            node: NodeId::random(),
            clock: Arc::new(SkewedClock::new(began)),
            disk: RefCell::default(),
            running: RefCell::default(),
            raft_id: Cell::new(host as u64 + 1),
            manages: Cell::new(true),
            has_power: Cell::new(true),
            program: Cell::new(Protocol::NEWEST),
            starts: Cell::default(),
            life: Cell::default(),
        }
    }

    /// Returns the raft ID of this machine's manager.
    pub(crate) fn raft_id(&self) -> u64 {
        self.raft_id.get()
    }

    /// Deletes the manager's log and changes its raft ID. A daemon does the same when it is no longer a manager,
    /// becomes one again, or finds no log.
    pub(crate) async fn discard_log(&self, world: &SimulatedCluster) {
        self.stop().await;
        *self.disk.borrow_mut() = SimulatedDisk::default();
        self.raft_id.set(world.next_raft_id());
    }

    async fn stop(&self) {
        while self.starts.get() {
            tokio::time::sleep(TICK_INTERVAL).await;
        }
        let running = self.running.borrow_mut().take();
        drop(running);
    }

    /// Returns this machine's manager, if it is running.
    pub(crate) fn running_manager(&self) -> Option<ManagerHandles> {
        self.running.borrow().as_ref().map(|running| running.reached.clone())
    }

    /// Returns this machine's manager, unless it has stopped or restarted since the run `life`.
    pub(crate) fn manager_if_not_restarted(&self, life: u64) -> Option<ManagerHandles> {
        self.running_manager().filter(|reached| reached.life == life)
    }

    pub(crate) fn is_on(&self) -> bool {
        self.running.borrow().is_some()
    }

    /// Starts the manager with the current contents of the machine's disk.
    ///
    /// # Errors
    /// Fails if the log cannot be opened although the disk is intact.
    pub(crate) async fn start(&self, world: &Rc<SimulatedCluster>) -> Result<(), String> {
        let first = self.raft_id() == 1;
        self.start_as(world, if first { LogBootstrap::Alone } else { LogBootstrap::Joining(self.raft_id()) }).await
    }

    /// Starts the manager, and initializes its log as specified by `begin`.
    pub(crate) async fn start_as(&self, world: &Rc<SimulatedCluster>, begin: LogBootstrap) -> Result<(), String> {
        // A power cut waits for the start, and only a power cut repairs the disk.
        let disk_has_failed = async {
            loop {
                tokio::time::sleep(START_PATIENCE).await;
                if self.disk.borrow().is_failing() {
                    break;
                }
            }
        };

        self.starts.set(true);
        let started = tokio::select! {
            biased;
            started = self.start_now(world, begin) => started,
            () = disk_has_failed => Err(format!("the disk of manager {} has failed during its start", self.host)),
        };
        self.starts.set(false);
        started
    }

    async fn start_now(&self, world: &Rc<SimulatedCluster>, begin: LogBootstrap) -> Result<(), String> {
        self.life.set(self.life.get() + 1);
        let clock: SharedClock = self.clock.clone();
        let store = Store::with_protocol(clock, self.program.get());
        let (sender, out) = unbounded_channel();
        let disk = self.disk.borrow().clone();
        let simulated = SimulatedEnvironment { disk, seed: world.seed, snapshot_interval: SNAPSHOT_INTERVAL };
        let config = RaftNodeConfig { begin, simulated: Some(simulated), ..RaftNodeConfig::default() };
        let (raft, hand) = Raft::start_manual(config, store.clone(), SimulatedTransport(sender))
            .map_err(|error| format!("manager {} failed to restart: {}", self.host, chain(&error)))?;
        let mut tasks = JoinSet::new();
        tasks.spawn_local(drive(hand, world.chance.clone()));
        tasks.spawn_local(carry(self.host, out, world.clone()));
        let hostname = format!("manager{}", self.host);
        let images = Arc::new(NoImages);
        let mut manager = Manager::start_on_raft(raft.clone(), store.clone(), self.node.clone(), hostname, images)
            .await
            .map_err(|error| format!("manager {} failed to start: {}", self.host, chain(&error)))?;
        let reached = ManagerHandles {
            life: self.life.get(),
            control: manager.control().clone(),
            dispatcher: manager.dispatcher().clone(),
            leadership: manager.leadership().clone(),
            raft,
            store,
        };
        let (failed, host) = (world.clone(), self.host);
        tasks.spawn_local(async move {
            let error = manager.failed().await;
            failed.fail(format!("manager {host} failed: {}", chain(&error)));
        });
        *self.running.borrow_mut() = Some(RunningManager { reached, _tasks: tasks });
        Ok(())
    }

    /// Turns the power off. Each write that was not synced is either kept or lost, at random.
    pub(crate) async fn power_off(&self, chance: &SeededRng) {
        self.has_power.set(false);
        self.stop().await;
        let cut = self.disk.borrow().after_power_cut(&mut chance.bits());
        *self.disk.borrow_mut() = cut;
    }
}

/// Takes the place of raft's thread: advances the time and handles requests, which the disk delays a little.
async fn drive(mut hand: ManualRaftDriver, chance: SeededRng) {
    let mut next = Instant::now() + TICK_INTERVAL;
    loop {
        let tick = tokio::select! {
            biased;
            () = hand.wait_for_request() => false,
            () = tokio::time::sleep_until(next) => true,
        };
        if tick {
            next = Instant::now() + TICK_INTERVAL;
        }
        if !hand.run_once(tick) {
            return;
        }
        tokio::time::sleep(chance.between(Duration::from_micros(50), Duration::from_millis(2))).await;
    }
}

/// Delivers messages to the other managers. Each travels separately, so they can overtake each other.
async fn carry(from: HostIndex, mut out: UnboundedReceiver<Message>, world: Rc<SimulatedCluster>) {
    while let Some(message) = out.recv().await {
        let copies = world.network.copies();
        let (Some(to), true) = (world.host_of(message.to), copies > 0) else {
            told_lost(&world, from, &message);
            continue;
        };
        for _ in 0..copies {
            let (world, message) = (world.clone(), message.clone());
            tokio::task::spawn_local(async move {
                let arrived = world.network.travel(from, to).await;
                // The address may belong to another manager by now.
                let is_meant = world.host_of(message.to) == Some(to);
                match world.machines[to].running_manager() {
                    Some(reached) if arrived && is_meant => {
                        if message.get_msg_type() == MessageType::MsgSnapshot
                            && let Some(sender) = world.machines[from].running_manager()
                        {
                            sender.raft.snapshot_sent(message.to, true);
                        }
                        reached.raft.step(message);
                    }
                    _ => told_lost(&world, from, &message),
                }
            });
        }
    }
}

/// Reports a lost message to its sender, as a real transport would.
fn told_lost(world: &SimulatedCluster, from: HostIndex, message: &Message) {
    if let Some(sender) = world.machines[from].running_manager() {
        if message.get_msg_type() == MessageType::MsgSnapshot {
            sender.raft.snapshot_sent(message.to, false);
        }
        sender.raft.unreachable(message.to);
    }
}
