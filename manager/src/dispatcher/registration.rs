//! The information that a node sends when it registers, and the refusals that make it stop its tasks.

use std::net::SocketAddr;

use hoist_proto::{
    clock::Timestamp,
    id::NodeId,
    protocol::Protocol,
    spec::{Availability, ClaimOwner, Cluster, FoundSessionFiles, Node, NodeDescription, NodeState, Role},
    wire::{EXPELLED, Inventory, SessionRequest},
};
use hoist_store::{RecordIndex, StoreError, Tables, Tx};
use hoist_toolbox::json;
use tonic::{Status, metadata::MetadataValue};

use crate::{
    claims,
    jobs::{recovered_sessions, sessions},
    peers,
    placement::{
        generations,
        inventory::{self, InventoryOccasion},
    },
};

const REJOINED_MESSAGE: &str = "the machine has rejoined as another node";

/// A node's request for a session.
pub(crate) struct NodeRegistration {
    pub(super) description: NodeDescription,
    /// The id of this run of the agent; empty for older agents.
    pub(super) instance: String,
    pub(super) address: Option<SocketAddr>,
    pub(super) disk_age: u64,
    inventory: Option<Inventory>,
    pub(super) former_ids: Vec<NodeId>,
    /// `None` for older agents.
    claim_owners: Option<Vec<ClaimOwner>>,
    session_files: Vec<FoundSessionFiles>,
}

impl NodeRegistration {
    pub(super) fn decode(request: SessionRequest) -> Result<Self, Status> {
        let description = json::from_slice(&request.description)
            .map_err(|err| Status::invalid_argument(format!("malformed description of the node: {err}")))?;
        let former_ids = request.former_ids.iter().filter_map(|id| id.parse().ok()).collect();
        let claim_owners = json::from_slice(&request.claim_owners).ok();
        let session_files = json::from_slice(&request.session_files).unwrap_or_default();
        let (instance, address, inventory) = (request.instance, request.address.parse().ok(), request.inventory);
        Ok(Self {
            description,
            instance,
            address,
            inventory,
            former_ids,
            claim_owners,
            session_files,
            disk_age: request.disk_age,
        })
    }

    /// Writes the registration to the node's record and to the records of its volumes and claims.
    pub(super) fn write(self, tx: &mut Tx<'_>, node: &NodeId) -> Result<(), StoreError> {
        // Accept former ids only at the first registration. Otherwise a clone of a machine could take the original's
        // place whenever the original is offline. The status does not tell: a node may be marked as down as soon as it joins.
        let is_first = tx.nodes().get(node).is_some_and(|node| node.description.os.is_empty());
        note_other_machine(tx, node, &self.description)?;
        let proxy = self.description.proxy.filter(|_| tx.protocol() >= Protocol::ROUTE_RULES);
        tx.modify::<Node>(node, |node| {
            node.description = NodeDescription { proxy, ..self.description };
            node.status.disk_age = self.disk_age;
            if let Some(address) = self.address.map(|address| address.to_string()) {
                if node.data_address == node.status.address {
                    node.data_address = peers::host(&address);
                }
                (node.status.address, node.address) = (peers::host(&address), address);
            }
        })?;
        let Some(found) = self.inventory else { return Ok(()) };
        for former in self.former_ids.iter().filter(|former| is_first && *former != node) {
            take_place_of(tx, node, former)?;
            if tx.nodes().get(former).is_some_and(|former| former.status.was_in_recovery) {
                tx.modify::<Node>(node, |node| node.status.was_in_recovery = true)?;
            }
            inventory::inherit(tx, node, former)?;
            claims::record::inherit(tx, node, former)?;
            sessions::inherit(tx, node, former)?;
        }
        for former in reinstalled(tx, node).iter().filter(|_| is_first) {
            take_place_of(tx, node, former)?;
        }
        write_inventory(tx, node, found, InventoryOccasion::Registration)?;
        if is_first {
            rank_volumes_of_new_node(tx, node, &self.former_ids)?;
        }
        self.session_files.iter().try_for_each(|files| recovered_sessions::adopt_if_later(tx, node, files))?;

        // Tasks can be placed on the node from this write on, which is before its first report of claims.
        self.claim_owners.map_or(Ok(()), |owners| claims::record::keep_only(tx, node, owners))
    }
}

fn rank_volumes_of_new_node(tx: &mut Tx<'_>, node: &NodeId, former_ids: &[NodeId]) -> Result<(), StoreError> {
    if tx.nodes().get(node).is_some_and(|node| node.status.was_in_recovery) {
        return generations::replace_outdated(tx);
    }

    let was_member = former_ids.iter().any(|former| former != node && tx.nodes().get(former).is_some());
    if was_member { Ok(()) } else { generations::disregard_those_of(tx, node) }
}

/// A standalone machine with another name may be a copy, which must not take the original's backups for its own.
fn note_other_machine(tx: &mut Tx<'_>, node: &NodeId, described: &NodeDescription) -> Result<(), StoreError> {
    let is_renamed = tx.nodes().get(node).is_some_and(|node| node.description.hostname != described.hostname);
    let has_targets = tx.automation().is_some_and(|automation| !automation.backup_targets.is_empty());
    let Some(cluster) = tx.cluster().filter(|cluster| cluster.pki.is_none() && is_renamed && has_targets).cloned()
    else {
        return Ok(());
    };

    tracing::info!("this machine has another name, so its backups get a new origin");
    let generation = cluster.next_generation(tx.now());
    tx.modify::<Cluster>(&cluster.id, |cluster| cluster.generations.push(generation))
}

/// Returns the nodes that had the name and the address of a new one.
fn reinstalled(tables: &Tables, node: &NodeId) -> Vec<NodeId> {
    let Some(new) = tables.nodes().get(node).filter(|new| !new.address.is_empty()) else { return Vec::new() };
    let namesakes = tables.nodes().by(RecordIndex::Name, &new.description.hostname);
    namesakes.filter(|old| old.id != *node && old.address == new.address).map(|old| old.id.clone()).collect()
}

/// Gives a machine the labels and the availability that it had, and takes the vote from its former node.
fn take_place_of(tx: &mut Tx<'_>, node: &NodeId, former: &NodeId) -> Result<(), StoreError> {
    let Some(old) = tx.nodes().get(former).filter(|old| old.status.message != REJOINED_MESSAGE).cloned() else {
        return Ok(());
    };

    tx.modify::<Node>(node, |node| {
        node.spec.labels = old.spec.labels.clone().into_iter().chain(node.spec.labels.clone()).collect();
        if node.spec.availability == Availability::Active {
            node.spec.availability = old.spec.availability;
        }
    })?;

    let now = tx.now();
    tx.modify::<Node>(former, |former| {
        set_down(former, now, REJOINED_MESSAGE);
        former.spec.role = Role::Worker;
        former.description.tls = None;
        former.status.may_run_unknown_tasks = false;
    })
}

pub(super) fn write_inventory(
    tx: &mut Tx<'_>,
    node: &NodeId,
    found: Inventory,
    occasion: InventoryOccasion,
) -> Result<(), StoreError> {
    if tx.nodes().get(node).is_some_and(|node| node.description.routes != found.routes) {
        tx.modify::<Node>(node, |node| node.description.routes = found.routes)?;
    }
    inventory::record(tx, node, &found.volumes, occasion)?;
    inventory::record_empty(tx, node, &found.empty_volumes)?;
    generations::record(tx, node, &json::from_slice(&found.volume_generations).unwrap_or_default())?;
    inventory::record_settings(tx, node, &json::from_slice(&found.volume_settings).unwrap_or_default())
}

/// Returns a refusal that makes the node stop the cluster's tasks.
pub(super) fn expel(reason: &'static str, message: String) -> Status {
    let mut status = Status::permission_denied(message);
    status.metadata_mut().insert(EXPELLED, MetadataValue::from_static(reason));
    status
}

pub(super) fn set_down(node: &mut Node, now: Timestamp, why: &str) {
    tracing::warn!(node = %node.id, "{why}");
    node.status.state = NodeState::Down;
    node.status.message = why.to_owned();
    node.status.since = now;
    node.status.late = false;
}

#[cfg(test)]
mod tests {
    use hoist_proto::spec::{Claim, ClaimReport, DataKind, UpOptions, WrittenData};

    use super::*;
    use crate::testing::TestControlPlane;

    #[tokio::test]
    async fn a_machine_that_joins_again_inherits_also_if_it_was_marked_as_down_before_it_registered() {
        let world = TestControlPlane::new(2).await;
        let ids: Vec<NodeId> = world.store.view(|tables| tables.nodes().iter().map(|node| node.id.clone()).collect());
        let (former, node) = (&ids[0], &ids[1]);

        let join = |tx: &mut Tx<'_>| {
            let volumes = vec!["data".to_owned()];
            inventory::record(tx, former, &volumes, InventoryOccasion::Change)?;
            let now = tx.now();
            tx.modify::<Node>(node, |node| {
                node.description = NodeDescription::default();
                set_down(node, now, "it is silent");
            })?;

            let request = SessionRequest {
                description: serde_json::to_vec(&NodeDescription::default()).unwrap(),
                inventory: Some(Inventory { volumes, ..Inventory::default() }),
                former_ids: vec![former.to_string()],
                ..SessionRequest::default()
            };
            NodeRegistration::decode(request).unwrap().write(tx, node)
        };
        world.store.update(join).await.unwrap();

        let holders = world.store.view(|tables| tables.volumes().named("data").unwrap().nodes.clone());
        assert_eq!(holders, std::slice::from_ref(node));
    }

    /// The records are older than a move of the volume, as after a snapshot was restored.
    #[tokio::test]
    async fn no_task_is_placed_by_a_claim_that_its_node_has_registered_without() {
        let world = TestControlPlane::new(2).await;
        world.up("services: {db: {image: db, volumes: [/data]}}").await;
        world.run().await;

        let claim_and_register = |tx: &mut Tx<'_>| {
            let task = tx.tasks().iter().next().unwrap().clone();
            let node = task.node.clone().unwrap();
            let kind = DataKind::AnonymousVolume;
            let data = vec![WrittenData { kind, source: "moved".into(), target: "/data".into(), is_shared: false }];
            let (owner, service) = (ClaimOwner::of(&task), task.service.clone());
            let claim =
                Claim { owner, service, project: Some("demo".into()), data, earlier: Vec::new(), generation: None };
            claims::record::write_report(tx, &node, ClaimReport { changed: vec![claim], ..ClaimReport::default() })?;

            let request = SessionRequest {
                description: serde_json::to_vec(&tx.nodes().get(&node).unwrap().description).unwrap(),
                inventory: Some(Inventory::default()),
                claim_owners: b"[]".to_vec(),
                ..SessionRequest::default()
            };
            NodeRegistration::decode(request).unwrap().write(tx, &node)
        };
        world.store.update(claim_and_register).await.unwrap();

        let update = world.up_with("services: {db: {image: db2, volumes: [/data]}}", UpOptions::default()).await;
        assert!(update.unwrap_err().to_string().contains("is no longer on node"));
    }
}
