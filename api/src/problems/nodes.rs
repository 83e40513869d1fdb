//! The problems of nodes: what the records say, what the nodes report, and broken paths between their containers.

use std::collections::HashSet;

use hoist_proto::{
    clock::Timestamp,
    spec::{DataPathState, Node, NodeCondition, NodeState, Topic},
};
use hoist_store::Tables;

use super::{
    Findings,
    machine::{DAEMON_KINDS, MachineReport},
    survey::NodeAnswers,
};

/// A broken path must be found by two surveys, because a node that has just failed or joined also drops packets.
const DATA_PATH_DELAY_SECONDS: u64 = 18;
const DATA_PATH_KEY: &str = "data-path";
const MAX_LISTED_PATHS: usize = 10;
/// A manager that has stopped is down by then, which is a problem of its own.
const UNREACHABLE_DELAY_SECONDS: u64 = 60;

pub(super) fn find(tables: &Tables, answers: &NodeAnswers, now: Timestamp, findings: &mut Findings) {
    let has_two_ends = answers.values().filter(|answer| answer.is_ok()).count() >= 2;
    if !has_two_ends && tables.nodes().len() > 1 {
        findings.undecided.insert(DATA_PATH_KEY.to_owned());
    }

    let mut broken = Vec::new();
    for node in tables.nodes().iter() {
        find_in_record(node, now, findings);
        match answers.get(&node.id).map(|answer| &**answer) {
            Some(Ok(report)) => {
                find_in_report(tables, node, report, findings);
                broken.extend(broken_paths(tables, node, &report.condition));
            }
            _ if node.status.state == NodeState::Down => note_silence(node, "it is down", findings),
            Some(Err(error)) => note_silence(node, &error.to_string(), findings),
            None => note_silence(node, "it is not connected to the leader", findings),
        }
    }

    if !broken.is_empty() {
        broken.truncate(MAX_LISTED_PATHS);
        findings
            .add(DATA_PATH_KEY, Topic::Node, "the network between containers", "is broken")
            .because(broken.join("\n"))
            .notify_after(DATA_PATH_DELAY_SECONDS);
    }
}

fn find_in_record(node: &Node, now: Timestamp, findings: &mut Findings) {
    let id = &node.id;
    let name = node.display_name();
    let subject = format!("node {name}");

    match node.status.state {
        NodeState::Down => {
            findings
                .add(format!("node/{id}"), Topic::Node, &subject, "is down")
                .because(&node.status.message)
                .on_node(name);
            findings.undecided.insert(format!("manager/{id}"));
        }
        NodeState::Unknown | NodeState::Disconnected => {
            findings.undecided.extend([format!("node/{id}"), format!("manager/{id}"), DATA_PATH_KEY.to_owned()]);
        }
        // If it does not come back, the leader declares it down.
        NodeState::Ready if node.status.late && node.is_restarting(now) => {
            findings.undecided.insert(format!("manager/{id}"));
        }
        NodeState::Ready if node.raft.as_ref().is_some_and(|raft| !raft.reachable) => {
            findings
                .add(format!("manager/{id}"), Topic::Node, format!("manager {name}"), "is unreachable")
                .because("it does not count towards the majority; run \"hoist system check\" there")
                .on_node(name)
                .notify_after(UNREACHABLE_DELAY_SECONDS);
        }
        NodeState::Ready if !node.status.message.is_empty() => {
            findings
                .add(format!("agent/{id}"), Topic::Node, &subject, "has a warning")
                .because(&node.status.message)
                .on_node(name)
                .warning()
                .never_notify();
        }
        NodeState::Ready => {}
    }

    if let Some(fault) = &node.status.fault {
        findings.add(format!("fault/{id}"), Topic::Node, &subject, "is set aside").because(&fault.reason).on_node(name);
    }

    for device in node.description.devices.iter().flat_map(|kind| &kind.devices).filter(|device| device.faulty) {
        let short = device.short();
        findings
            .add(format!("device/{id}/{short}"), Topic::Node, format!("device {short} of {subject}"), "is faulty")
            .because(device.set_aside.clone().unwrap_or_default())
            .on_node(name);
    }
}

fn find_in_report(tables: &Tables, node: &Node, report: &MachineReport, findings: &mut Findings) {
    let disk = format!("disk/{}", node.id);
    let was_full = tables.automation().is_some_and(|automation| automation.problems.contains_key(&disk));
    report.find(node.id.as_str(), node.display_name(), was_full, findings);
    if report.containers.is_empty() {
        return;
    }

    // A container that another tool has created can belong to a task without having its label.
    let of_tasks: HashSet<&str> =
        tables.tasks_on(&node.id).filter_map(|task| task.status.container_id.as_deref()).collect();
    for container in report.containers.iter().filter(|one| !one.is_task && !of_tasks.contains(one.id.as_str())) {
        container.add_to(findings, node.display_name());
    }
}

fn note_silence(node: &Node, reason: &str, findings: &mut Findings) {
    let kinds = DAEMON_KINDS.into_iter().chain(["disk"]);
    findings.undecided.extend(kinds.map(|kind| format!("{kind}/{}", node.id)));
    findings.cannot_check(format!("the disk and the containers of node {}", node.display_name()), reason);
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
