//! The whole simulated cluster, and one run of it.

use std::{
    cell::{Cell, RefCell},
    hash::{DefaultHasher, Hash, Hasher},
    rc::Rc,
    time::Duration,
};

use hoist_proto::{
    id::NodeId,
    protocol::Protocol,
    spec::{
        Availability, Cluster, IpamPool, IpamSpec, NetworkSpec, Node, NodeDescription, NodeSpec, NodeState, NodeStatus,
        OVERLAY_DRIVER, Pki, RaftMember, RecordMeta, Role,
    },
};
use hoist_store::StoreError;
use tokio::time::{Instant, sleep, timeout};

use crate::{
    SimulationSetup,
    agent::SimulatedAgent,
    backup_model::SimulatedBackups,
    backups, check,
    client::{self, ExpectedState},
    data, faults, linear,
    machine::ManagerMachine,
    membership, moves,
    network::{HostIndex, SimulatedNetwork},
    randomness::SeededRng,
};

/// How many clients use registers.
const REGISTER_CLIENTS: usize = 4;
/// How often the checks run.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// How long the cluster may take to converge once all faults are repaired.
pub(crate) const CONVERGENCE_TIMEOUT: Duration = Duration::from_mins(2);
/// A run that needs longer to set up, repair and check its cluster is stuck.
const MAX_TIME_WITHOUT_FAULTS: Duration = Duration::from_mins(30);
/// The time within which the clients' last requests finish.
const CLIENT_DRAIN_TIME: Duration = Duration::from_secs(15);
/// The time between an agent's heartbeats.
const HEARTBEAT_PERIOD: Duration = Duration::from_secs(2);

pub(crate) struct SimulatedCluster {
    pub(crate) seed: u64,
    pub(crate) chance: SeededRng,
    pub(crate) network: SimulatedNetwork,
    pub(crate) machines: Vec<ManagerMachine>,
    pub(crate) agents: Vec<Rc<SimulatedAgent>>,
    pub(crate) known: RefCell<ExpectedState>,
    clients: usize,
    pub(crate) moves_volume: bool,
    backs_up: bool,
    pub(crate) backups: RefCell<SimulatedBackups>,
    raft_ids: Cell<u64>,
    /// Whether a manager has lost its log. No other manager may be lost before all of them are complete again.
    pub(crate) lacks_a_log: Cell<bool>,
    /// When a manager was last asked to become a worker.
    pub(crate) demoted: Cell<Instant>,
    began: Instant,
    goes_on: Cell<bool>,
    failure: RefCell<Option<String>>,
    trace: RefCell<DefaultHasher>,
    pub(crate) counts: RefCell<SimulationCounts>,
}

/// Counts of the events in a run.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct SimulationCounts {
    /// Operations on registers that were answered.
    pub operations: usize,
    pub services: usize,
    pub jobs: usize,
    pub faults: usize,
    /// Commits whose notifications to the control loops were dropped.
    pub lost_notes: usize,
    /// How often a manager became a worker, or a worker a manager.
    pub roles: usize,
    /// How often a cluster was recovered from a single manager.
    pub forced: usize,
    /// Moves of the database's volume that were completed.
    pub moves: usize,
    /// How often a node replaced files by those of a backup.
    pub restores: usize,
    pub drilled_backups: usize,
    pub removed_backups: usize,
    /// Writes to the log.
    pub writes: u64,
}

impl SimulationCounts {
    /// Adds the counts of another run.
    pub fn add(&mut self, other: Self) {
        self.operations += other.operations;
        self.services += other.services;
        self.jobs += other.jobs;
        self.faults += other.faults;
        self.lost_notes += other.lost_notes;
        self.roles += other.roles;
        self.forced += other.forced;
        self.moves += other.moves;
        self.restores += other.restores;
        self.drilled_backups += other.drilled_backups;
        self.removed_backups += other.removed_backups;
        self.writes += other.writes;
    }
}

impl SimulatedCluster {
    pub(crate) fn new(setup: &SimulationSetup, seed: u64) -> Rc<Self> {
        hoist_proto::id::set_thread_seed(Some(seed));
        let (chance, began) = (SeededRng::new(seed), Instant::now());
        let machines: Vec<_> = (0..setup.managers).map(|host| ManagerMachine::new(host, began)).collect();
        let needs_newest = setup.moves_volume || setup.backs_up;
        // Some clusters begin with an older version, and are upgraded machine by machine.
        if chance.with_permille(500) && !needs_newest {
            let are_older = machines.iter().filter(|machine| machine.host == 0 || chance.with_permille(700));
            are_older.for_each(|machine| machine.program.set(Protocol::OLDEST));
        }
        let agents: Vec<_> = (0..setup.agents)
            .map(|number| Rc::new(SimulatedAgent::new(setup.managers + number, number, setup.managers, began, seed)))
            .collect();
        if needs_newest {
            agents.iter().for_each(|agent| agent.protocol.set(Protocol::NEWEST));
        }
        Rc::new(Self {
            seed,
            network: SimulatedNetwork::new(chance.clone()),
            chance,
            machines,
            agents,
            known: RefCell::default(),
            clients: REGISTER_CLIENTS + 3,
            moves_volume: setup.moves_volume,
            backs_up: setup.backs_up,
            backups: RefCell::default(),
            raft_ids: Cell::new(setup.managers as u64),
            lacks_a_log: Cell::default(),
            demoted: Cell::new(began),
            began,
            goes_on: Cell::new(true),
            failure: RefCell::default(),
            trace: RefCell::default(),
            counts: RefCell::default(),
        })
    }

    /// Returns the number of machines, including those of clients.
    pub(crate) fn hosts(&self) -> HostIndex {
        self.machines.len() + self.agents.len() + self.clients
    }

    /// Returns a raft id that was never used before.
    pub(crate) fn next_raft_id(&self) -> u64 {
        self.raft_ids.set(self.raft_ids.get() + 1);
        self.raft_ids.get()
    }

    /// Returns the machine of the manager with this raft id.
    pub(crate) fn host_of(&self, raft_id: u64) -> Option<HostIndex> {
        self.machines.iter().find(|machine| machine.raft_id() == raft_id).map(|machine| machine.host)
    }

    /// Whether clients still send requests and faults still occur.
    pub(crate) fn is_active(&self) -> bool {
        self.goes_on.get() && self.has_no_failure()
    }

    /// Whether every check has succeeded so far.
    pub(crate) fn has_no_failure(&self) -> bool {
        self.failure.borrow().is_none()
    }

    pub(crate) fn micros(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    /// Records a failure; only the first one is reported.
    pub(crate) fn fail(&self, what: String) {
        tracing::error!(at = self.micros(), "{what}");
        self.failure.borrow_mut().get_or_insert(what);
    }

    /// Adds an event to the run's fingerprint and to its log.
    pub(crate) fn record_event(&self, what: impl FnOnce() -> String) {
        let (at, what) = (self.micros(), what());
        tracing::info!(at, "{what}");
        (at, what).hash(&mut *self.trace.borrow_mut());
    }

    /// Restores a machine's power, and starts its manager if it is one.
    pub(crate) async fn start(self: &Rc<Self>, machine: &ManagerMachine) {
        machine.has_power.set(true);
        loop {
            while machine.starts.get() {
                sleep(CHECK_INTERVAL).await;
            }
            if machine.is_on() || !machine.has_power.get() || !machine.manages.get() {
                return;
            }
            match machine.start(self).await {
                Ok(()) => return self.record_event(|| format!("manager {} is back", machine.host)),
                // The manager is restarted repeatedly, as a daemon would be.
                Err(_) if machine.disk.borrow().is_failing() => sleep(CHECK_INTERVAL * 5).await,
                Err(error) => return self.fail(error),
            }
        }
    }

    /// Sets up the cluster, injects faults for the configured duration, and checks the result.
    pub(crate) async fn run(self: &Rc<Self>, setup: &SimulationSetup) -> Result<(u64, SimulationCounts), String> {
        let limit = setup.faults.saturating_mul(2).saturating_add(MAX_TIME_WITHOUT_FAULTS);
        let outcome = timeout(limit, self.run_through(setup)).await;
        let outcome = outcome.unwrap_or_else(|_| Err(format!("the run has not ended after {} s", limit.as_secs())));
        hoist_proto::id::set_thread_seed(None);
        match self.failure.take() {
            Some(failure) => Err(failure),
            None => outcome.map(|()| (self.trace.borrow().finish(), *self.counts.borrow())),
        }
    }

    async fn run_through(self: &Rc<Self>, setup: &SimulationSetup) -> Result<(), String> {
        self.bootstrap().await?;
        let first = self.machines[0].running_manager().ok_or("the first manager is not running")?;
        data::create(&first.control, setup.backs_up).await.map_err(|error| error.to_string())?;
        drop(first);
        if setup.disks_lie {
            self.machines.iter().for_each(|machine| machine.disk.borrow().ignore_syncs());
        }
        for agent in &self.agents {
            tokio::task::spawn_local(agent.clone().run(self.clone()));
        }
        for machine in 0..self.machines.len() {
            tokio::task::spawn_local(membership::follow(self.clone(), machine));
            if setup.moves_volume {
                tokio::task::spawn_local(moves::run_mover(self.clone(), machine));
            }
            if setup.backs_up {
                tokio::task::spawn_local(backups::run_jobs(self.clone(), machine));
            }
        }
        let mut watch = check::InvariantChecker::default();
        if setup.notes_get_lost {
            tokio::task::spawn_local(faults::drop_notifications(self.clone()));
        }
        self.live(setup.faults, &mut watch).await;
        if self.machines.len() > 2 && self.chance.with_permille(setup.majority_loss_permille) {
            membership::lose_majority(self).await;
            self.live(setup.faults / 3, &mut watch).await;
        }
        let known = self.known.borrow();
        if let Err(error) = linear::check(&known.history) {
            self.fail(error.to_string());
        }
        let mut counts = self.counts.borrow_mut();
        counts.operations = known.history.len();
        counts.services = known.services.len();
        counts.jobs = known.jobs.len();
        counts.restores = self.backups.borrow().installed.len();
        counts.drilled_backups = self.backups.borrow().proven.len();
        counts.removed_backups = self.backups.borrow().removals;
        counts.writes = self
            .machines
            .iter()
            .filter_map(ManagerMachine::running_manager)
            .map(|r| r.store.index())
            .max()
            .unwrap_or(0);
        Ok(())
    }

    /// Injects faults for a while, then repairs them and waits until the cluster has converged.
    async fn live(self: &Rc<Self>, faults: Duration, watch: &mut check::InvariantChecker) {
        self.goes_on.set(true);
        let first = self.machines.len() + self.agents.len();
        for client in 0..REGISTER_CLIENTS {
            tokio::task::spawn_local(client::run_register_client(self.clone(), client, first + client));
        }
        tokio::task::spawn_local(client::run_service_client(self.clone(), first + REGISTER_CLIENTS));
        tokio::task::spawn_local(client::run_job_client(self.clone(), first + REGISTER_CLIENTS + 1));
        tokio::task::spawn_local(membership::run_role_client(self.clone(), first + REGISTER_CLIENTS + 2));
        if self.moves_volume {
            tokio::task::spawn_local(moves::run_move_client(self.clone(), first + REGISTER_CLIENTS));
        }
        if self.backs_up {
            tokio::task::spawn_local(backups::run_client(self.clone(), first + REGISTER_CLIENTS));
        }
        tokio::task::spawn_local(faults::run(self.clone()));
        if self.seed.is_multiple_of(3) {
            tokio::task::spawn_local(faults::cut_off_newcomers(self.clone()));
        }
        let until = Instant::now() + faults;
        while Instant::now() < until && self.has_no_failure() {
            sleep(CHECK_INTERVAL).await;
            watch.check_invariants(self);
        }
        self.goes_on.set(false);
        sleep(CLIENT_DRAIN_TIME).await;
        faults::end(self).await;
        client::activate_all_nodes(self).await;
        membership::promote_all(self).await;
        let until = Instant::now() + CONVERGENCE_TIMEOUT;
        while self.has_no_failure() {
            sleep(CHECK_INTERVAL).await;
            watch.check_invariants(self);
            match check::check_converged(self) {
                Ok(()) => {
                    check::check_voters(self).await;
                    check::check_reachability(self).await;
                    return;
                }
                Err(wrong) if Instant::now() >= until => {
                    self.fail(format!("{} s after all faults were repaired: {wrong}", CONVERGENCE_TIMEOUT.as_secs()));
                }
                Err(wrong) => tracing::debug!(at = self.micros(), "not converged: {wrong}"),
            }
        }
    }

    /// Sets up the cluster: first a single manager, then the others and the agents' nodes.
    pub(crate) async fn bootstrap(self: &Rc<Self>) -> Result<(), String> {
        self.machines[0].start(self).await?;
        let first = self.machines[0].running_manager().ok_or("the first manager is not running")?;
        first.raft.prepare_for_joiners().await.map_err(|error| error.to_string())?;
        let manager = |machine: &ManagerMachine| {
            let described = NodeDescription { protocol: machine.program.get(), ..NodeDescription::default() };
            let mut node = node(&machine.node, Role::Manager, described);
            node.description.hostname = format!("manager{}", machine.host);
            node.spec.availability = Availability::Drain;
            node.raft = Some(RaftMember { id: machine.raft_id(), reachable: true });
            node
        };
        let managers: Vec<Node> = self.machines.iter().map(manager).collect();
        let workers: Vec<Node> =
            self.agents.iter().map(|agent| node(&agent.node, Role::Worker, agent.description())).collect();
        first
            .store
            .update(|tx| {
                let id = tx.cluster().map(|cluster| cluster.id.clone());
                if let Some(id) = id {
                    tx.modify::<Cluster>(&id, |cluster| {
                        cluster.spec.heartbeat = HEARTBEAT_PERIOD;
                        // The cluster is marked as multi-node, so that networks span the nodes; no certificates are
                        // requested in a simulation.
                        cluster.pki = Some(Pki {
                            root: String::new(),
                            key: String::new(),
                            worker_secret: String::new(),
                            manager_secret: String::new(),
                            rotation: None,
                            unlock_key: None,
                        });
                    })?;
                }
                for node in managers {
                    if tx.nodes().get(&node.id).is_some() {
                        tx.modify::<Node>(&node.id, |there| {
                            (there.spec, there.raft) = (node.spec.clone(), node.raft.clone());
                            there.description.protocol = node.description.protocol;
                        })?;
                    } else {
                        tx.put(node)?;
                    }
                }
                for node in workers {
                    tx.put(node)?;
                }
                Ok::<_, StoreError>(())
            })
            .await
            .map_err(|error| format!("cannot write the cluster's initial records: {error}"))?;
        for machine in &self.machines[1..] {
            machine.start(self).await?;
        }
        let all = async {
            while first.raft.members().await.iter().filter(|member| member.voter).count() < self.machines.len() {
                sleep(CHECK_INTERVAL).await;
            }
        };
        timeout(CONVERGENCE_TIMEOUT, all).await.map_err(|_| "the managers did not form a cluster".to_owned())?;
        let pool = IpamPool { subnet: Some("10.9.0.0/26".into()), ..IpamPool::default() };
        let network = NetworkSpec {
            name: client::SERVICE_NETWORK_NAME.into(),
            driver: OVERLAY_DRIVER.into(),
            ipam: IpamSpec { pools: vec![pool], ..IpamSpec::default() },
            ..NetworkSpec::default()
        };
        first.control.create_network(network).await.map_err(|error| error.to_string())?;
        Ok(())
    }
}

fn node(id: &NodeId, role: Role, description: NodeDescription) -> Node {
    Node {
        id: id.clone(),
        meta: RecordMeta::default(),
        spec: NodeSpec { role, ..NodeSpec::default() },
        description,
        status: NodeStatus { state: NodeState::Unknown, ..NodeStatus::default() },
        manager: role == Role::Manager,
        address: "192.0.2.1:2377".into(),
        data_address: String::new(),
        raft: None,
        mesh_address: None,
        mesh_address6: None,
    }
}
