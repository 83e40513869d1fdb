//! The simulated clients: their requests, and the state that they can expect from the responses.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    time::Duration,
};

use hoist_manager::control::{ControlError, RegistryAuthFrom, ServiceChange};
use hoist_proto::{
    id::{ConfigId, JobId, NodeId},
    spec::{
        Availability, Config, ContainerSpec, JobRequest, JobResources, JobSpec, NetworkAttachment, NodeSpec,
        QueueCaller, RebalancePolicy, RecordMeta, ServiceLifecycle, ServiceMode, ServiceRestart, ServiceSpec,
    },
};
use hoist_store::{ProposeError, StoreError};
use tokio::time::{sleep, timeout};

use crate::{
    containers::EXIT_AFTER_LABEL,
    data,
    linear::{RegisterAction, RegisterOperation},
    machine::{ManagerHandles, ManagerMachine},
    membership::as_leader,
    network::HostIndex,
    world::SimulatedCluster,
};

pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const REGISTER_COUNT: usize = 3;
/// The network of all services.
pub(crate) const SERVICE_NETWORK_NAME: &str = "net";
/// The label that identifies containers with the same purpose.
pub(crate) const SIMULATION_KEY_LABEL: &str = "simulation.key";

/// The state that clients can expect, given the responses that they have received.
#[derive(Debug, Default)]
pub(crate) struct ExpectedState {
    pub(crate) history: Vec<RegisterOperation>,
    /// Whether a service of this name exists; `None` when a response did not arrive.
    pub(crate) services: BTreeMap<String, Option<bool>>,
    pub(crate) jobs: Vec<JobId>,
    /// The agents that may have been drained.
    pub(crate) drained: BTreeSet<usize>,
    next: u64,
}

/// The outcome of a request.
pub(crate) enum RequestOutcome<T> {
    Done(T),
    /// The request was refused and changed nothing.
    Refused,
    /// The request may have been applied, or may still be applied later.
    Unknown,
}

fn outcome<T>(answer: Result<T, ControlError>) -> RequestOutcome<T> {
    match answer {
        Ok(value) => RequestOutcome::Done(value),
        Err(ControlError::Store(StoreError::Propose(error))) => match error {
            ProposeError::NotLeader { .. } | ProposeError::TooLarge { .. } => RequestOutcome::Refused,
            ProposeError::Dropped | ProposeError::Stopped | ProposeError::Storage(_) => RequestOutcome::Unknown,
        },
        Err(_) => RequestOutcome::Refused,
    }
}

/// Sends a request to a manager, over the network in both directions.
pub(crate) async fn send_request<T>(
    world: &SimulatedCluster,
    host: HostIndex,
    machine: HostIndex,
    question: impl AsyncFnOnce(ManagerHandles) -> Result<T, ControlError>,
) -> RequestOutcome<T> {
    if !world.network.travel(host, machine).await {
        return RequestOutcome::Refused;
    }
    let Some(manager) = world.machines[machine].running_manager() else { return RequestOutcome::Refused };
    let life = manager.life;
    let Ok(answer) = timeout(REQUEST_TIMEOUT, question(manager)).await else { return RequestOutcome::Unknown };
    let answer = outcome(answer);
    let arrived =
        world.network.travel(machine, host).await && world.machines[machine].manager_if_not_restarted(life).is_some();
    match answer {
        RequestOutcome::Refused => RequestOutcome::Refused,
        _ if !arrived => RequestOutcome::Unknown,
        answer => answer,
    }
}

/// Returns a manager that considers itself the leader, or sometimes any manager.
pub(crate) fn some_manager(world: &SimulatedCluster) -> HostIndex {
    let leads = |machine: &ManagerMachine| machine.running_manager().is_some_and(|reached| reached.leadership.leads());
    let leaders: Vec<HostIndex> =
        world.machines.iter().filter(|machine| leads(machine)).map(|machine| machine.host).collect();
    if leaders.is_empty() || world.chance.with_permille(50) {
        return world.chance.below(world.machines.len());
    }
    *world.chance.pick_one(&leaders)
}

/// Reads, writes and swaps values until the simulation stops the client.
pub(crate) async fn run_register_client(world: Rc<SimulatedCluster>, client: usize, host: HostIndex) {
    while world.is_active() {
        sleep(world.chance.millis(5, 400)).await;
        let (register, kind) = (world.chance.below(REGISTER_COUNT) as u32, world.chance.below(3));
        // Any manager can be read from.
        let anywhere = kind == 0 && world.chance.with_permille(500);
        let machine = if anywhere { world.chance.below(world.machines.len()) } else { some_manager(&world) };
        let value = world.next_value();
        let called = world.micros();
        let answer = send_request(&world, host, machine, async |manager: ManagerHandles| match kind {
            0 => {
                manager.raft.barrier().await.map_err(StoreError::Propose)?;
                Ok(manager
                    .store
                    .view(|tables| tables.configs().named(&name_of(register)).map_or(0, |config| number(&config.data))))
            }
            _ => Ok(manager
                .store
                .update(|tx| {
                    let there = tx.configs().named(&name_of(register)).map(|config| (**config).clone());
                    let mut config = there.unwrap_or_else(|| Config {
                        id: ConfigId::random(),
                        meta: RecordMeta::default(),
                        name: name_of(register),
                        labels: BTreeMap::new(),
                        data: Vec::new(),
                        templating: None,
                    });
                    let saw = number(&config.data);
                    config.data = value.to_string().into_bytes();
                    tx.put(config)?;
                    Ok::<_, StoreError>(saw)
                })
                .await?),
        })
        .await;
        let now = world.micros();
        let (action, answered) = match (answer, kind) {
            (RequestOutcome::Refused, _) | (RequestOutcome::Unknown, 0) => continue,
            (RequestOutcome::Done(saw), 0) => (RegisterAction::Read(saw), Some(now)),
            (RequestOutcome::Done(saw), 1) => (RegisterAction::Swap { saw, wrote: value }, Some(now)),
            (RequestOutcome::Done(_), _) => (RegisterAction::Write(value), Some(now)),
            (RequestOutcome::Unknown, _) => (RegisterAction::Write(value), None),
        };
        world.record_event(|| format!("client {client} register {register}: {action:?} {answered:?}"));
        world.known.borrow_mut().history.push(RegisterOperation { client, register, action, called, answered });
    }
}

fn name_of(register: u32) -> String {
    format!("register{register}")
}

fn number(data: &[u8]) -> u64 {
    std::str::from_utf8(data).ok().and_then(|text| text.parse().ok()).unwrap_or_default()
}

/// Returns a container with this key.
pub(crate) fn container(key: &str, ends_after: Option<u64>) -> ContainerSpec {
    let mut container = ContainerSpec { image: "worker".into(), ..ContainerSpec::default() };
    container.labels.insert(SIMULATION_KEY_LABEL.into(), key.to_owned());
    if let Some(millis) = ends_after {
        container.labels.insert(EXIT_AFTER_LABEL.into(), millis.to_string());
    }
    container
}

pub(crate) fn service(name: &str, replicas: u32, with_device: bool) -> ServiceSpec {
    let mut spec = ServiceSpec {
        name: name.to_owned(),
        mode: ServiceMode::Replicated { replicas },
        lifecycle: ServiceLifecycle::Running,
        ..ServiceSpec::default()
    };
    spec.task.container = container(name, None);
    spec.task.restart = Some(ServiceRestart { delay: Duration::from_millis(500), ..ServiceRestart::default() });
    // The network has fewer addresses than there can be tasks, so that some of them have to wait.
    spec.task
        .container
        .networks
        .push(NetworkAttachment { network: SERVICE_NETWORK_NAME.into(), ..NetworkAttachment::default() });
    if with_device {
        spec.task.container.resources.reserved_generic.insert("gpu".into(), 1);
    }
    spec
}

/// Creates, changes and removes services, and drains nodes and brings them back.
pub(crate) async fn run_service_client(world: Rc<SimulatedCluster>, host: HostIndex) {
    while world.is_active() {
        sleep(world.chance.millis(100, 2_000)).await;
        let machine = some_manager(&world);
        let there: Vec<String> = {
            let known = world.known.borrow();
            known.services.iter().filter(|(_, there)| **there == Some(true)).map(|(name, _)| name.clone()).collect()
        };
        let what = world.chance.below(10);
        if what == 0 {
            // All nodes are made available again at the end of the run.
            let agent = world.agents[world.chance.below(world.agents.len())].clone();
            let availability =
                *world.chance.pick_one(&[Availability::Active, Availability::Active, Availability::Drain]);
            if availability == Availability::Drain {
                world.known.borrow_mut().drained.insert(agent.number);
            }
            let _ = send_request(&world, host, machine, async |manager| set(&manager, &agent.node, availability).await)
                .await;
        } else if there.len() < 2 || (what < 4 && there.len() < 6) {
            let name = format!("service{}", world.next_value());
            let (replicas, with_device) = (1 + world.chance.below(4) as u32, world.chance.with_permille(200));
            // Each node has two devices, and some nodes may be missing, so a service with a device gets only one
            // replica.
            let mut spec = service(&name, if with_device { 1 } else { replicas }, with_device);
            if world.chance.with_permille(300) {
                spec.labels.insert(RebalancePolicy::REBALANCE_LABEL.into(), "auto".into());
            }
            world.known.borrow_mut().services.insert(name.clone(), None);
            let made = send_request(&world, host, machine, async |manager: ManagerHandles| {
                manager.control.create_service(spec).await
            });
            let is_there = match made.await {
                RequestOutcome::Done(_) => Some(true),
                RequestOutcome::Refused => Some(false),
                RequestOutcome::Unknown => None,
            };
            world.record_event(|| format!("{name}: created {is_there:?}"));
            world.known.borrow_mut().services.insert(name, is_there);
        } else {
            let name = world.chance.pick_one(&there).clone();
            if what < 6 {
                world.known.borrow_mut().services.insert(name.clone(), None);
                let removed = send_request(&world, host, machine, async |manager: ManagerHandles| {
                    manager.control.remove_service(&name).await
                });
                let is_there = match removed.await {
                    RequestOutcome::Done(_) => Some(false),
                    RequestOutcome::Refused => Some(true),
                    RequestOutcome::Unknown => None,
                };
                world.record_event(|| format!("{name}: removed {is_there:?}"));
                world.known.borrow_mut().services.insert(name, is_there);
            } else {
                let (replicas, scale) = (1 + world.chance.below(4) as u32, world.chance.with_permille(500));
                let changed = send_request(&world, host, machine, async |manager: ManagerHandles| {
                    let service = manager.control.service(&name)?;
                    let mut spec = service.spec.clone();
                    match &mut spec.mode {
                        ServiceMode::Replicated { replicas: there }
                            if scale && spec.task.container.resources.reserved_generic.is_empty() =>
                        {
                            *there = replicas;
                        }
                        _ => spec.task.force_update += 1,
                    }
                    let change = ServiceChange::To(Box::new(spec));
                    let auth = RegistryAuthFrom::default();
                    manager.control.update_service(&service.id, service.meta.version, change, auth).await
                });
                let _ = changed.await;
            }
        }
    }
}

async fn set(manager: &ManagerHandles, node: &NodeId, availability: Availability) -> Result<(), ControlError> {
    let there = manager.control.node(node.as_str())?;
    let spec = NodeSpec { availability, ..there.spec.clone() };
    manager.control.update_node(node.as_str(), None, spec).await
}

/// Makes all nodes available for tasks again, through the current leader.
pub(crate) async fn activate_all_nodes(world: &SimulatedCluster) {
    for agent in &world.agents {
        as_leader(world, async |leader| set(&leader, &agent.node, Availability::Active).await).await;
    }
}

/// Submits jobs.
pub(crate) async fn run_job_client(world: Rc<SimulatedCluster>, host: HostIndex) {
    while world.is_active() {
        sleep(world.chance.millis(500, 4_000)).await;
        let machine = some_manager(&world);
        let name = format!("job{}", world.next_value());
        let mut each = JobResources { nano_cpus: 1_000_000_000, memory: 1 << 30, ..JobResources::default() };
        if world.chance.with_permille(300) {
            each.devices.insert("gpu".into(), 1);
        }
        let millis = world.chance.below(4_000) as u64;
        let (mut container, tasks) = (container(&name, Some(millis)), 1 + world.chance.below(2) as u32);
        container.labels.insert(data::TASK_COUNT_LABEL.into(), tasks.to_string());
        if world.chance.with_permille(200) && data::exists(&world) {
            container.mounts.push(data::local_volume());
            // A service may hold the devices of the volume's node for good, and the job would be right to wait.
            each.devices.clear();
        }
        let spec = JobSpec { name: name.clone(), container, tasks, each, ..JobSpec::default() };
        let request = JobRequest { spec, ..JobRequest::default() };
        let caller = QueueCaller { user: format!("user{}", world.chance.below(3)), ..QueueCaller::default() };
        let submitted = send_request(&world, host, machine, async |manager: ManagerHandles| {
            manager.control.submit(caller, request).await
        });
        if let RequestOutcome::Done(submitted) = submitted.await {
            world.record_event(|| format!("{name}: submitted"));
            world.known.borrow_mut().jobs.extend(submitted.jobs);
        }
    }
}

impl SimulatedCluster {
    /// Returns a value that was not used before.
    pub(crate) fn next_value(&self) -> u64 {
        let known: &RefCell<ExpectedState> = &self.known;
        let mut known = known.borrow_mut();
        known.next += 1;
        known.next
    }
}
