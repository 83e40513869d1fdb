//! The orchestrator's loop: the first pass handles everything, later ones only what changed.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use hoist_proto::{
    clock::Timestamp,
    id::{NetworkId, NodeId, ServiceId, TaskId, VolumeId},
    label::PROJECT,
    spec::{
        ClusterClaim, ClusterNetwork, ClusterVolume, FileContent, Node, Revision, Service, ServiceLifecycle,
        ServiceMode, Task, TaskSpec, TaskState, UpdateConfig, UpdateOrder, UpdateState,
    },
};
use hoist_store::{Commit, RecordIndex, Store, StoreError, Tables, WatchWakeup};
use tokio_util::sync::CancellationToken;

use super::{ReconcileStep, decide, decide::displaced};
use crate::{
    claims,
    marks::REPLACED_LABEL,
    placement::{bridges, checkpoints},
    routes,
    sweep::SweepTimer,
    tasks::is_lost,
};

/// Maximum number of steps in one transaction: all steps of a large change would not fit into one entry of the log.
pub(super) const MAX_STEPS_PER_TRANSACTION: usize = 2000;

/// The services that the next pass handles.
#[derive(Debug, Default)]
struct DirtyServices {
    everything: bool,
    services: BTreeSet<ServiceId>,
    /// Whether a network, volume, secret or config may have lost its last user.
    unused: bool,
}

/// State kept between passes, so that the cost of a change depends on its size, not on the cluster's.
#[derive(Debug, Default)]
struct OrchestratorState {
    /// The services that depend on the one with this name.
    dependents: BTreeMap<String, BTreeSet<ServiceId>>,
    /// Services that must be checked again at a certain time, even if nothing changes until then.
    alarms: BTreeMap<ServiceId, Timestamp>,
    /// Services for which it matters whether a waiting task gets a node.
    await_placement: BTreeSet<ServiceId>,
    /// The services that wait for this one to end or start. They are checked at its next change.
    waiting: BTreeMap<ServiceId, BTreeSet<ServiceId>>,
}

impl OrchestratorState {
    fn of(tables: &Tables) -> Self {
        let mut memory = Self::default();
        tables.services().iter().for_each(|service| memory.learn(service));
        memory
    }

    fn learn(&mut self, service: &Service) {
        for dependency in &service.spec.depends_on {
            self.dependents.entry(dependency.service.clone()).or_default().insert(service.id.clone());
        }
    }

    fn forget(&mut self, service: &Service) {
        for dependency in &service.spec.depends_on {
            if let Some(dependents) = self.dependents.get_mut(&dependency.service) {
                dependents.remove(&service.id);
                if dependents.is_empty() {
                    self.dependents.remove(&dependency.service);
                }
            }
        }
    }

    /// Returns the time of the first alarm.
    fn next(&self) -> Option<Timestamp> {
        self.alarms.values().min().copied()
    }
}

impl DirtyServices {
    fn everything() -> Self {
        Self { everything: true, services: BTreeSet::new(), unused: true }
    }

    fn note(&mut self, memory: &mut OrchestratorState, tables: &Tables, commit: &Commit) {
        for event in &commit.events {
            if let Some((before, after)) = event.of::<Task>() {
                self.unused |= after.is_none();
                let was_waiting = before.is_some_and(|task| task.status.state < TaskState::Assigned);
                if let Some(placed) = after.filter(|task| was_waiting && task.status.state >= TaskState::Assigned) {
                    self.neighbours(tables, placed);
                }
                if before.zip(after).is_some_and(|(before, after)| is_routine(memory, tables, before, after)) {
                    continue;
                }
                if let Some(task) = after.or(before) {
                    self.service(memory, tables, &task.service, &task.service_name);
                }
            } else if let Some((before, after)) = event.of::<Service>() {
                self.unused = true;
                // This may change whether another service ends.
                self.services.extend(std::mem::take(&mut memory.waiting).into_values().flatten());
                if let Some(service) = before {
                    memory.forget(service);
                    self.dependencies(tables, service);
                }
                if let Some(service) = after {
                    memory.learn(service);
                }
                if let Some(service) = after.or(before) {
                    self.service(memory, tables, &service.id, &service.spec.name);
                }
            } else if let Some((before, after)) = event.of::<Node>() {
                self.unused |= after.is_none();
                if let Some(node) = after.or(before) {
                    self.node(tables, &node.id);
                }
            } else if event.of::<ClusterNetwork>().is_some() || event.of::<ClusterVolume>().is_some() {
                self.unused = true;
            } else if let Some((before, _)) = event.of::<ClusterClaim>() {
                self.unused |= before.is_some();
            } else if let Some((_, after)) = event.of::<Revision>() {
                self.unused |= after.is_none();
            }
        }
    }

    /// Marks a service, those that depend on it, and those that it depends on (they stop after it).
    fn service(&mut self, memory: &mut OrchestratorState, tables: &Tables, id: &ServiceId, name: &str) {
        self.services.insert(id.clone());
        self.services.extend(memory.waiting.remove(id).unwrap_or_default());
        self.services.extend(memory.dependents.get(name).into_iter().flatten().cloned());
        if let Some(service) = tables.services().get(id) {
            self.dependencies(tables, service);
        }
    }

    fn dependencies(&mut self, tables: &Tables, service: &Service) {
        let names = service.spec.depends_on.iter().map(|dependency| &dependency.service);
        self.services.extend(names.filter_map(|name| tables.services().named(name)).map(|other| other.id.clone()));
    }

    /// Marks the services that may have to follow a task to its node.
    fn neighbours(&mut self, tables: &Tables, task: &Task) {
        self.services.extend(bridges::neighbours(tables, task).into_iter().map(|service| service.id.clone()));
    }

    /// Marks the services that have tasks on a node, their neighbours, and all global services.
    fn node(&mut self, tables: &Tables, id: &NodeId) {
        tables.active_tasks_on(id).for_each(|task| self.neighbours(tables, task));
        self.services.extend(tables.tasks_on(id).map(|task| task.service.clone()));
        let global =
            |service: &&Arc<Service>| matches!(service.spec.mode, ServiceMode::Global | ServiceMode::GlobalJob);
        self.services.extend(tables.services().iter().filter(global).map(|service| service.id.clone()));
    }
}

/// Returns whether a task has only made normal progress. That is most of what happens to tasks, and needs no decision.
fn is_routine(memory: &OrchestratorState, tables: &Tables, before: &Task, after: &Task) -> bool {
    let (from, to) = (before.status.state, after.status.state);
    let onward = from <= to && to <= TaskState::Running;
    if !onward
        || memory.await_placement.contains(&after.service)
        || before.desired != after.desired
        || !Arc::ptr_eq(&before.spec, &after.spec)
    {
        return false;
    }
    let Some(service) = tables.services().get(&after.service) else { return false };
    // The node may have been lost or drained just as the task was assigned to it.
    let came = before.node != after.node;
    if came && (is_lost(tables, after) || displaced(tables, service, after).is_some()) {
        return false;
    }
    // The predecessor of a routed task waits until that is prepared, or serves.
    if after.spec.route_port.is_some() && to >= TaskState::Ready {
        return false;
    }
    to < TaskState::Running || is_settled(memory, service, after)
}

/// Returns whether nothing waits for the service's tasks to run: no update, no successor, no other service.
fn is_settled(memory: &OrchestratorState, service: &Service, task: &Task) -> bool {
    let spec = &service.spec;
    let start_first = |config: &UpdateConfig| config.order == UpdateOrder::StartFirst;
    spec.lifecycle == ServiceLifecycle::Running
        && matches!(spec.mode, ServiceMode::Replicated { .. } | ServiceMode::Global)
        && task.spec_hash == service.spec_hash
        && service.update.as_ref().is_none_or(|update| update.state == UpdateState::Completed)
        && !spec.update.iter().chain(&spec.rollback).any(start_first)
        && !memory.dependents.contains_key(&spec.name)
}

/// Runs until cancelled; fails only if the store does.
pub(crate) async fn run(store: Store, cancel: CancellationToken) -> Result<(), StoreError> {
    let (mut memory, mut watch) = store.watch(OrchestratorState::of);
    let mut dirty = DirtyServices::everything();
    let mut sweep = SweepTimer::new("orchestrator");
    loop {
        let retry = match pass(&store, std::mem::take(&mut dirty), &mut memory, &mut sweep).await? {
            PassOutcome::Done { later } if !later.is_empty() => {
                dirty.services = later;
                continue;
            }
            PassOutcome::Done { .. } => None,
            PassOutcome::Failed(at) => Some(at),
        };
        if cancel.is_cancelled() {
            return Ok(());
        }
        let timer = sleep_until(store.clock().now(), retry.or(memory.next()));
        tokio::select! {
            biased;
            () = cancel.cancelled() => return Ok(()),
            () = timer => match retry {
                Some(_) => dirty = DirtyServices::everything(),
                None => {
                    let now = store.clock().now();
                    let due = memory.alarms.iter().filter(|(_, at)| **at <= now).map(|(id, _)| id.clone());
                    dirty.services.extend(due);
                }
            },
            woken = watch.next() => match woken {
                WatchWakeup::Commits(commits) => store.view(|tables| {
                    commits.iter().for_each(|commit| dirty.note(&mut memory, tables, commit));
                    if retry.is_some() {
                        dirty = DirtyServices::everything();
                    }
                }),
                WatchWakeup::Resync => {
                    memory = store.view(OrchestratorState::of);
                    dirty = DirtyServices::everything();
                }
                WatchWakeup::Closed => return Ok(()),
            },
            () = sweep.due() => {
                memory = store.view(OrchestratorState::of);
                dirty = DirtyServices::everything();
                sweep.begin(&store, &watch);
            }
        }
    }
}

async fn sleep_until(now: Timestamp, wake: Option<Timestamp>) {
    match wake {
        Some(at) => {
            let wait = Duration::try_from(at.duration_since(now)).unwrap_or(Duration::ZERO);
            tokio::time::sleep(wait).await;
        }
        None => std::future::pending().await,
    }
}

/// The result of a pass.
#[derive(Debug)]
enum PassOutcome {
    /// The pass succeeded; `later` are the services that did not fit into the transaction.
    Done { later: BTreeSet<ServiceId> },
    /// The log could not be written; the whole pass must be retried.
    Failed(Timestamp),
}

/// Handles the dirty services in one transaction.
async fn pass(
    store: &Store,
    dirty: DirtyServices,
    memory: &mut OrchestratorState,
    sweep: &mut SweepTimer,
) -> Result<PassOutcome, StoreError> {
    if !dirty.everything && dirty.services.is_empty() && !dirty.unused {
        return Ok(PassOutcome::Done { later: BTreeSet::new() });
    }
    let now = store.clock().now();
    let outcome = store
        .update(|tx| {
            let services: Vec<_> = if dirty.everything {
                tx.services().iter().cloned().collect()
            } else {
                dirty.services.iter().filter_map(|id| tx.services().get(id)).cloned().collect()
            };
            let mut alarms = Vec::new();
            let mut lines = Vec::new();
            let (mut left, mut later) = (MAX_STEPS_PER_TRANSACTION, BTreeSet::new());
            for service in services {
                if left == 0 {
                    later.insert(service.id.clone());
                    continue;
                }
                // The rollback of another service in this pass may have changed it.
                let Some(service) = tx.services().get(&service.id).cloned() else { continue };

                let decision = decide(tx, &service, now, &mut TaskId::random);
                if decision.steps.len() > left {
                    // The next pass decides again from the new state, and so produces the remaining steps.
                    later.insert(service.id.clone());
                }
                for step in decision.steps.into_iter().take(left) {
                    lines.push(step.log_line());
                    step.write(tx)?;
                    left -= 1;
                }
                alarms.push((service.id.clone(), decision.wake, decision.awaits_placement, decision.awaits));
            }
            if dirty.unused {
                for step in unused(tx) {
                    lines.push(step.log_line());
                    step.write(tx)?;
                }
            }
            // A task without a check becomes ready by an alarm, also if its update cannot complete.
            checkpoints::note_readiness(tx)?;
            sweep.end(tx);
            Ok::<_, StoreError>((alarms, later, lines))
        })
        .await;
    let Some((alarms, later, lines)) = crate::retry::wait_for_log(outcome, "orchestrator").await? else {
        return Ok(PassOutcome::Failed(now));
    };
    lines.iter().for_each(|line| line.log());

    if dirty.everything {
        memory.alarms.clear();
        memory.await_placement.clear();
    }
    for id in &dirty.services {
        memory.alarms.remove(id);
        memory.await_placement.remove(id);
    }
    for (id, at, awaits_placement, awaits) in alarms {
        for first in awaits {
            memory.waiting.entry(first).or_default().insert(id.clone());
        }
        memory.alarms.extend(at.map(|at| (id.clone(), at)));
        memory.await_placement.extend(awaits_placement.then_some(id));
    }
    Ok(PassOutcome::Done { later })
}

/// Runs one pass over everything; returns the time of the first alarm.
#[cfg(test)]
pub(crate) async fn pass_over_all(store: &Store) -> Result<Option<Timestamp>, StoreError> {
    let mut memory = OrchestratorState::default();
    pass(store, DirtyServices::everything(), &mut memory, &mut SweepTimer::new("test")).await?;
    Ok(memory.next())
}

/// Returns the steps that remove unneeded records: networks and volumes that are marked for removal, external ones that
/// nothing uses, and secrets and configs whose project is gone or that were replaced.
pub(crate) fn unused(tables: &Tables) -> Vec<ReconcileStep> {
    let mut steps = Vec::new();
    let networks: Vec<_> = tables.networks().iter().filter(|network| network.removing || network.external).collect();
    let is_gone = |volume: &ClusterVolume| {
        let is_missed = volume.vanished_from.is_some() || !claims::on_source(tables, &volume.spec.name).is_empty();
        !is_missed
            && volume.replaced_on.is_empty()
            && volume.nodes.iter().all(|node| tables.nodes().get(node).is_none())
    };
    // The record of a noted volume only shows where it is: keep it as long as one of these nodes exists.
    let may_go = |volume: &&Arc<ClusterVolume>| match volume.noted {
        true => is_gone(volume),
        false => volume.removing || volume.external,
    };
    let volumes: Vec<_> = tables.volumes().iter().filter(may_go).collect();
    if !networks.is_empty() || !volumes.is_empty() {
        let held = UsedResources::among(tables, &networks, &volumes);
        for network in networks {
            let in_use = held.networks.contains(&network.id);
            let named = || tables.services().iter().any(|service| service.spec.task.networks.contains(&network.id));
            if !in_use && (network.removing || !named()) {
                steps.push(ReconcileStep::RemoveNetwork {
                    network: network.id.clone(),
                    name: network.spec.name.clone(),
                });
            }
        }
        // Tasks refer to the volumes of their slots through the template, which has the same key.
        let in_use: Vec<_> = volumes.iter().filter(|volume| held.volumes.contains(&volume.id)).collect();
        let keys_in_use: BTreeSet<_> =
            in_use.iter().filter_map(|volume| volume.project.as_ref().zip(volume.key.as_ref())).collect();
        for volume in &volumes {
            let key = volume.project.as_ref().zip(volume.key.as_ref());
            let in_use = held.volumes.contains(&volume.id) || key.is_some_and(|key| keys_in_use.contains(&key));
            let named = || tables.services().iter().any(|service| service.spec.task.volumes.contains(&volume.id));
            if !in_use && (volume.removing || !named()) {
                steps.push(ReconcileStep::RemoveVolume { volume: volume.id.clone(), name: volume.spec.name.clone() });
            }
        }
    }
    let orphaned = |labels: &BTreeMap<String, String>| {
        labels.get(PROJECT).is_some_and(|project| {
            tables.services().by(RecordIndex::Project, project).next().is_none()
                && tables.tasks().by(RecordIndex::Project, project).next().is_none()
                // An `up` that replaces all services removes the old ones first, and can still be rolled back.
                && tables.revisions_of(project).is_empty()
        })
    };
    // Other projects and services may use a project's files.
    let is_unneeded = |labels: &BTreeMap<String, String>, id: &str| {
        (orphaned(labels) || labels.contains_key(REPLACED_LABEL)) && !is_file_used(tables, id)
    };
    for secret in tables.secrets().iter() {
        if is_unneeded(&secret.labels, secret.id.as_str()) {
            steps.push(ReconcileStep::RemoveSecret { secret: secret.id.clone(), name: secret.name.clone() });
        }
    }
    for config in tables.configs().iter() {
        if is_unneeded(&config.labels, config.id.as_str()) {
            steps.push(ReconcileStep::RemoveConfig { config: config.id.clone(), name: config.name.clone() });
        }
    }
    steps
}

/// The networks and volumes that tasks use.
#[derive(Default)]
struct UsedResources {
    networks: BTreeSet<NetworkId>,
    volumes: BTreeSet<VolumeId>,
}

impl UsedResources {
    /// Determines which of the given networks and volumes are in use. While a large project is being removed, its first
    /// task is enough to decide.
    fn among(tables: &Tables, networks: &[&Arc<ClusterNetwork>], volumes: &[&Arc<ClusterVolume>]) -> Self {
        let mut other_networks: BTreeSet<&NetworkId> = networks.iter().map(|network| &network.id).collect();
        let mut other_volumes: BTreeSet<&VolumeId> = volumes.iter().map(|volume| &volume.id).collect();
        let mut held = Self::default();
        for task in tables.tasks().iter() {
            held.networks.extend(task.spec.networks.iter().filter(|id| other_networks.remove(id)).cloned());
            if task.adopted.is_some() {
                // Its networks may have been recorded after the task.
                let named = task.spec.container.networks.iter().filter_map(|one| tables.networks().named(&one.network));
                held.networks.extend(named.filter(|network| network.removing).map(|network| network.id.clone()));
            }
            held.volumes.extend(task.spec.volumes.iter().filter(|id| other_volumes.remove(id)).cloned());
            if other_networks.is_empty() && other_volumes.is_empty() {
                break;
            }
        }
        held
    }
}

/// Returns whether a service, its previous definition, or a task uses this secret or config.
fn is_file_used(tables: &Tables, id: &str) -> bool {
    let has = |spec: &TaskSpec| {
        spec.container.files.iter().any(|file| matches!(&file.content, FileContent::Stored(used) if used == id))
    };
    let mut specs =
        tables.services().iter().flat_map(|service| service.previous.as_deref().into_iter().chain([&service.spec]));
    specs.any(|spec| has(&spec.task) || spec.route_files().any(|used| used == id))
        || routes::held::files(tables).any(|used| used == id)
        || tables.tasks().iter().any(|task| has(&task.spec))
}
