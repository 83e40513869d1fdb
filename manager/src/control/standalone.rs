//! The state with which a cluster's last manager continues as a single machine: its Compose projects, and nothing else.

use std::{collections::BTreeSet, sync::Arc};

use hoist_proto::{
    id::{NodeId, ServiceId},
    label::PROJECT,
    spec::{
        Attachment, Automation, Availability, BackupJob, ClaimStanding, Cluster, ClusterClaim, ClusterNetwork,
        ClusterSpec, ClusterVolume, Config, ENCRYPTED_OPTION, Job, NetworkMode, Node, NodeStatus, Queue, Revision,
        Secret, Service, ServiceLifecycle, Task,
    },
};
use hoist_store::{ArchivedAttempt, InMemoryProposer, Record, RecordIndex, StoreError, Tables, Tx, encode_snapshot};

use super::{ControlApi, ControlError, files};
use crate::hash::spec_hash;

impl ControlApi {
    /// Returns the tables for the log of this machine alone, or `None` if no project can stay. Changes nothing, and also
    /// works after the manager has stopped.
    ///
    /// # Errors
    /// Fails only if the store does.
    #[hoist_toolbox::boxed]
    pub async fn standalone_tables(&self) -> Result<Option<Vec<u8>>, ControlError> {
        let (store, node) = (&self.inner.store, &self.inner.node);
        let mut projects: BTreeSet<String> = self.projects().into_iter().map(|project| project.name).collect();
        projects.retain(|project| store.view(|tables| can_stay(tables, project, node)));
        if projects.is_empty() {
            return Ok(None);
        }

        let copy = InMemoryProposer::store(store.clock().clone());
        let snapshot = store.view_at(encode_snapshot).map_err(StoreError::from)?;
        let index = copy.restore(&snapshot).map_err(|error| ControlError::invalid(error.to_string()))?;

        let change = |tx: &mut Tx<'_>| {
            keep_projects(tx, &projects, node)?;
            close_cluster(tx, node)?;
            leave_overlays(tx)
        };
        copy.update(change).await.map_err(ControlError::from)?;
        Ok(Some(copy.view(|tables| encode_snapshot(tables, index + 1)).map_err(StoreError::from)?))
    }

    /// Returns a text for each service of a project, which changes when that service is deployed with another definition.
    pub fn project_fingerprints(&self, project: &str) -> Vec<String> {
        let fingerprint =
            |service: &Arc<Service>| Some(format!("{} {}", service.id, service.spec.compose.as_ref()?.config_hash));
        let store = &self.inner.store;
        store.view(|tables| tables.services().by(RecordIndex::Project, project).filter_map(fingerprint).collect())
    }
}

/// Returns whether a project is no stack, does not need the queue, and has all its tasks and data on this node.
fn can_stay(tables: &Tables, project: &str, node: &NodeId) -> bool {
    let services = || tables.services().by(RecordIndex::Project, project);
    if services().any(|service| service.spec.task.is_stack() || service.spec.task.queue.is_some())
        || services().all(|service| service.spec.lifecycle == ServiceLifecycle::Removed)
    {
        return false;
    }

    let tasks = || tables.tasks().by(RecordIndex::Project, project);
    let is_here = |task: &Task| task.node.as_ref() == Some(node);
    let has_moved_here = |task: &Task| {
        let mut successors = tables.tasks_of(&task.service).filter(|other| other.meta.created > task.meta.created);
        task.slot != 0 && successors.any(|other| other.slot == task.slot && is_here(other))
    };
    let runs_here = (tables.nodes().len() == 1 || tasks().any(|task| is_here(task)))
        && tasks().all(|task| task.node.is_none() || is_here(task) || has_moved_here(task));

    let is_moving = |volume: &ClusterVolume| {
        let mut moves = tables.automation().into_iter().flat_map(|automation| automation.moves.values());
        moves.any(|one| one.volumes.contains(&volume.spec.name))
    };
    let mut claims = tables.claims().by(RecordIndex::Project, project);
    let mut volumes =
        services().flat_map(|service| &service.spec.task.volumes).filter_map(|id| tables.volumes().get(id));

    runs_here
        && claims.all(|record| record.node == *node || record.standing == ClaimStanding::LeftBehind)
        && volumes.all(|volume| volume.nodes.last().is_none_or(|last| last == node) && !is_moving(volume))
}

/// Removes the records that these projects do not need.
fn keep_projects(tx: &mut Tx<'_>, projects: &BTreeSet<String>, node: &NodeId) -> Result<(), StoreError> {
    let stays = |project: Option<&String>| project.is_some_and(|project| projects.contains(project));
    retain(tx, |service: &Service| stays(service.spec.compose.as_ref().map(|origin| &origin.project)))?;
    let services: Vec<Arc<Service>> = tx.services().iter().cloned().collect();
    let ids: BTreeSet<&ServiceId> = services.iter().map(|service| &service.id).collect();

    retain(tx, |task: &Task| ids.contains(&task.service) && task.node.as_ref().is_none_or(|own| own == node))?;
    retain(tx, |revision: &Revision| projects.contains(&revision.project))?;
    retain(tx, |record: &ClusterClaim| record.node == *node)?;
    retain(tx, |job: &BackupJob| job.phase.is_final())?;
    retain(tx, |_: &Job| false)?;
    retain(tx, |_: &ArchivedAttempt| false)?;
    retain(tx, |_: &Queue| false)?;
    retain(tx, |_: &Attachment| false)?;

    let specs = || services.iter().map(|service| &service.spec.task);
    let is_used = |file: &str| services.iter().any(|service| files::uses(service, file));
    retain(tx, |secret: &Secret| stays(secret.labels.get(PROJECT)) || is_used(secret.id.as_str()))?;
    retain(tx, |config: &Config| stays(config.labels.get(PROJECT)) || is_used(config.id.as_str()))?;
    retain(tx, |network: &ClusterNetwork| {
        stays(network.project.as_ref()) || specs().any(|spec| spec.networks.contains(&network.id))
    })?;
    retain(tx, |volume: &ClusterVolume| {
        stays(volume.project.as_ref()) || specs().any(|spec| spec.volumes.contains(&volume.id))
    })?;

    modify_all(tx, |automation: &mut Automation| {
        automation.moves.clear();
        automation.failed_moves.clear();
        automation.checkpoints.retain(|service, _| ids.contains(service));
    })
}

/// Forgets the other nodes and the cluster's keys. Its id stays, because backups are recognised by it.
fn close_cluster(tx: &mut Tx<'_>, node: &NodeId) -> Result<(), StoreError> {
    modify_all(tx, |cluster: &mut Cluster| {
        cluster.pki = None;
        cluster.spec = ClusterSpec::default();
        cluster.mesh_by_hand = false;
    })?;

    retain(tx, |other: &Node| other.id == *node)?;
    modify_all(tx, |own: &mut Node| {
        own.spec.availability = Availability::Active;
        own.status = NodeStatus { state: own.status.state, since: own.status.since, ..NodeStatus::default() };
        own.address.clear();
        own.data_address.clear();
        own.raft = None;
        own.mesh_address = None;
        own.mesh_address6 = None;
    })?;

    modify_all(tx, |volume: &mut ClusterVolume| {
        let ClusterVolume { nodes, replaced_on, foreign_on, empty_on, unreported_by, generations, .. } = volume;
        generations.retain(|other, _| other == node);
        for list in [nodes, replaced_on, foreign_on, empty_on, unreported_by] {
            list.retain(|other| other == node);
        }
    })
}

/// Turns overlay networks into bridges, and has the containers on them or on the routing mesh recreated.
fn leave_overlays(tx: &mut Tx<'_>) -> Result<(), StoreError> {
    modify_all(tx, |network: &mut ClusterNetwork| {
        if network.spans_nodes() {
            network.allocation = None;
            network.spec.driver.clear();
            network.spec.options.remove(ENCRYPTED_OPTION);
        }
    })?;
    modify_all(tx, |service: &mut Service| {
        service.virtual_ips.clear();
        service.mesh = None;
    })?;

    let connected: BTreeSet<&String> =
        tx.tasks().iter().filter(|task| !task.addresses.is_empty()).map(|task| &task.name).collect();
    let is_affected = |task: &Task| match &task.spec.container.network_mode {
        NetworkMode::Container(owner) => connected.contains(owner),
        _ => !task.addresses.is_empty(),
    };
    let affected: BTreeSet<ServiceId> =
        tx.tasks().iter().filter(|task| is_affected(task)).map(|task| task.service.clone()).collect();

    affected.iter().try_for_each(|service| recreate_containers(tx, service))
}

/// Replaces a service's running containers now, and the others when they next start.
///
/// A rolling update would never end, because the bridge can be created only when all containers have left the overlay. So
/// their tasks are forgotten, and the agent removes them together.
fn recreate_containers(tx: &mut Tx<'_>, id: &ServiceId) -> Result<(), StoreError> {
    let mut hash = String::new();
    tx.modify::<Service>(id, |service| {
        service.spec.task.force_update += 1;
        service.spec.task.renew_anon_volumes = false;
        service.spec_hash = spec_hash(&service.spec);
        hash.clone_from(&service.spec_hash);
    })?;

    let tasks: Vec<Arc<Task>> = tx.tasks_of(id).cloned().collect();
    let active: BTreeSet<u32> =
        tasks.iter().filter(|task| !task.status.state.is_final()).map(|task| task.slot).collect();
    for task in tasks {
        if active.contains(&task.slot) {
            tx.remove::<Task>(&task.id)?;
            continue;
        }
        tx.modify::<Task>(&task.id, |task| {
            task.addresses.clear();
            task.adopted = None;
            task.spec_hash = hash.clone().into();
        })?;
    }
    Ok(())
}

fn retain<T: Record>(tx: &mut Tx<'_>, keep: impl Fn(&T) -> bool) -> Result<(), StoreError> {
    let others: Vec<Arc<T>> = tx.of::<T>().iter().filter(|record| !keep(record)).cloned().collect();
    others.iter().try_for_each(|record| tx.remove::<T>(record.id()))
}

fn modify_all<T: Record>(tx: &mut Tx<'_>, change: impl Fn(&mut T)) -> Result<(), StoreError> {
    let all: Vec<Arc<T>> = tx.of::<T>().iter().cloned().collect();
    all.iter().try_for_each(|record| tx.modify::<T>(record.id(), &change))
}
