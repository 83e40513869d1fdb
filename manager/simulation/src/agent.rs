//! An agent's machine. The agent is the real one, with its driver, worker and session; its machine has containers
//! without processes, which take their time and may end by themselves. They survive the agent's program, but not the
//! machine's power.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use hoist_agent::{Agent as Program, Connection, Dispatchers, NodeConfig};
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
    clock::WrongClock,
    connection::{self, Call},
    containers::{Containers, Life, Made},
    network::Host,
    world::World,
};

/// How often containers may end by themselves.
const STEP: Duration = Duration::from_millis(40);

/// An agent's machine.
pub(crate) struct Agent {
    pub(crate) host: Host,
    pub(crate) number: usize,
    pub(crate) node: NodeId,
    pub(crate) clock: Arc<WrongClock>,
    pub(crate) on: Cell<bool>,
    pub(crate) containers: Arc<Containers>,
    session: Arc<Session>,
    calls: RefCell<Option<UnboundedReceiver<Call>>>,
}

/// The agent's way to the managers: it tries them at random.
struct Session {
    calls: UnboundedSender<Call>,
    began: Mutex<Began>,
    managers: usize,
}

#[derive(Default)]
struct Began {
    /// Since when the agent has had a session.
    at: Option<Instant>,
    /// How many managers have been tried since.
    tried: usize,
    connections: u64,
}

impl Agent {
    pub(crate) fn new(host: Host, number: usize, managers: usize, began: Instant, seed: u64) -> Self {
        let (sender, calls) = unbounded_channel();
        let session = Session { calls: sender, began: Mutex::default(), managers };
        let node = NodeId::random();
        Self {
            host,
            number,
            node,
            clock: Arc::new(WrongClock::new(began)),
            on: Cell::new(true),
            containers: Arc::new(Containers::new(description(number), seed)),
            session: Arc::new(session),
            calls: RefCell::new(Some(calls)),
        }
    }

    pub(crate) fn description(&self) -> NodeDescription {
        NodeDescription { protocol: protocol(self.number), ..description(self.number) }
    }

    /// Returns the containers that are running on it.
    pub(crate) fn running(&self) -> Vec<Made> {
        self.containers.running()
    }

    /// Returns since when it has had a session with a manager.
    pub(crate) fn heard_since(&self) -> Option<Instant> {
        self.session.began().at
    }

    /// Returns how often its program was started.
    pub(crate) fn life(&self) -> u64 {
        self.containers.life()
    }

    /// Kills the program, which starts again; its containers keep running.
    pub(crate) fn restart_program(&self) {
        self.containers.end_life();
    }

    /// Cuts the machine's power, which also ends its containers.
    pub(crate) fn power_off(&self) {
        self.on.set(false);
        self.restart_program();
        self.containers.end_all();
    }

    pub(crate) fn power_on(&self) {
        self.on.set(true);
    }

    /// Runs until the simulation ends.
    pub(crate) async fn run(self: Rc<Self>, world: Rc<World>) {
        if let Some(calls) = self.calls.take() {
            tokio::task::spawn_local(connection::carry(world.clone(), self.clone(), calls));
        }
        let agent = self.clone();
        tokio::task::spawn_local(async move {
            loop {
                sleep(STEP).await;
                if agent.on.get() {
                    agent.containers.step();
                }
            }
        });
        loop {
            if !self.on.get() {
                sleep(STEP).await;
                continue;
            }
            let life = Life::new(&self.containers);
            let config = NodeConfig {
                node: self.node.clone(),
                clock: self.clock.clone(),
                protocol: protocol(self.number),
                dispatchers: self.session.clone(),
            };
            let ended = async {
                while self.life() == life.number() {
                    sleep(STEP).await;
                }
            };
            tokio::pin!(ended);
            let program = tokio::select! {
                biased;
                program = Program::over(Arc::new(life.clone()), config) => Some(program),
                () = &mut ended => None,
            };
            if program.is_some() {
                ended.await;
            }
            // It is killed: nothing that it has begun is finished.
            drop(program);
            self.session.began().at = None;
            sleep(world.chance.millis(50, 600)).await;
        }
    }
}

/// Workers may run an older program than the managers.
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

impl Session {
    fn began(&self) -> std::sync::MutexGuard<'_, Began> {
        self.began.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Dispatchers for Session {
    fn next(&self) -> Connection {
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
