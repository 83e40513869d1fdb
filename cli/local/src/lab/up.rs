//! `hoist lab up`

use std::{
    net::IpAddr,
    time::{Duration, Instant},
};

use hoist_args::lab::LabUpArgs;
use hoist_cli_base::{
    client::Client,
    contexts::{ContextEndpoint, ContextMeta, ContextStore as Contexts},
    failure::Failure,
    printer::Printer,
};
use hoist_docker::dto::node::Node;
use hoist_docker::dto::swarm::{Swarm, SwarmInitRequest, SwarmJoinRequest};
use hoist_network::{Subnet, lab::SwitchAttachment as Wire};
use hoist_toolbox::json;
use serde_json::{Map, Value, json};

use super::{
    down, failed, machine,
    state::{LabMachine, LabPaths, LabRecord, LabState},
};

/// The cluster's port.
const CLUSTER_PORT: u16 = 2377;
/// The maximum number of machines in a lab.
const MAX_LAB_MACHINES: u16 = 200;
/// How long to wait until all managers are Raft voters.
const VOTERS_TIMEOUT: Duration = Duration::from_secs(30);

pub fn run(args: &LabUpArgs, place: LabPaths, contexts: &Contexts, printer: Printer) -> Result<(), Failure> {
    if place.exists() {
        return Err(Failure::new(format!("lab {:?} already exists", place.name))
            .hint("see \"hoist lab ls\", or remove it with \"hoist lab down\""));
    }
    if args.managers == 0 || args.managers + args.workers > MAX_LAB_MACHINES {
        return Err(Failure::usage(format!(
            "a lab needs at least one manager, and can have at most {MAX_LAB_MACHINES} machines"
        )));
    }
    let subnet: Subnet =
        args.subnet.parse().map_err(|err| Failure::usage(format!("invalid subnet {:?}: {err}", args.subnet)))?;
    let settings = settings(args)?;
    let (nodes, gateway) = plan(args, subnet)?;
    let state = LabState { place, record: LabRecord::new(&args.subnet, gateway, nodes) };
    fs_err::create_dir_all(&state.place.data)?;
    // From now on, `down` can find and remove everything.
    state.save()?;
    let made = make(args, &state, subnet, &settings, contexts, printer);
    if made.is_err()
        && let Err(left) = down::run(&state.place, contexts, printer)
    {
        printer.warn(format!("cannot remove the incomplete lab: {}", left.message));
    }
    made
}

/// Returns the machines with their names and addresses, and the gateway.
fn plan(args: &LabUpArgs, subnet: Subnet) -> Result<(Vec<LabMachine>, IpAddr), Failure> {
    let small = || Failure::usage(format!("{subnet} is too small for {} machines", args.managers + args.workers));
    let bits = if subnet.is_ipv6() { 128 } else { 32 };
    let size = 1_u128.checked_shl(bits - u32::from(subnet.prefix())).unwrap_or(u128::MAX);
    let names = (1..=args.managers).map(|n| (format!("m{n}"), true));
    let names = names.chain((1..=args.workers).map(|n| (format!("w{n}"), false)));
    let mut nodes = Vec::new();
    for ((name, manager), number) in names.zip(1_u128..) {
        let address = subnet.nth(number).filter(|_| number + 2 < size).ok_or_else(small)?;
        nodes.push(LabMachine { name, address, manager, slow: String::new(), off: false });
    }
    let gateway = subnet.nth(size.saturating_sub(2)).ok_or_else(small)?;
    Ok((nodes, gateway))
}

/// Returns the daemons' settings from the user's file.
fn settings(args: &LabUpArgs) -> Result<Map<String, Value>, Failure> {
    let Some(path) = &args.daemon_config else { return Ok(Map::new()) };
    json::from_slice(&fs_err::read(path)?)
        .map_err(|err| Failure::new(format!("{} is not a valid configuration file: {err}", path.display())))
}

fn make(
    args: &LabUpArgs,
    state: &LabState,
    subnet: Subnet,
    settings: &Map<String, Value>,
    contexts: &Contexts,
    printer: Printer,
) -> Result<(), Failure> {
    let (place, record) = (&state.place, &state.record);
    let lab = place.lab();
    lab.create_switch(&place.link(), record.gateway, subnet).map_err(|err| failed(&err))?;
    for (node, number) in record.nodes.iter().zip(1..) {
        let wire = Wire { address: node.address, subnet, gateway: record.gateway };
        lab.add(&node.name, number, wire).map_err(|err| failed(&err))?;
        let mut settings = settings.clone();
        settings.insert("cgroup-parent".into(), json!(place.cgroup(&node.name)));
        fs_err::write(place.config(&node.name), json::to_string_pretty(&settings)?)?;
        let name = place.context(&node.name);
        if contexts.has(&name) {
            return Err(Failure::new(format!("context {name:?} already exists"))
                .hint(format!("remove it with \"hoist context rm {name}\", or use another name with --lab")));
        }
        let host = format!("unix://{}", place.run_root(&node.name).join("hoist.sock").display());
        let mut meta = ContextMeta { name, ..ContextMeta::default() };
        meta.metadata.description = format!("{} in lab {}", node.name, place.name);
        meta.endpoints.insert("docker".to_owned(), ContextEndpoint { host, skip_tls_verify: false });
        contexts.put(&meta, None)?;
    }
    std::thread::scope(|scope| {
        let starts: Vec<_> =
            record.nodes.iter().map(|node| scope.spawn(|| machine::start(place, &node.name))).collect();
        starts.into_iter().try_for_each(|start| {
            start.join().unwrap_or_else(|_| Err(Failure::new("a thread that starts a machine panicked")))
        })
    })?;
    printer.say(format!("started {} machines", record.nodes.len()));
    if args.no_swarm {
        return Ok(());
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(cluster(state))?;
    let managers = record.nodes.iter().filter(|node| node.manager).count();
    printer.say(format!("created a cluster of {managers} managers and {} workers", record.nodes.len() - managers));
    printer.say(format!("try: hoist -c {} node ls", place.context("m1")));
    Ok(())
}

/// Creates a cluster on the first machine, and lets the others join it.
async fn cluster(state: &LabState) -> Result<(), Failure> {
    let (first, others) = state.record.nodes.split_first().ok_or_else(|| Failure::new("the lab has no machines"))?;
    let at = |address: IpAddr| std::net::SocketAddr::new(address, CLUSTER_PORT).to_string();
    let leader = machine::client(&state.place, &first.name);
    let init = SwarmInitRequest {
        listen_addr: at(first.address),
        advertise_addr: first.address.to_string(),
        ..SwarmInitRequest::default()
    };
    leader
        .post("/swarm/init")
        .json(&init)?
        .done()
        .await
        .map_err(|err| Failure::new(format!("{} cannot create a cluster: {err}", first.name)))?;
    let tokens = leader.get("/swarm").answer::<Swarm>().await?.join_tokens.unwrap_or_default();
    for node in others {
        let body = SwarmJoinRequest {
            listen_addr: at(node.address),
            advertise_addr: node.address.to_string(),
            remote_addrs: Some(vec![at(first.address)]),
            join_token: if node.manager { &tokens.manager } else { &tokens.worker }.clone(),
            ..SwarmJoinRequest::default()
        };
        let joined = machine::client(&state.place, &node.name).post("/swarm/join").json(&body)?.done().await;
        joined.map_err(|err| Failure::new(format!("{} cannot join the cluster: {err}", node.name)))?;
    }
    votes(&leader, state.record.nodes.iter().filter(|node| node.manager).count()).await
}

/// Waits until all managers are Raft voters. Until then, the cluster would not survive the loss of the first one.
async fn votes(leader: &Client, managers: usize) -> Result<(), Failure> {
    let until = Instant::now() + VOTERS_TIMEOUT;
    loop {
        let nodes: Vec<Node> = leader.get("/nodes").answer().await?;
        let statuses = nodes.iter().filter_map(|node| node.manager_status.as_ref());
        let able = statuses.filter(|status| status.reachability == "reachable").count();
        if able == managers {
            return Ok(());
        }
        if Instant::now() > until {
            let words =
                format!("only {able} of {managers} managers are voting members after {} s", VOTERS_TIMEOUT.as_secs());
            return Err(Failure::new(words).hint("see each machine's daemon.log for the reason"));
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
