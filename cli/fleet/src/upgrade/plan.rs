//! Finds out which nodes need a release, and whether the cluster may get it. Nothing here changes a node.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::join_all;
use hoist_args::swarm::UpgradeArgs;
use hoist_cli_base::{Context, client::SshHost, failure::Failure};
use hoist_docker::dto::{node::Node, swarm::Swarm, system::SystemInfoResponse};

use super::error::{UpgradeError, require_all};
use crate::{
    cluster::{self, Cluster},
    machine::{DaemonProcess, Installation, Machine, MachineError, connect_all},
    progress::Progress,
    prompt::parse_address,
    release::{Build, Release},
    replacement::Replacement,
};

/// A manager that an interrupted command has restarted is back by then.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug)]
pub(super) struct UpgradePlan<'a> {
    pub(super) release: &'a Release,
    pub(super) swarm: Swarm,
    pub(super) direction: Direction,
    /// In the order of the upgrade.
    pub(super) entries: Vec<PlannedNode<'a>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Forward,
    Back,
}

#[derive(Debug)]
pub(super) struct PlannedNode<'a> {
    pub(super) node: Node,
    pub(super) build: Build,
    pub(super) action: Action<'a>,
}

#[derive(Debug)]
pub(super) enum Action<'a> {
    /// The node runs the release.
    Keep,
    /// The worker is down.
    Skip,
    Replace(Box<PendingReplacement<'a>>),
}

#[derive(Debug)]
pub(super) struct PendingReplacement<'a> {
    pub(super) address: SshHost,
    pub(super) machine: Machine,
    pub(super) installation: Installation,
    pub(super) replacement: Replacement<'a>,
}

impl<'a> UpgradePlan<'a> {
    pub(super) async fn make(
        cx: &Context,
        cluster: &Cluster,
        args: &UpgradeArgs,
        password: Option<String>,
        release: &'a Release,
        previous: Option<&'a Release>,
    ) -> Result<Self, Failure> {
        let swarm = cluster.swarm().await?;
        if release.manifest.protocols().is_some_and(|supported| !supported.contains(&swarm.protocol)) {
            let version = &release.manifest.version;
            return Err(Failure::new(format!(
                "release {version} does not support version {} of the cluster's protocol",
                swarm.protocol
            ))
            .hint("a cluster can go back only until hoist swarm upgrade --finish"));
        }

        let nodes =
            nodes_with_all_managers(cluster, SETTLE_TIMEOUT).await.map_err(|error| Failure::new(error.to_string()))?;
        let given = given_addresses(&args.ssh, &nodes)?;
        let (up, down): (Vec<Node>, Vec<Node>) = nodes.into_iter().partition(cluster::is_ready);

        let address_of = |node: &Node| {
            let address = given.get(&node.id).cloned().or_else(|| cluster.ssh_address(node));
            (name(node), address.ok_or_else(|| UpgradeError::NoAddress(name(node))))
        };
        let addresses = require_all(cx, up.iter().map(address_of))?;
        let machines = connect_all(cx, &addresses, password).await?;

        let surveyed = Progress::show(cx.printer, "Checking", async |progress| {
            let surveys = up.into_iter().zip(addresses).zip(machines).map(async |((node, address), machine)| {
                let name = name(&node);
                let line = progress.line(&name);
                line.working("checking");

                let planned = async { plan_node(node, address, machine?, release, previous).await };
                (name, line.end("checked", planned.await))
            });
            join_all(surveys).await
        });
        let mut entries = require_all(cx, surveyed.await)?;

        let skipped = |node: Node| PlannedNode { build: reported_build(&node), node, action: Action::Skip };
        entries.extend(down.into_iter().map(skipped));
        entries.sort_by_key(|entry| {
            (!cluster::is_manager(&entry.node), cluster::is_leader(&entry.node), name(&entry.node))
        });

        let direction = direction(&swarm, &entries, release)?;
        Ok(Self { release, swarm, direction, entries })
    }

    pub(super) fn pending(&self) -> impl Iterator<Item = &PlannedNode<'a>> {
        self.entries.iter().filter(|entry| matches!(entry.action, Action::Replace(_)))
    }
}

pub(super) fn name(node: &Node) -> String {
    let hostname = &node.description.hostname;
    if hostname.is_empty() { node.id.clone() } else { hostname.clone() }
}

/// Returns the nodes, once there is a leader and it reaches all managers.
pub(super) async fn nodes_with_all_managers(cluster: &Cluster, limit: Duration) -> Result<Vec<Node>, UpgradeError> {
    let missing = |nodes: &[Node]| {
        let has_leader = nodes.iter().any(cluster::is_leader);
        let mut managers = nodes.iter().filter(|node| cluster::is_manager(node));
        managers.find(|node| !has_leader || !cluster::is_reachable_manager(node)).map(name)
    };

    let nodes = cluster.nodes_when(limit, |nodes| missing(nodes).is_none()).await?;
    missing(&nodes).map_or(Ok(nodes), |manager| Err(UpgradeError::ManagerUnreachable(manager)))
}

/// Parses `--ssh`, and returns the addresses by the nodes' ids.
fn given_addresses(flags: &[String], nodes: &[Node]) -> Result<BTreeMap<String, SshHost>, Failure> {
    let parse = |flag: &String| {
        let invalid = |reason: &str| Failure::usage(format!("invalid --ssh {flag:?}: {reason}"));
        let (wanted, address) = flag.split_once('=').ok_or_else(|| invalid("expected NODE=ssh://USER@HOST"))?;

        let named: Vec<&Node> = nodes.iter().filter(|node| node.id == wanted || name(node) == wanted).collect();
        match named.as_slice() {
            [node] => Ok((node.id.clone(), parse_address(address)?)),
            [] => Err(invalid("the cluster has no such node")),
            _ => Err(invalid("several nodes have this name; use an id")),
        }
    };
    flags.iter().map(parse).collect()
}

async fn plan_node<'a>(
    node: Node,
    address: SshHost,
    mut machine: Machine,
    release: &'a Release,
    previous: Option<&'a Release>,
) -> Result<PlannedNode<'a>, UpgradeError> {
    let survey = machine.survey().await?;
    let installation = survey.installation.ok_or(UpgradeError::NotInstalled)?;

    // An address can be outdated, or mean another machine in this user's SSH configuration.
    match machine.get::<SystemInfoResponse>("/info").await {
        Ok(info) if info.swarm.node_id == node.id => {}
        Ok(_) | Err(MachineError::Failed { .. }) => return Err(UpgradeError::OtherMachine(address.to_string())),
        Err(error) => return Err(error.into()),
    }

    // A package can have another version than the one that its binary reports.
    let stored = machine.stored_releases().await?.into_iter().map(|stored| stored.manifest.build()).next();
    let reported = reported_build(&node);
    let build = stored.filter(|stored| stored.version != reported.version).unwrap_or(reported);

    let is_current = installation.digest == release.binary_digest(&survey.architecture).await?
        && installation.is_complete
        && installation.daemon == DaemonProcess::Running;
    let action = if is_current {
        Action::Keep
    } else {
        let replacement =
            Replacement::plan(&mut machine, &installation, &survey.architecture, release, previous).await?;
        Action::Replace(Box::new(PendingReplacement { address, machine, installation, replacement }))
    };
    Ok(PlannedNode { node, build, action })
}

fn reported_build(node: &Node) -> Build {
    let engine = &node.description.engine;
    Build::new(&engine.engine_version, &engine.build_time)
}

/// Going back is only possible during an upgrade: afterwards, nodes may have written data that only the later release
/// can read.
fn direction(swarm: &Swarm, entries: &[PlannedNode<'_>], release: &Release) -> Result<Direction, Failure> {
    let wanted = release.manifest.build();
    let is_later =
        |entry: &&PlannedNode<'_>| matches!(entry.action, Action::Replace(_)) && wanted.is_earlier_than(&entry.build);
    let later_node = entries.iter().find(is_later);
    let has_work = entries.iter().any(|entry| matches!(entry.action, Action::Replace(_)));

    match (cluster::unfinished_upgrade(swarm), later_node) {
        (None, Some(later)) => Err(Failure::new(format!(
            "cannot go back to {}: node {} runs a later build ({}), and no upgrade is in progress",
            wanted.version,
            name(&later.node),
            later.build.version
        ))
        .hint("a cluster can go back only until hoist swarm upgrade --finish")),
        (Some(_), Some(_)) => Ok(Direction::Back),
        // An interrupted command has taken all nodes back already.
        (Some(target), None) if !has_work && wanted.is_earlier_than(&Build::new(target, "")) => Ok(Direction::Back),
        _ => Ok(Direction::Forward),
    }
}
