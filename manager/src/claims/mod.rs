//! The managers' copy of the nodes' claims: what each slot of a service has written, and where.
//!
//! - `mounted` finds the claimed data that a task is going to mount.
//! - `record` writes what the nodes report.
//! - `loss` knows the data that no node of the cluster has any longer.

mod loss;
mod mounted;
pub(crate) mod record;

use std::sync::Arc;

use hoist_proto::{
    id::NodeId,
    spec::{ClaimOwner, ClaimScope, ClaimStanding, ClusterClaim, Task},
};
use hoist_store::{RecordIndex, Tables};

pub(crate) use loss::{LostData, is_outdated, lost_volume, lost_with_node, replaced_anonymous_volumes};
pub(crate) use mounted::{
    MountChange, anonymous_volumes, fill_in, kept_data, kept_data_of, mount_change, mounted_paths, writes_alone,
};

/// Returns an owner's claims on all nodes.
fn of_owner<'a>(tables: &'a Tables, owner: &ClaimOwner) -> Vec<&'a Arc<ClusterClaim>> {
    tables.claims().by(RecordIndex::Name, &owner.to_string()).collect()
}

pub(crate) fn on_node<'a>(tables: &'a Tables, owner: &ClaimOwner, node: &NodeId) -> Option<&'a Arc<ClusterClaim>> {
    of_owner(tables, owner).into_iter().find(|record| record.node == *node)
}

/// Returns the claim of a task's slot: that on its node, or before it has one, that where the slot has written last.
pub(crate) fn of_task<'a>(tables: &'a Tables, task: &Task) -> Option<&'a Arc<ClusterClaim>> {
    if tables.claims().is_empty() {
        return None;
    }

    let owner = ClaimOwner::of(task);
    match &task.node {
        Some(node) => on_node(tables, &owner, node),
        None => of_slot(tables, &owner),
    }
}

/// Returns where a slot of a replicated service has written last.
pub(crate) fn of_slot<'a>(tables: &'a Tables, owner: &ClaimOwner) -> Option<&'a Arc<ClusterClaim>> {
    of_owner(tables, owner).into_iter().find(|record| is_current(record))
}

/// Returns the generation of an owner's last restore of which the records know.
pub(crate) fn highest_generation(tables: &Tables, owner: &ClaimOwner) -> Option<u64> {
    of_owner(tables, owner).into_iter().filter_map(|record| record.claim.generation).max()
}

/// Returns the claims that count for the slots of the service with this name.
pub(crate) fn of_service<'a>(tables: &'a Tables, name: &'a str) -> impl Iterator<Item = &'a Arc<ClusterClaim>> {
    tables.claims().by(RecordIndex::Service, name).filter(|record| is_current(record))
}

/// Returns the claims that count on a volume or a path.
pub(crate) fn on_source<'a>(tables: &'a Tables, source: &str) -> Vec<&'a Arc<ClusterClaim>> {
    tables.claims().by(RecordIndex::Source, source).filter(|record| is_current(record)).collect()
}

/// Returns the claims of a project's services that no longer exist: those with these names in its file, or all.
pub(crate) fn abandoned<'a>(tables: &'a Tables, project: &str, services: &[String]) -> Vec<&'a Arc<ClusterClaim>> {
    let names: Vec<String> = services.iter().map(|key| hoist_convert::service_name(project, key)).collect();
    let is_abandoned =
        |name: &String| tables.services().named(name).is_none() && (names.is_empty() || names.contains(name));
    tables
        .claims()
        .by(RecordIndex::Project, project)
        .filter(|record| is_abandoned(&record.claim.owner.service_name))
        .collect()
}

pub(crate) fn is_current(record: &ClusterClaim) -> bool {
    record.standing != ClaimStanding::LeftBehind
}

/// Returns what counts as a task's data now. Its service's label may have changed since it was created.
pub(crate) fn scope(tables: &Tables, task: &Task) -> ClaimScope {
    let service = tables.services().get(&task.service);
    service.map_or_else(|| ClaimScope::of_task(task), |service| ClaimScope::of_service(&service.spec))
}
