//! The networks of projects that were deployed before their machine had a cluster.
//!
//! Such a network exists on each node by itself, and the next `up` replaces it. A drain or a lost node may spread its
//! containers before that, and they then cannot find each other. So the leader replaces it as soon as that has happened.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use hoist_proto::{
    id::{NetworkId, TaskId},
    spec::{ClusterNetwork, NetworkSpec, OVERLAY_DRIVER, RecordMeta, Service, ServiceLifecycle, Task, TaskState},
};
use hoist_store::{Tables, Tx};
use hoist_toolbox::chain;

use super::{ControlApi, ControlError, plan::exact_image};
use crate::{
    networks::{is_cluster, replacement},
    placement,
    tasks::{is_lost, unfinished_one_shot},
};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the networks that are local only because there was no other node when they were created.
fn local_networks(tables: &Tables) -> impl Iterator<Item = &Arc<ClusterNetwork>> {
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
fn replace_by_overlay(tx: &mut Tx<'_>, local: &ClusterNetwork) -> Result<(), ControlError> {
    let spec = NetworkSpec { driver: OVERLAY_DRIVER.to_owned(), attachable: true, ..local.spec.clone() };
    let overlay = ClusterNetwork { id: NetworkId::random(), meta: RecordMeta::default(), spec, ..local.clone() };

    let moved = users(tx, &local.id).filter_map(|service| replacement::moved_to(service, &local.id, &overlay.id));
    let mut services: Vec<Service> = moved.collect();
    for service in &mut services {
        let Some(before) = tx.services().get(&service.id) else { continue };
        check_can_be_interrupted(tx, before)?;
        service.spec.task.image = exact_image(tx, before);
        placement::check_change(tx, service).map_err(ControlError::Precondition)?;
    }

    tx.remove::<ClusterNetwork>(&local.id)?;
    tx.put(overlay)?;
    Ok(services.into_iter().try_for_each(|service| replacement::store(tx, service))?)
}

/// Refuses to interrupt a migration, or an update whose writes may still have to be undone.
fn check_can_be_interrupted(tables: &Tables, service: &Service) -> Result<(), ControlError> {
    let name = &service.spec.name;
    if tables.automation().is_some_and(|automation| automation.checkpoints.contains_key(&service.id)) {
        return Err(ControlError::Precondition(format!("service {name} has an update with undo_data")));
    }

    let own: Vec<TaskId> = tables.tasks_of(&service.id).map(|task| task.id.clone()).collect();
    match unfinished_one_shot(tables, &own)
        .filter(|task| task.status.state == TaskState::Running && !is_lost(tables, task))
    {
        Some(task) => Err(ControlError::Precondition(format!("container {} has yet to complete", task.name))),
        None => Ok(()),
    }
}

impl ControlApi {
    /// Replaces the networks that have become split, for as long as this manager leads.
    pub async fn replace_split_networks(&self) {
        let store = &self.inner.store;
        let mut last_error = None;

        loop {
            store.wait_for(|tables| local_networks(tables).next().map(drop)).await;

            let replace_one = |tx: &mut Tx<'_>| {
                let Some(split) = local_networks(tx).find(|network| is_split(tx, network)).cloned() else {
                    return Ok(None);
                };
                replace_by_overlay(tx, &split).map(|()| Some(split.spec.name.clone()))
            };
            match store.update(replace_one).await {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{TestControlPlane, exited};

    const FILE: &str = "
services:
  db: {image: db}
  migrate: {image: migrate}
  web: {image: web, depends_on: {migrate: {condition: service_completed_successfully}}}
";

    async fn replace(world: &TestControlPlane) -> Result<(), ControlError> {
        let local = world.store.view(|tables| local_networks(tables).next().cloned()).unwrap();
        world.store.update(|tx| replace_by_overlay(tx, &local)).await
    }

    #[tokio::test]
    async fn a_migration_is_neither_interrupted_nor_run_again() {
        for code in [0, 1] {
            let world = TestControlPlane::new(1).await;
            world.up(FILE).await;
            world.run().await;
            world.become_swarm().await;
            world.add_node(2).await;
            let tasks_of = |name: &str| {
                let ids = |tables: &Tables| {
                    let tasks = tables.tasks().iter().filter(|task| *task.service_name == *name);
                    Vec::from_iter(tasks.filter(|task| task.desired <= TaskState::Running).map(|task| task.id.clone()))
                };
                world.store.view(ids)
            };
            let migrations = tasks_of("demo_migrate");
            let databases = tasks_of("demo_db");

            assert!(replace(&world).await.unwrap_err().to_string().contains("has yet to complete"));

            let now = world.store.clock().now();
            world.agent(|task| migrations.contains(&task.id).then(|| exited(task, code, now))).await;
            world.run().await;
            replace(&world).await.unwrap();
            world.run().await;

            assert_eq!(tasks_of("demo_migrate"), migrations, "{code}");
            assert_ne!(tasks_of("demo_db"), databases, "{code}");
        }
    }
}
