//! Measures how many nodes and tasks one manager can handle. It runs the real manager on a real log, with one session
//! per node over TCP. Each agent accepts its tasks and reports them as running, without any containers.
//!
//! `cargo run --release -p hoist-manager --example scale [-- --nodes N --tasks N --services N --tls]`. With `--tls`,
//! the cluster has certificates, as in practice. The memory allocator is configured as in the daemon, so that the
//! measured memory is realistic.
#![allow(clippy::print_stdout, clippy::unwrap_used)] // it reports, and has nobody to pass an error on to

use std::{
    collections::BTreeMap,
    env, fs,
    path::Path,
    process::{Command, Stdio},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use hoist_link::{CertificateSubject, DialTarget, NodeCredentials, NodeKey, NodeLink, NodeListener, RootAuthority};
use hoist_manager::{ClusterMembership, Manager, ManagerConfig, control::NoImages};
use hoist_proto::{
    clock,
    id::{ClusterId, NodeId, TaskId},
    protocol::Protocol,
    spec::{
        Availability, HealthState, Node, NodeDescription, NodeSpec, NodeState, NodeStatus, RecordMeta, Role,
        ServiceLifecycle, ServiceMode, ServiceSpec, Task, TaskState, TaskStatus,
    },
    wire::{
        AssignmentsRequest, HeartbeatRequest, ManagerAddress, SessionRequest, TaskStatusUpdate,
        UpdateTaskStatusRequest,
        assignment_change::{Action, Item},
        dispatcher_client::DispatcherClient,
    },
};
use hoist_raft::LogBootstrap;
use hoist_store::{Store, StoreError, Tables};
use serde::{Deserialize, Serialize};
use tokio::{net::TcpListener, task::JoinSet};
use tokio_stream::{StreamExt, wrappers::TcpListenerStream};
use tokio_util::sync::CancellationToken;
use tonic::transport::{Channel, Endpoint, Server};

struct ScaleOptions {
    nodes: usize,
    tasks: usize,
    services: usize,
    tls: bool,
}

impl ScaleOptions {
    fn read() -> Self {
        let mut setup = Self { nodes: 5_000, tasks: 150_000, services: 100, tls: false };
        let mut words = env::args().skip(1);
        while let Some(word) = words.next() {
            if word == "--tls" {
                setup.tls = true;
                continue;
            }
            let value = words.next().and_then(|value| value.parse().ok()).expect("every option has a number");
            match word.as_str() {
                "--nodes" => setup.nodes = value,
                "--tasks" => setup.tasks = value,
                "--services" => setup.services = value,
                other => panic!("unknown option {other}; there are --nodes, --tasks, --services and --tls"),
            }
        }
        setup
    }
}

fn main() {
    hoist_runtime::memory::limit_arenas();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
    let mut words = env::args().skip(1);
    if words.next().as_deref() == Some("agents") {
        let (address, file) = (words.next().unwrap(), words.next().unwrap());
        let nodes = fs::read_to_string(file).unwrap();
        runtime.block_on(agents(&address, nodes.lines().map(|line| serde_json::from_str(line).unwrap()).collect()));
    } else {
        runtime.block_on(measure(&ScaleOptions::read()));
    }
}

async fn measure(setup: &ScaleOptions) {
    let dir = tempfile::tempdir().unwrap();
    let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    let own = NodeId::random();
    let (manager, authority) = if setup.tls {
        let (cluster, authority) = open(dir.path(), &own, &port).await;
        let membership = cluster.membership();
        let manager = start(dir.path(), &own, Some(membership)).await;
        let incoming = NodeListener::bind(&port).await.unwrap().incoming(cluster.link, CancellationToken::new());
        tokio::spawn(Server::builder().add_routes(manager.routes()).serve_with_incoming(incoming));
        (manager, Some(authority))
    } else {
        let manager = start(dir.path(), &own, None).await;
        let listener = TcpListener::bind(&port).await.unwrap();
        let service = manager.dispatcher().server();
        tokio::spawn(Server::builder().add_service(service).serve_with_incoming(TcpListenerStream::new(listener)));
        (manager, None)
    };
    while !manager.leadership().leads() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let nodes: Vec<NodeId> = (0..setup.nodes).map(|_| NodeId::random()).collect();
    manager
        .store()
        .update(|tx| {
            // The manager's own node has no agent here.
            tx.modify::<Node>(&own, |node| node.spec.availability = Availability::Drain)?;
            nodes.iter().enumerate().try_for_each(|(number, id)| tx.put(node(id, number)))
        })
        .await
        .map_err(|error: StoreError| error)
        .unwrap();
    let list = dir.path().join("nodes");
    let lines =
        nodes.iter().map(|id| serde_json::to_string(&SimulatedNode::new(id, authority.as_ref())).unwrap() + "\n");
    fs::write(&list, lines.collect::<String>()).unwrap();

    let over = if setup.tls { "mutual TLS" } else { "plain TCP" };
    println!("{} nodes over {over}, {} tasks of {} services", setup.nodes, setup.tasks, setup.services);
    println!("{:<44} {:>9} {:>9} {:>9}", "", "seconds", "CPU s", "RSS MiB");
    let mut step = BenchmarkStep::begin();
    let mut agents = Command::new(env::current_exe().unwrap())
        .arg("agents")
        .args([&port, list.to_str().unwrap()])
        .stdin(Stdio::piped())
        .spawn()
        .unwrap();
    let store = manager.store();
    let workers = |tables: &Tables, state: NodeState| {
        tables.nodes().iter().filter(|node| node.id != own).all(|node| node.status.state == state)
    };
    until(store, |tables| workers(tables, NodeState::Ready)).await;
    step.done("all nodes are connected");
    tokio::time::sleep(Duration::from_secs(10)).await;
    let before = step.done("ten seconds of heartbeats");

    let each = setup.tasks / setup.services;
    for number in 0..setup.services {
        manager.control().create_service(service_of(number, each as u32)).await.unwrap();
    }
    let all = each * setup.services;
    until(store, |tables| tables.tasks().len() == all && tables.tasks().iter().all(|task| task.node.is_some())).await;
    step.done("all tasks have a node");
    until(store, |tables| tables.tasks().iter().all(|task| task.status.state == TaskState::Running)).await;
    step.done("all tasks run");
    tokio::time::sleep(Duration::from_secs(10)).await;
    let after = step.done("ten seconds of heartbeats");
    println!("{:<44} {:>9.2} KiB a task", "memory", (after - before) / all as f64);

    let services = manager.control().services();
    let first = services.first().unwrap();
    let mut spec = first.spec.clone();
    spec.mode = ServiceMode::Replicated { replicas: each as u32 + 1 };
    let change = hoist_manager::control::ServiceChange::To(Box::new(spec));
    manager.control().update_service(&first.id, first.meta.version, change, Default::default()).await.unwrap();
    until(store, |tables| tables.tasks().iter().filter(|task| task.status.state == TaskState::Running).count() > all)
        .await;
    step.done("one task more runs");
    drop(agents.stdin.take());
    agents.wait().unwrap();
    until(store, |tables| workers(tables, NodeState::Down)).await;
    step.done("the nodes have gone and are found down");
    manager.stop().await;
}

async fn start(dir: &Path, node: &NodeId, cluster: Option<ClusterMembership>) -> Manager {
    Manager::start(ManagerConfig {
        cluster,
        log_key: None,
        restore: None,
        dir: dir.join("cluster"),
        node: node.clone(),
        hostname: "manager".into(),
        clock: clock::system(),
        protocol: Protocol::NEWEST,
        images: Arc::new(NoImages),
    })
    .await
    .unwrap()
}

/// The data that the manager needs so that other nodes can join it.
struct ClusterMembershipSetup {
    link: NodeLink,
    own: ManagerAddress,
}

impl ClusterMembershipSetup {
    fn membership(&self) -> ClusterMembership {
        ClusterMembership { link: self.link.clone(), begin: LogBootstrap::Alone, managers: vec![self.own.clone()] }
    }
}

/// Creates the cluster's root certificate, and the manager's own.
async fn open(dir: &Path, node: &NodeId, address: &str) -> (ClusterMembershipSetup, CertificateIssuer) {
    let manager = start(dir, node, None).await;
    let key = NodeKey::generate().unwrap();
    let opened = manager.control().open(node, &key.request().unwrap(), address, |_, _| {}).await.unwrap();
    let link = NodeLink::new(NodeCredentials::new(key, &opened.certificate.chain, &opened.certificate.roots).unwrap());
    manager.stop().await;
    let pki = opened.cluster.pki.unwrap();
    let authority = RootAuthority::from_pem(&pki.root, &pki.key).unwrap();
    let issuer = CertificateIssuer { authority, cluster: opened.cluster.id, roots: opened.certificate.roots };
    let own = ManagerAddress { node_id: node.to_string(), raft_id: 1, address: address.to_owned() };
    (ClusterMembershipSetup { link, own }, issuer)
}

/// Issues certificates.
struct CertificateIssuer {
    authority: RootAuthority,
    cluster: ClusterId,
    roots: String,
}

/// A node with its key, its certificate and the cluster's root certificate; `None` over plain TCP.
#[derive(Serialize, Deserialize)]
struct SimulatedNode {
    node: NodeId,
    credentials: Option<(String, String, String)>,
}

impl SimulatedNode {
    fn new(node: &NodeId, issuer: Option<&CertificateIssuer>) -> Self {
        let credentials = issuer.map(|issuer| {
            let key = NodeKey::generate().unwrap();
            let subject = CertificateSubject {
                node: node.clone(),
                cluster: issuer.cluster.clone(),
                role: Role::Worker,
                generation: 0,
            };
            let (now, life) = (clock::system().now(), Duration::from_secs(90 * 86_400));
            let chain = issuer.authority.issue(&key.request().unwrap(), &subject, now, life).unwrap();
            (key.pem(), chain, issuer.roots.clone())
        });
        Self { node: node.clone(), credentials }
    }

    async fn channel(&self, address: &str) -> Channel {
        match &self.credentials {
            Some((key, chain, roots)) => {
                let credentials = NodeCredentials::new(NodeKey::from_pem(key).unwrap(), chain, roots).unwrap();
                NodeLink::new(credentials).channel(address, DialTarget::Manager)
            }
            None => loop {
                match Endpoint::from_shared(format!("http://{address}")).unwrap().connect().await {
                    Ok(channel) => break channel,
                    Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
                }
            },
        }
    }
}

async fn until(store: &Store, done: impl Fn(&Tables) -> bool) {
    while !store.view(&done) {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// One line of the report.
struct BenchmarkStep {
    at: Instant,
    cpu: f64,
}

impl BenchmarkStep {
    fn begin() -> Self {
        Self { at: Instant::now(), cpu: cpu_seconds() }
    }

    /// Prints the usage since the last step; returns the memory in KiB.
    fn done(&mut self, what: &str) -> f64 {
        hoist_runtime::memory::trim_heap();
        let (seconds, cpu, memory) = (self.at.elapsed().as_secs_f64(), cpu_seconds(), memory_kib());
        println!("{what:<44} {seconds:>9.2} {:>9.2} {:>9.1}", cpu - self.cpu, memory / 1024.0);
        *self = Self::begin();
        memory
    }
}

/// Returns the CPU time of this process.
fn cpu_seconds() -> f64 {
    let stat = fs::read_to_string("/proc/self/stat").unwrap();
    let fields: Vec<&str> = stat.rsplit(") ").next().unwrap().split(' ').collect();
    (fields[11].parse::<f64>().unwrap() + fields[12].parse::<f64>().unwrap()) / 100.0
}

fn memory_kib() -> f64 {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find(|line| line.starts_with("VmRSS:")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse().unwrap()
}

fn node(id: &NodeId, number: usize) -> Node {
    Node {
        id: id.clone(),
        meta: RecordMeta::default(),
        spec: NodeSpec {
            labels: BTreeMap::from([("zone".to_owned(), (number % 5).to_string())]),
            ..NodeSpec::default()
        },
        description: description(number),
        status: NodeStatus::default(),
        manager: false,
        address: String::new(),
        data_address: String::new(),
        raft: None,
        mesh_address: None,
        mesh_address6: None,
    }
}

fn description(number: usize) -> NodeDescription {
    NodeDescription {
        hostname: format!("node{number}"),
        os: "linux".into(),
        architecture: "amd64".into(),
        nano_cpus: 64_000_000_000,
        memory: 256 << 30,
        ..NodeDescription::default()
    }
}

fn service_of(number: usize, replicas: u32) -> ServiceSpec {
    let mut spec = ServiceSpec {
        name: format!("service{number}"),
        mode: ServiceMode::Replicated { replicas },
        lifecycle: ServiceLifecycle::Running,
        ..ServiceSpec::default()
    };
    let container = &mut spec.task.container;
    container.image = "registry.example/team/worker:1.2.3".into();
    container.command = Some(["worker", "--queue", "default"].map(str::to_owned).to_vec());
    container.env = (0..8).map(|number| format!("VARIABLE_{number}=a value of some length")).collect();
    container.resources.reserved_memory = Some(64 << 20);
    container.resources.reserved_nano_cpus = Some(10_000_000);
    spec.task.placement.constraints = vec!["node.platform.os==linux".into(), "node.role==worker".into()];
    spec
}

/// The number of sessions that have ended or could not be opened.
static ENDED_SESSIONS: AtomicUsize = AtomicUsize::new(0);

/// Runs one agent per node until standard input ends.
async fn agents(address: &str, nodes: Vec<SimulatedNode>) {
    let mut running: JoinSet<()> = JoinSet::new();
    for (number, node) in nodes.into_iter().enumerate() {
        let address = address.to_owned();
        running.spawn(async move {
            // All agents connect at once, and some have to try again, as in practice.
            loop {
                if let Err(error) = agent(&address, &node, number).await {
                    if ENDED_SESSIONS.fetch_add(1, Ordering::Relaxed) < 3 {
                        println!("  the session of node{number} ended: {}", error.message());
                    }
                    tokio::time::sleep(Duration::from_millis(500)).await;
                }
            }
        });
    }
    let ended = tokio::task::spawn_blocking(|| std::io::copy(&mut std::io::stdin(), &mut std::io::sink()));
    tokio::select! {
        _ = ended => {}
        Some(ended) = running.join_next() => ended.unwrap(),
    }
    println!("  {} sessions ended before they should", ENDED_SESSIONS.load(Ordering::Relaxed));
}

async fn agent(address: &str, place: &SimulatedNode, number: usize) -> Result<(), tonic::Status> {
    let mut client = DispatcherClient::new(place.channel(address).await);
    let request = SessionRequest {
        node_id: place.node.to_string(),
        description: serde_json::to_vec(&description(number)).unwrap(),
        ..SessionRequest::default()
    };
    let mut session = client.session(request).await?.into_inner();
    let id = session.next().await.unwrap()?.session_id;
    let mut assignments =
        client.assignments(AssignmentsRequest { session_id: id.clone(), confirms: false }).await?.into_inner();
    let mut tasks: BTreeMap<TaskId, TaskState> = BTreeMap::new();
    let mut due = tokio::time::Instant::now();
    loop {
        let message = tokio::select! {
            () = tokio::time::sleep_until(due) => {
                let answer = client.heartbeat(HeartbeatRequest { session_id: id.clone(), ..Default::default() }).await?.into_inner();
                due = tokio::time::Instant::now() + Duration::from_millis(answer.period_millis);
                continue;
            },
            news = session.next() => match news {
                Some(news) => {
                    news?;
                    continue;
                }
                None => return Err(tonic::Status::unavailable("the dispatcher closed the session")),
            },
            message = assignments.next() => message.ok_or_else(|| tonic::Status::unavailable("no more assignments"))??,
        };
        let mut updates = Vec::new();
        for change in message.changes {
            let removed = change.action() == Action::Remove;
            let Some(Item::Task(json)) = change.item else { continue };
            let task: Task = serde_json::from_slice(&json).unwrap();
            if removed {
                tasks.remove(&task.id);
                continue;
            }
            let state = task.desired;
            if tasks.insert(task.id.clone(), state) != Some(state) {
                let status = TaskStatus { state, health: HealthState::None, ..task.status.clone() };
                let status = serde_json::to_vec(&status).unwrap();
                updates.push(TaskStatusUpdate { task_id: task.id.to_string(), status });
            }
        }
        if !updates.is_empty() {
            client.update_task_status(UpdateTaskStatusRequest { session_id: id.clone(), updates }).await?;
        }
    }
}
