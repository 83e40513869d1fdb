//! Where the data of services is, and the order to give up what is lost.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use hoist_proto::{
    id::{NodeId, ServiceId},
    spec::{
        ClaimScope, ClaimStanding, ClusterClaim, ClusterVolume, DataKind, DataState, DataSummary, Node, NodeData,
        NodeState, ProjectEvent, Service, WrittenData,
    },
};
use hoist_store::{RecordIndex, Tables};
use tokio::sync::mpsc::Sender;

use super::{ControlApi, ControlError, backups, data_notices, services::is_visible_to_clients};
use crate::{claims, deletion_orders::DeletionOrder, placement::inventory};

fn summary(tables: &Tables, record: &ClusterClaim, data: &WrittenData) -> DataSummary {
    let service = tables.services().named(&record.claim.owner.service_name);
    let service = service.filter(|service| is_visible_to_clients(service));
    let scope = service.map_or(ClaimScope::Nothing, |service| ClaimScope::of_service(&service.spec));
    let is_used = service.is_some() && record.claim.data.contains(data);
    let volume = tables.volumes().named(&data.source);
    let is_replaced = volume.is_some_and(|volume| volume.replaced_on.contains(&record.node));
    let is_left = record.standing == ClaimStanding::LeftBehind || is_replaced;

    let state = match tables.nodes().get(&record.node).map(|node| node.status.state) {
        None if !data.is_shared => DataState::NodeRemoved,
        _ if is_left => DataState::LeftBehind,
        _ if record.standing == ClaimStanding::Vanished => DataState::Missing,
        Some(NodeState::Down) if !data.is_shared => DataState::NodeDown,
        _ if is_used => DataState::Present,
        _ => DataState::Unused,
    };

    DataSummary {
        owner: record.claim.owner.clone(),
        data: data.clone(),
        node: record.node.clone(),
        node_name: record.node_name.clone(),
        state,
        is_kept: is_used && !is_left && !data.is_shared && scope.covers(data),
        size: None,
        last_backup: backups::last_backup(tables, record, data).filter(|_| !is_left),
    }
}

/// Describes the data of claims, by service and slot. Shared data is only listed where it was used last.
fn summaries<'a>(tables: &Tables, records: impl Iterator<Item = &'a ClusterClaim>) -> Vec<DataSummary> {
    let all = records.flat_map(|record| record.claim.all_data().map(|data| summary(tables, record, data)));
    let mut all: Vec<_> = all.filter(|one| !one.data.is_shared || one.state != DataState::LeftBehind).collect();

    all.sort_by_cached_key(|one| (one.owner.clone(), one.data.target.clone(), one.node_name.clone()));
    all
}

fn summaries_by(tables: &Tables, index: RecordIndex, key: &str) -> Vec<DataSummary> {
    summaries(tables, tables.claims().by(index, key).map(AsRef::as_ref))
}

impl ControlApi {
    /// Returns all that a project's services have written, without sizes. It may have no services any longer.
    pub fn project_data(&self, project: &str) -> Vec<DataSummary> {
        self.inner.store.view(|tables| summaries_by(tables, RecordIndex::Project, project))
    }

    /// Returns the claims on the volume or the path that a user has named.
    pub fn data_named(&self, name: &str) -> Vec<DataSummary> {
        let mut all = self.inner.store.view(|tables| summaries(tables, tables.claims().iter().map(AsRef::as_ref)));
        all.retain(|one| one.data.is_named(name));
        all
    }

    /// Waits until a node has reported a claim on this volume or path.
    #[hoist_toolbox::boxed]
    pub async fn wait_for_claim(&self, source: &str) {
        self.inner.store.wait_for(|tables| (!claims::on_source(tables, source).is_empty()).then_some(())).await;
    }

    /// Returns the node with the copy of a volume that tasks use.
    pub fn node_of_volume(&self, name: &str) -> Option<Arc<Node>> {
        self.inner.store.view(|tables| tables.nodes().get(inventory::holders(tables, name).next_back()?).cloned())
    }

    /// Returns what only one node has.
    pub fn node_data(&self, node: &NodeId) -> NodeData {
        self.inner.store.view(|tables| {
            let mut data = summaries_by(tables, RecordIndex::Node, node.as_str());
            data.retain(|one| !one.data.is_shared && one.state != DataState::LeftBehind);
            data.retain(|one| !inventory::is_replaceable(tables, &one.data.source, node));

            let jobs = tables.jobs().iter();
            let here = jobs.filter(|job| job.status.files.as_ref().is_some_and(|files| files.node == *node));
            NodeData { data, sessions: here.map(|job| format!("{}/{}", job.user, job.spec.name)).collect() }
        })
    }

    /// Returns the removed services of a project that still claim anonymous volumes, by node.
    pub fn abandoned_anonymous_volumes(&self, project: &str, services: &[String]) -> BTreeMap<NodeId, Vec<ServiceId>> {
        self.inner.store.view(|tables| {
            let mut abandoned: BTreeMap<NodeId, Vec<ServiceId>> = BTreeMap::new();
            for record in claims::abandoned(tables, project, services) {
                if record.claim.all_data().any(|data| data.kind == DataKind::AnonymousVolume) {
                    abandoned.entry(record.node.clone()).or_default().push(record.claim.service.clone());
                }
            }
            abandoned
        })
    }

    /// Lets nodes delete the anonymous volumes of these removed services, for as long as the order holds.
    pub fn order_anonymous_deletion<'a>(
        &self,
        services: impl Iterator<Item = &'a ServiceId>,
        client: Option<&Sender<ProjectEvent>>,
    ) -> Arc<DeletionOrder> {
        let order = self.inner.deletions.begin(client);
        services.for_each(|id| order.add(id.as_str()));
        order
    }

    /// Returns warnings about the data of a service that was just created or changed.
    pub fn data_warnings(&self, service: &Service) -> Vec<String> {
        self.inner.store.view(|tables| data_notices::of_change(tables, service))
    }

    /// Gives up data that has gone with its node, or that no node has reported. Returns whether there was any.
    #[hoist_toolbox::boxed]
    pub async fn forget_lost_data(&self, name: &str, node: Option<&NodeId>) -> Result<bool, ControlError> {
        let is_chosen = |id: &NodeId| node.is_none_or(|node| node == id);
        let update = self.inner.store.update(|tx| {
            let claimed = claims::on_source(tx, name).into_iter().map(|record| &record.node);
            let removed: BTreeSet<NodeId> =
                claimed.filter(|id| is_chosen(id) && tx.nodes().get(id).is_none()).cloned().collect();
            if let Some(id) = tx.volumes().named(name).filter(|_| !removed.is_empty()).map(|volume| volume.id.clone()) {
                tx.modify::<ClusterVolume>(&id, |volume| volume.replaced_on.extend(removed))?;
            }
            let has_ended_claims =
                claims::record::end_lost(tx, |record, data| data.is_named(name) && is_chosen(&record.node))?;

            let volume = tx.volumes().named(name).filter(|volume| volume.vanished_from.as_ref().is_some_and(is_chosen));
            let vanished = volume.map(|volume| volume.id.clone());
            if let Some(id) = &vanished {
                tracing::info!(volume = name, "a volume that had vanished was given up");
                tx.modify::<ClusterVolume>(id, |volume| volume.vanished_from = None)?;
            }
            Ok(has_ended_claims || vanished.is_some())
        });
        update.await
    }
}
