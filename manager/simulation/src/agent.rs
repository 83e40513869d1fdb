//! A simulated worker machine. The agent is the real one, with its driver, worker and session; the containers have no
//! processes, take time to change state and may exit by themselves. They survive a restart of the agent, but not a
//! power cut.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use hoist_agent::{Agent as Program, Dispatchers, ManagerConnection, NodeConfig};
use hoist_proto::{
    id::NodeId,
    protocol::Protocol,
    spec::{DeviceKind, NodeDescription, NodeDevice, NodeTls},
    wire::SessionMessage,
};
use tokio::{
    sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
    time::{Instant, sleep},
};
use tonic::Status;

use crate::{
    clock::SkewedClock,
    connection::{self, AgentCall},
    containers::{AgentIncarnation, SimulatedContainer, SimulatedContainers},
    network::HostIndex,
    world::SimulatedCluster,
};

/// How often containers may exit by themselves.
const CONTAINER_EXIT_INTERVAL: Duration = Duration::from_millis(40);

/// An agent's machine.
pub(crate) struct SimulatedAgent {
    pub(crate) host: HostIndex,
    pub(crate) number: usize,
    pub(crate) node: NodeId,
    pub(crate) protocol: Cell<Protocol>,
    pub(crate) clock: Arc<SkewedClock>,
    pub(crate) on: Cell<bool>,
    pub(crate) containers: Arc<SimulatedContainers>,
    session: Arc<SimulatedSession>,
    calls: RefCell<Option<UnboundedReceiver<AgentCall>>>,
}

/// The agent's connection to the managers: it tries them at random.
struct SimulatedSession {
    calls: UnboundedSender<AgentCall>,
    began: Mutex<SessionProgress>,
    managers: usize,
}

#[derive(Default)]
struct SessionProgress {
    /// When the agent's session was established.
    at: Option<Instant>,
    /// How many managers have been tried since the last session.
    tried: usize,
    connections: u64,
}

impl SimulatedAgent {
    pub(crate) fn new(host: HostIndex, number: usize, managers: usize, began: Instant, seed: u64) -> Self {
        let (sender, calls) = unbounded_channel();
        let session = SimulatedSession { calls: sender, began: Mutex::default(), managers };
        let node = NodeId::random();
        Self {
            host,
            number,
            node,
            protocol: Cell::new(protocol(number)),
            clock: Arc::new(SkewedClock::new(began)),
            on: Cell::new(true),
            containers: Arc::new(SimulatedContainers::new(description(number), seed)),
            session: Arc::new(session),
            calls: RefCell::new(Some(calls)),
        }
    }

    pub(crate) fn description(&self) -> NodeDescription {
        NodeDescription { protocol: self.protocol.get(), ..description(self.number) }
    }

    /// Returns the containers that are running on this machine.
    pub(crate) fn running(&self) -> Vec<SimulatedContainer> {
        self.containers.running()
    }

    /// Returns when the agent's session with a manager was established.
    pub(crate) fn connected_since(&self) -> Option<Instant> {
        self.session.began().at
    }

    /// Returns how many times the agent was started.
    pub(crate) fn start_count(&self) -> u64 {
        self.containers.incarnation()
    }

    /// Kills and restarts the agent; its containers keep running.
    pub(crate) fn restart_daemon(&self) {
        self.containers.end_incarnation();
    }

    /// Cuts the machine's power, which also kills its containers.
    pub(crate) fn power_off(&self) {
        self.on.set(false);
        self.restart_daemon();
        self.containers.interrupt_all();
    }

    pub(crate) fn power_on(&self) {
        self.on.set(true);
    }

    /// Runs until the simulation ends.
    pub(crate) async fn run(self: Rc<Self>, world: Rc<SimulatedCluster>) {
        if let Some(calls) = self.calls.take() {
            tokio::task::spawn_local(connection::forward_calls(world.clone(), self.clone(), calls));
        }
        let agent = self.clone();
        tokio::task::spawn_local(async move {
            loop {
                sleep(CONTAINER_EXIT_INTERVAL).await;
                if agent.on.get() {
                    agent.containers.step();
                }
            }
        });
        loop {
            if !self.on.get() {
                sleep(CONTAINER_EXIT_INTERVAL).await;
                continue;
            }
            let life = AgentIncarnation::new(&self.containers);
            let config = NodeConfig {
                node: self.node.clone(),
                clock: self.clock.clone(),
                protocol: self.protocol.get(),
                dispatchers: self.session.clone(),
            };
            let ended = async {
                while self.start_count() == life.number() {
                    sleep(CONTAINER_EXIT_INTERVAL).await;
                }
            };
            tokio::pin!(ended);
            let program = tokio::select! {
                biased;
                program = Program::start_on_machine(Arc::new(life.clone()), config) => Some(program),
                () = &mut ended => None,
            };
            if program.is_some() {
                ended.await;
            }
            // The agent is killed: none of its pending work completes.
            drop(program);
            self.session.began().at = None;
            sleep(world.chance.millis(50, 600)).await;
        }
    }
}

/// Workers may run an older version than the managers.
fn protocol(number: usize) -> Protocol {
    if number.is_multiple_of(2) { Protocol::NEWEST } else { Protocol::OLDEST }
}

fn description(number: usize) -> NodeDescription {
    let device = |index: u32| NodeDevice { name: index.to_string(), index, shares: 1, ..NodeDevice::default() };
    NodeDescription {
        hostname: format!("worker{number}"),
        os: "linux".into(),
        architecture: "amd64".into(),
        nano_cpus: 8_000_000_000,
        memory: 16 << 30,
        devices: vec![DeviceKind {
            name: "gpu".into(),
            capabilities: vec!["gpu".into()],
            devices: (0..2).map(device).collect(),
            ..DeviceKind::default()
        }],
        ..NodeDescription::default()
    }
}

impl SimulatedSession {
    fn began(&self) -> std::sync::MutexGuard<'_, SessionProgress> {
        self.began.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Dispatchers for SimulatedSession {
    fn next(&self) -> ManagerConnection {
        let mut began = self.began();
        began.connections += 1;
        connection::open(self.calls.clone(), began.connections)
    }

    fn ended(&self, _: &Status) -> bool {
        let mut began = self.began();
        began.at = None;
        began.tried += 1;
        // Every manager is tried once before there is a pause.
        !began.tried.is_multiple_of(self.managers)
    }

    fn heard(&self, _: SessionMessage) {
        let mut began = self.began();
        began.at.get_or_insert_with(Instant::now);
        began.tried = 0;
    }

    fn tls(&self) -> Option<NodeTls> {
        None
    }

    fn changed(&self) -> std::pin::Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(std::future::pending())
    }
}
