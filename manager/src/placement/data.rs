//! The check of every placement: a task goes where its slot has written, or waits and says for what.

use std::sync::Arc;

use hoist_proto::{
    id::NodeId,
    spec::{
        ClaimScope, ClusterClaim, DataKind, MovePhase, NodeState, ServiceLifecycle, SharedPath, Task, VolumePolicy,
        WrittenData,
    },
};
use hoist_store::{RecordIndex, Tables};

use super::{
    moves,
    volumes::{self, CoMountedVolumes, SlotNodeHistory, VolumeSearch},
};
use crate::{
    claims::{self, LostData},
    tasks::{node_argument, node_name},
};

/// The nodes on which a task has its data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum DataAffinity {
    /// The task may run on any node, but prefers these: nothing is stored yet, or the data may be left behind.
    Rather(Vec<NodeId>),
    /// The task must run on one of these nodes.
    On {
        nodes: Vec<NodeId>,
        data: WrittenData,
    },
    /// The task cannot run on any node, because these parts of its data are on different ones.
    Apart([(WrittenData, NodeId); 2]),
    /// The task must run on this node, after the slot's last container has stopped there.
    AfterStop {
        node: NodeId,
        data: WrittenData,
    },
    Lost(LostData),
}

impl DataAffinity {
    /// Returns where both this data and the other can be had.
    pub(super) fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::Rather(first), Self::Rather(second)) => Self::Rather([first, second].concat()),
            (Self::Rather(_), strict) | (strict, Self::Rather(_)) => strict,
            (Self::On { nodes, data }, Self::On { nodes: others, data: other_data }) => {
                let common: Vec<NodeId> = nodes.iter().filter(|node| others.contains(node)).cloned().collect();
                match (nodes.into_iter().next(), others.into_iter().next()) {
                    (Some(one), Some(other)) if common.is_empty() => Self::Apart([(data, one), (other_data, other)]),
                    _ => Self::On { nodes: common, data },
                }
            }
            (Self::On { .. }, obstacle) | (obstacle, _) => obstacle,
        }
    }
}

/// Returns where a pending task has its data.
pub(super) fn find(
    tables: &Tables,
    task: &Task,
    scope: ClaimScope,
    slots: &SlotNodeHistory,
    companions: &mut CoMountedVolumes,
) -> DataAffinity {
    let of_volumes = VolumeSearch::new(tables, task, slots).find(scope, companions);
    let own = claims::of_task(tables, task).map(|record| of_claim(tables, record, task, scope));

    match own {
        Some(own) => of_volumes.and(own),
        None => of_volumes.and(of_other_services(tables, task, scope)),
    }
}

/// Returns the data that ties a slot to the node of its claim. Named volumes have records of their own.
fn tying_data<'a>(
    tables: &Tables,
    record: &'a ClusterClaim,
    task: &Task,
    scope: ClaimScope,
) -> Option<&'a WrittenData> {
    let mut kept = claims::kept_data_of(tables, record, task, scope).into_iter();
    kept.find(|data| !data.is_shared && data.kind != DataKind::Volume)
}

fn of_claim(tables: &Tables, record: &ClusterClaim, task: &Task, scope: ClaimScope) -> DataAffinity {
    let Some(data) = tying_data(tables, record, task, scope) else { return DataAffinity::Rather(Vec::new()) };

    // The nodes report the claim's move a moment after it has happened.
    let moving = moves::move_of(tables, &data.source).filter(|moving| moving.phase == MovePhase::Finishing);
    if let Some(moving) = moving {
        return DataAffinity::On { nodes: vec![moving.to.clone()], data: data.clone() };
    }

    match claims::lost_with_node(tables, record, data) {
        Some(lost) => DataAffinity::Lost(lost),
        None => DataAffinity::On { nodes: vec![record.node.clone()], data: data.clone() },
    }
}

/// Returns where other services of its project have written to a task's paths. If that service is gone, this is most likely
/// the same one under a new name, unless its definition asks for another node.
fn of_other_services(tables: &Tables, task: &Task, scope: ClaimScope) -> DataAffinity {
    let mut nearby = Vec::new();
    let Some(project) = task.project.as_deref() else { return DataAffinity::Rather(nearby) };
    let is_neighbour = |record: &&Arc<ClusterClaim>| {
        record.claim.project.as_deref() == Some(project) && record.claim.owner.service_name != *task.service_name
    };

    for path in claims::mounted_paths(tables, task) {
        let source = path.to_string_lossy();
        for record in claims::on_source(tables, &source).into_iter().filter(is_neighbour) {
            let local = record.claim.data.iter().find(|data| data.source == source && !data.is_shared);
            let Some(data) = local.filter(|data| scope.covers(data)) else { continue };

            let former = tables.services().named(&record.claim.owner.service_name);
            let is_gone = former.is_none_or(|service| service.spec.lifecycle == ServiceLifecycle::Removed);
            let node = tables.nodes().get(&record.node);
            let is_excluded = node.is_some_and(|node| !task.spec.placement.is_met_by(node));
            if !is_gone || is_excluded || record.claim.owner.slot != task.slot {
                nearby.push(record.node.clone());
                continue;
            }

            return match claims::lost_with_node(tables, record, data) {
                Some(lost) => DataAffinity::Lost(lost),
                None => DataAffinity::On { nodes: vec![record.node.clone()], data: data.clone() },
            };
        }
    }
    DataAffinity::Rather(nearby)
}

/// Returns whether there is anything to look for: most tasks have no data.
pub(super) fn may_have_data(tables: &Tables, task: &Task) -> bool {
    volumes::mounts_any(tables, task) || tables.claims().by(RecordIndex::Service, &task.service_name).next().is_some()
}

/// Describes the data that keeps a task on its node, if there is any.
pub(crate) fn tie(tables: &Tables, task: &Task) -> Option<String> {
    let scope = claims::scope(tables, task);
    if scope == ClaimScope::Nothing {
        return None;
    }

    let named = volumes::names_of(tables, task).next().map(|name| format!("volume {name}"));
    named.or_else(|| Some(tying_data(tables, claims::of_task(tables, task)?, task, scope)?.to_string()))
}

/// Returns the paths of a pending task that its slot has found on a shared file system, so that the next node must too.
pub(crate) fn shared_paths(tables: &Tables, task: &Task, node: &NodeId) -> Vec<SharedPath> {
    let Some(record) = claims::of_task(tables, task).filter(|record| record.node != *node) else { return Vec::new() };
    let must_exist = record.claim.service == task.service;

    let paths = claims::kept_data(tables, task).into_iter().filter(|data| data.is_shared && !data.kind.is_volume());
    paths.map(|data| SharedPath { path: data.source.clone(), must_exist }).collect()
}

/// Explains why a task cannot run where its data is: the scheduler's reasons for that node, and what to do.
pub(crate) fn explain(tables: &Tables, node: &NodeId, data: &WrittenData, reasons: &[String]) -> String {
    let why: Vec<&str> = reasons.iter().map(|reason| reason.strip_prefix("1 node ").unwrap_or(reason)).collect();
    let why = if why.is_empty() { "cannot take it".to_owned() } else { why.join(" and ") };

    let is_down = tables.nodes().get(node).is_some_and(|node| node.status.state != NodeState::Ready);
    let remedy = if is_down {
        format!("if it never comes back: hoist node rm {}", node_argument(tables, node))
    } else {
        ways_to_leave(data, &node_argument(tables, node))
    };
    format!("waiting for node {}, which has its {data} and {why} ({remedy})", node_name(tables, node))
}

/// Says how a service gets off the node that has this data.
pub(super) fn ways_to_leave(data: &WrittenData, node: &str) -> String {
    let source = data.short_source();
    let with_data = if data.kind.is_volume() {
        format!("to take it along: hoist volume move {source} NODE")
    } else {
        format!("if you have copied it: hoist volume forget --node {node} {source}")
    };

    format!("{with_data}; to start elsewhere without it: label {}=anywhere", VolumePolicy::VOLUMES_LABEL)
}
