//! Runs each node's health checks at their interval, and looks whether nodes that are set aside have recovered.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use hoist_manager::control::NodeHealthRules;
use hoist_proto::{
    id::NodeId,
    spec::{HealthQuery, Node, NodeFault, NodeFaultSource, Queue},
};
use tokio::time::{Instant, MissedTickBehavior};

use super::{
    blame::{Verdict, judge},
    can_be_asked,
};
use crate::Leader;

const TICK: Duration = Duration::from_secs(1);
/// How often a directory or a disk is examined for which a node is set aside.
const RECOVERY_INTERVAL: Duration = Duration::from_secs(5);
/// What a node gets for its answer, beyond the time limits of its checks.
const ANSWER_MARGIN: Duration = Duration::from_secs(60);

/// The last check of a node.
enum LastCheck {
    Running,
    Ended { at: Instant, rules: NodeHealthRules, was_set_aside: bool },
}

impl LastCheck {
    fn is_due(&mut self, node: &Node, current: &NodeHealthRules) -> bool {
        let Self::Ended { at, rules, was_set_aside } = self else { return false };
        let source = node.status.fault.as_ref().map(|fault| &fault.source);

        // A node that a job has set aside stays so for a whole interval.
        if !std::mem::replace(was_set_aside, source.is_some()) && source.is_some() {
            *at = Instant::now();
        }

        let interval = match source {
            Some(NodeFaultSource::Directory(_)) => RECOVERY_INTERVAL,
            _ => current.interval.unwrap_or(RECOVERY_INTERVAL),
        };
        rules != current || at.elapsed() >= interval
    }
}

pub(crate) async fn run(leader: &Leader) {
    let mut last: HashMap<NodeId, LastCheck> = HashMap::new();
    let mut running = FuturesUnordered::new();
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        if running.is_empty() {
            wait_for_work(leader).await;
        }
        tokio::select! {
            Some((id, ended)) = running.next() => {
                last.insert(id, ended);
                continue;
            }
            _ = ticks.tick() => {}
        }

        let nodes: Vec<Arc<Node>> = leader.view(|tables| {
            last.retain(|id, _| tables.nodes().get(id).is_some());
            tables.nodes().iter().filter(|node| can_be_asked(node)).cloned().collect()
        });
        for node in nodes {
            let rules = leader.control.health_rules(&node);
            let is_needed = node.status.fault.is_some() || !rules.checks.is_empty();

            if is_needed && last.get_mut(&node.id).is_none_or(|last| last.is_due(&node, &rules)) {
                last.insert(node.id.clone(), LastCheck::Running);
                running.push(check(leader, node, rules));
            }
        }
    }
}

async fn wait_for_work(leader: &Leader) {
    let has_checks = |queue: &Queue| queue.spec.partitions.iter().any(|partition| partition.health_check.is_some());
    tokio::select! {
        () = leader.wait_for(has_checks) => {}
        () = leader.wait_for(|node: &Node| node.status.fault.is_some()) => {}
    }
}

async fn check(leader: &Leader, node: Arc<Node>, rules: NodeHealthRules) -> (NodeId, LastCheck) {
    let fault = find_fault(leader, &node, &rules).await;
    let was_set_aside = fault.is_some();

    if fault.as_ref() != node.status.fault.as_deref()
        && let Err(error) = leader.control.record_health(&node, fault).await
    {
        tracing::warn!(node = node.display_name(), %error, "cannot record a node's health");
    }
    (node.id.clone(), LastCheck::Ended { at: Instant::now(), rules, was_set_aside })
}

/// Returns the fault that a node has now. Without an answer, it stays as it is.
async fn find_fault(leader: &Leader, node: &Node, rules: &NodeHealthRules) -> Option<NodeFault> {
    let known = node.status.fault.as_deref().filter(|_| !rules.is_fault_obsolete);
    let source = known.map(|fault| &fault.source);

    let persists = match source {
        Some(NodeFaultSource::Prolog | NodeFaultSource::Epilog) => rules.checks.is_empty(),
        Some(NodeFaultSource::Directory(directory)) => {
            matches!(judge(leader, node, directory).await, None | Some(Verdict::Fault(_)))
        }
        _ => false,
    };
    if persists {
        return known.cloned();
    }

    let query = HealthQuery { checks: rules.checks.clone(), was_full: source == Some(&NodeFaultSource::Disk) };
    let deadline = rules.checks.iter().map(|check| check.timeout).sum::<Duration>() + ANSWER_MARGIN;
    match tokio::time::timeout(deadline, hoist_api::call_node(&leader.state, node, query)).await {
        Ok(Ok(fault)) => fault,
        failure => {
            tracing::warn!(node = node.display_name(), ?failure, "cannot check a node's health");
            known.cloned()
        }
    }
}
