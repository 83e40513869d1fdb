//! The networks of projects that were deployed before their machine had a cluster.
//!
//! Such a network exists on each node by itself, and the next `up` replaces it. A drain or a lost node may spread its
//! containers before that, and they then cannot find each other. So the leader replaces it as soon as that has happened.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use hoist_proto::{
    id::NetworkId,
    spec::{ClusterNetwork, NetworkSpec, OVERLAY_DRIVER, RecordMeta, Service, ServiceLifecycle, Task, TaskState},
};
use hoist_store::{Tables, Tx};
use hoist_toolbox::chain;

use super::{ControlApi, ControlError, plan::exact_image};
use crate::{hash::spec_hash, networks::is_cluster, placement, tasks::is_lost};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the networks that are local only because there was no other node when they were created.
fn outgrown(tables: &Tables) -> impl Iterator<Item = &Arc<ClusterNetwork>> {
    let has_several_nodes = is_cluster(tables) && tables.nodes().len() > 1;
    let is_local = |network: &ClusterNetwork| {
        network.project.is_some() && !network.external && !network.removing && network.spec.driver.is_empty()
    };
    tables.networks().iter().filter(move |network| has_several_nodes && is_local(network))
}

fn users<'a>(tables: &'a Tables, network: &'a NetworkId) -> impl Iterator<Item = &'a Arc<Service>> {
    let staying = tables.services().iter().filter(|service| service.spec.lifecycle != ServiceLifecycle::Removed);
    staying.filter(|service| service.spec.task.networks.contains(network))
}

/// Returns whether a network has containers on several nodes.
fn is_split(tables: &Tables, network: &ClusterNetwork) -> bool {
    let has_container = |task: &&Arc<Task>| {
        task.desired <= TaskState::Running && !task.status.state.is_final() && !is_lost(tables, task)
    };
    let tasks = users(tables, &network.id).flat_map(|service| tables.tasks_of(&service.id)).filter(has_container);

    tasks.filter_map(|task| task.node.as_ref()).collect::<BTreeSet<_>>().len() > 1
}

/// Replaces a network by one that spans nodes, and with it the containers of its services. Nothing else about them changes.
fn widen(tx: &mut Tx<'_>, local: &ClusterNetwork) -> Result<(), ControlError> {
    let spec = NetworkSpec { driver: OVERLAY_DRIVER.to_owned(), attachable: true, ..local.spec.clone() };
    let wide = ClusterNetwork { id: NetworkId::random(), meta: RecordMeta::default(), spec, ..local.clone() };

    let mut services: Vec<Service> = users(tx, &local.id).map(|service| Service::clone(service)).collect();
    for service in &mut services {
        service.spec.task.image = exact_image(tx, service);
        for definition in service.previous.as_deref_mut().into_iter().chain([&mut service.spec]) {
            definition.task.networks.iter_mut().filter(|id| **id == local.id).for_each(|id| *id = wide.id.clone());
        }
        service.spec_hash = spec_hash(&service.spec);
        placement::check_change(tx, service).map_err(ControlError::Precondition)?;
    }

    tx.remove::<ClusterNetwork>(&local.id)?;
    tx.put(wide)?;
    for service in services {
        keep_results(tx, &service)?;
        tx.put(service)?;
    }
    Ok(())
}

/// Keeps the tasks that have completed, such as migrations, from running again for a changed definition.
fn keep_results(tx: &mut Tx<'_>, changed: &Service) -> Result<(), ControlError> {
    let Some(before) = tx.services().get(&changed.id).cloned() else { return Ok(()) };
    let completed = tx
        .tasks_of(&changed.id)
        .filter(|task| task.status.state == TaskState::Complete && task.spec_hash == before.spec_hash);

    for id in completed.map(|task| task.id.clone()).collect::<Vec<_>>() {
        tx.modify::<Task>(&id, |task| task.spec_hash = changed.spec_hash.as_str().into())?;
    }
    Ok(())
}

impl ControlApi {
    /// Replaces the networks that have become split, for as long as this manager leads.
    pub async fn mend_split_networks(&self) {
        let store = &self.inner.store;
        let mut last_error = None;

        loop {
            store.wait_for(|tables| outgrown(tables).next().map(drop)).await;

            let mend = |tx: &mut Tx<'_>| {
                let Some(split) = outgrown(tx).find(|network| is_split(tx, network)).cloned() else { return Ok(None) };
                widen(tx, &split).map(|()| Some(split.spec.name.clone()))
            };
            match store.update(mend).await {
                Ok(None) => {}
                Ok(Some(network)) => tracing::info!(network, "a network now spans nodes, because its containers do"),
                // A move of a service's data often has to end first.
                Err(error) => {
                    let error = chain(&error);
                    if last_error.replace(error.clone()).as_ref() != Some(&error) {
                        tracing::warn!(error, "cannot yet replace a network whose containers are on several nodes");
                    }
                }
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}
