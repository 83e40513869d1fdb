//! The problems of nodes: those that are down, full disks, faulty devices, and broken paths between containers.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use futures_util::future::join_all;
use hoist_proto::{
    clock::Timestamp,
    id::NodeId,
    spec::{Automation, DataPathState, Node, NodeCondition, NodeState, Notice, Topic},
    unit::format_bytes,
};
use hoist_store::Tables;
use jiff::SignedDuration;

use super::{Findings, has_channels};
use crate::Leader;

const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// A broken path must be found by two polls, because a node that has just failed or joined also drops packets.
const DATA_PATH_DELAY: SignedDuration = SignedDuration::from_secs(18);
const DATA_PATH_KEY: &str = "data-path";
const MAX_LISTED_PATHS: usize = 10;
/// A disk is nearly full below both limits: a tenth of a large disk is plenty.
const MIN_FREE_PERCENT: u64 = 10;
const MIN_FREE_BYTES: u64 = 5_000_000_000;
/// It has room again at this percentage of a limit, so that a disk near one causes no stream of messages.
const RECOVERED_PERCENT: u64 = 120;

/// The last answer of each node that has answered.
pub(super) type Conditions = BTreeMap<NodeId, NodeCondition>;

/// Asks all nodes for their condition, as long as there is a channel.
pub(super) async fn poll(leader: &Leader, conditions: &Mutex<Conditions>) {
    loop {
        leader.wait_for(has_channels).await;
        let nodes = leader.control.nodes();
        let answers = join_all(nodes.iter().map(|node| hoist_api::condition_of(&leader.state, node))).await;
        let answers = nodes.into_iter().zip(answers).filter_map(|(node, answer)| Some((node.id, answer?))).collect();
        *conditions.lock().unwrap_or_else(PoisonError::into_inner) = answers;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

pub(super) fn find(
    tables: &Tables,
    automation: &Automation,
    conditions: &Mutex<Conditions>,
    now: Timestamp,
    findings: &mut Findings,
) {
    let conditions = conditions.lock().unwrap_or_else(PoisonError::into_inner);
    let mut add = |key: String, topic, subject: String, state: &str, detail: String, delay| {
        findings.problems.insert(key, (Notice { topic, subject, state: state.to_owned(), detail, since: now }, delay));
    };
    let (mut broken, mut unknown) = (Vec::new(), Vec::new());
    for node in tables.nodes().iter() {
        let (subject, at_once) = (format!("node {}", node.display_name()), SignedDuration::ZERO);
        let (down, disk) = (format!("node/{}", node.id), format!("disk/{}", node.id));
        match node.status.state {
            NodeState::Down => add(down, Topic::Node, subject.clone(), "is down", node.status.message.clone(), at_once),
            NodeState::Unknown | NodeState::Disconnected => unknown.extend([down, DATA_PATH_KEY.to_owned()]),
            NodeState::Ready => {}
        }
        if let Some(fault) = &node.status.fault {
            add(
                format!("fault/{}", node.id),
                Topic::Node,
                subject.clone(),
                "is set aside",
                fault.reason.clone(),
                at_once,
            );
        }
        for device in node.description.devices.iter().flat_map(|kind| &kind.devices).filter(|device| device.faulty) {
            let (key, subject) =
                (format!("device/{}/{}", node.id, device.short()), format!("device {} of {subject}", device.short()));
            add(key, Topic::Node, subject, "is faulty", device.set_aside.clone().unwrap_or_default(), at_once);
        }
        let Some(condition) = conditions.get(&node.id) else {
            unknown.push(disk);
            unknown.extend((conditions.len() < 2 && tables.nodes().len() > 1).then(|| DATA_PATH_KEY.to_owned()));
            continue;
        };
        if is_nearly_full(condition, automation.problems.contains_key(&disk)) {
            let detail =
                format!("{} of {} are free", format_bytes(condition.disk_free), format_bytes(condition.disk_total));
            add(disk, Topic::Disk, subject, "has a nearly full disk", detail, at_once);
        }
        broken.extend(broken_paths(tables, node, condition));
    }
    if !broken.is_empty() {
        broken.truncate(MAX_LISTED_PATHS);
        let subject = "the network between containers".to_owned();
        add(DATA_PATH_KEY.to_owned(), Topic::Node, subject, "is broken", broken.join("\n"), DATA_PATH_DELAY);
    }
    findings.unknown.extend(unknown);
}

fn is_nearly_full(condition: &NodeCondition, was_full: bool) -> bool {
    let limit = (condition.disk_total / 100 * MIN_FREE_PERCENT).min(MIN_FREE_BYTES);
    condition.disk_free < if was_full { limit / 100 * RECOVERED_PERCENT } else { limit }
}

/// Describes the paths from a node to others that are up.
fn broken_paths(tables: &Tables, from: &Node, condition: &NodeCondition) -> Vec<String> {
    let is_up = |node: &Node| node.status.state == NodeState::Ready && !node.status.late;
    let broken = condition.data_paths.iter().filter(|_| is_up(from)).filter_map(|path| {
        let why = match path.state {
            DataPathState::Working => return None,
            DataPathState::Blocked => format!("nothing gets through; is UDP port {} open?", path.port),
            DataPathState::DropsLargePackets => "large packets are dropped; check the MTU".to_owned(),
        };
        let to = tables.nodes().iter().find(|node| node.data_path() == Some(path.to) && is_up(node))?;
        Some(format!("{} to {}: {why}", from.display_name(), to.display_name()))
    });
    broken.collect()
}
