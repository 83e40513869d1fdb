//! Data that no node of the cluster has any longer. Whatever needs it waits for a restore, or for the order to forget it.

use std::fmt;

use hoist_proto::{
    id::NodeId,
    spec::{ClaimStanding, ClusterClaim, DataKind, WrittenData},
};
use hoist_store::Tables;

use super::{of_slot, on_source};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LostData {
    data: WrittenData,
    pub(crate) node_name: String,
    cause: LossCause,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LossCause {
    NodeRemoved,
    /// The node is there and lacks the data, which the records did not expect.
    Vanished,
}

impl fmt::Display for LostData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { data, node_name, cause } = self;
        match cause {
            LossCause::NodeRemoved => write!(f, "{data} was on node {node_name}, which was removed (join it again")?,
            LossCause::Vanished => write!(f, "{data} is no longer on node {node_name} (start the node that has it")?,
        }

        let source = data.short_source();
        if data.kind != DataKind::Disk {
            write!(f, "; or restore it: hoist backup restore {source}")?;
        }
        write!(f, "; or start empty: hoist volume forget {source})")
    }
}

/// Returns whether a node's copy of a volume was given up, or is older than one that was restored or moved elsewhere.
pub(crate) fn is_outdated(tables: &Tables, volume: &str, node: &NodeId) -> bool {
    let Some(record) = tables.volumes().named(volume) else { return false };
    let own = record.generations.get(node).copied().unwrap_or_default();
    let counts = |other: &NodeId| {
        record.nodes.contains(other) && !record.replaced_on.contains(other) && tables.nodes().get(other).is_some()
    };

    record.replaced_on.contains(node)
        || record.generations.iter().any(|(other, generation)| *generation > own && counts(other))
}

/// Returns the anonymous volumes of a claim that were restored on another node since, under the same names.
pub(crate) fn replaced_anonymous_volumes<'a>(tables: &Tables, record: &'a ClusterClaim) -> Vec<&'a String> {
    let current = of_slot(tables, &record.claim.owner).filter(|_| record.standing == ClaimStanding::LeftBehind);
    let Some(current) = current.filter(|current| current.claim.generation > record.claim.generation) else {
        return Vec::new();
    };

    let anonymous = record.claim.all_data().filter(|data| data.kind == DataKind::AnonymousVolume);
    let names = anonymous.map(|data| &data.source);
    names.filter(|name| current.claim.all_data().any(|data| data.source == **name)).collect()
}

/// Returns the loss of a claim's data, if it has gone with its node or from it.
pub(crate) fn lost_with_node(tables: &Tables, record: &ClusterClaim, data: &WrittenData) -> Option<LostData> {
    let cause = match tables.nodes().get(&record.node) {
        None if !data.is_shared && !is_outdated(tables, &data.source, &record.node) => LossCause::NodeRemoved,
        Some(_) if record.standing == ClaimStanding::Vanished => LossCause::Vanished,
        _ => return None,
    };
    Some(LostData { data: data.clone(), node_name: record.node_name.clone(), cause })
}

/// Returns the loss of a named volume, unless something is claimed in a copy that the cluster still has.
pub(crate) fn lost_volume(tables: &Tables, name: &str) -> Option<LostData> {
    if let Some(node) = tables.volumes().named(name).and_then(|volume| volume.vanished_from.as_ref()) {
        let data = WrittenData::named_volume(name);
        let node_name = tables.nodes().get(node).map_or_else(|| node.short(), |node| node.display_name()).to_owned();
        return Some(LostData { data, node_name, cause: LossCause::Vanished });
    }

    let losses = on_source(tables, name).into_iter().map(|record| {
        let data = record.claim.all_data().find(|data| data.source == name)?;
        lost_with_node(tables, record, data)
    });
    losses.collect::<Option<Vec<_>>>()?.pop()
}
