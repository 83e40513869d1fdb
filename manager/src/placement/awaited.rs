//! Keeps a service's reserved CPUs, memory and devices for it between two of its tasks.
//!
//! An update, a restart, a backup or a move stops a task before its successor has a node. Without this, whatever waits for
//! resources would get them in that gap, and the service would stay down until that has ended. The same goes for
//! the resources that a rollback needs back, and for those that a waiting task collects while jobs end.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use hoist_proto::{
    id::{NodeId, TaskId},
    label,
    spec::{
        Availability, ClaimOwner, JobState, MovePhase, Node, NodeState, Resources, Service, ServiceLifecycle,
        ServiceMode, ServiceSpec, Task, TaskState, UpdateState, VolumeMove,
    },
};
use hoist_scheduler::{SchedulerSnapshot, TaskRequirements, fits};
use hoist_store::Tables;

use super::{AffinityResolver, NodeAffinity, moves, partitions::is_in_partition};
use crate::{
    claims,
    tasks::{new_task, release},
};

/// Returns a stand-in for the next task of each slot that has none now, and that has its data on a node. A slot
/// whose data is being moved has one on the target.
pub(crate) fn with_data(tables: &Tables) -> Vec<Task> {
    let mut filled_by_service = BTreeMap::new();
    let mut stand_ins = Vec::new();

    for record in tables.claims().iter().filter(|record| claims::is_current(record)) {
        let owner = &record.claim.owner;
        let service = tables.services().named(&owner.service_name).filter(|service| keeps_reservations(service));
        let Some((service, node)) = service.zip(tables.nodes().get(&record.node)) else { continue };

        let filled = filled_by_service.entry(&service.id).or_insert_with(|| filled_slots(tables, service));
        let is_awaited = match service.spec.mode {
            ServiceMode::Replicated { replicas } => {
                service.spec.has_slot(owner.slot, replicas) && !filled.contains(&(owner.slot, None))
            }
            _ => owner.slot == 0 && !filled.contains(&(0, Some(&node.id))),
        };
        if !is_awaited {
            continue;
        }

        let task = new_task(service, owner.slot, Some(node.id.clone()), TaskId::random());
        if fits(&TaskRequirements::of(&task), node) {
            stand_ins.push(task);
        }
    }

    let moves = tables.automation().into_iter().flat_map(|automation| automation.moves.values());
    for moving in moves.filter(|moving| !matches!(moving.phase, MovePhase::Finishing | MovePhase::Reverting)) {
        stand_ins.extend(following(tables, moving));
    }
    stand_ins
}

/// Returns a stand-in on the target for each task with a reservation that has to follow a move.
fn following(tables: &Tables, moving: &VolumeMove) -> Vec<Task> {
    let records = moving.volumes.iter().flat_map(|name| claims::on_source(tables, name));
    let owners = records.filter(|record| record.node == moving.from).map(|record| &record.claim.owner);
    let slots: BTreeSet<&ClaimOwner> = owners.collect();

    let stand_in = |owner: &ClaimOwner| {
        let service = tables.services().named(&owner.service_name)?;
        if !keeps_reservations(service) && !has_turn_in_queue(tables, service, owner.slot) {
            return None;
        }

        let is_wanted = matches!(service.spec.mode, ServiceMode::Replicated { replicas } if service.spec.has_slot(owner.slot, replicas));

        is_wanted.then(|| new_task(service, owner.slot, Some(moving.to.clone()), TaskId::random()))
    };
    slots.into_iter().filter_map(stand_in).collect()
}

/// Returns why the services of a move would not find their reservations on its target, if so.
pub(crate) fn why_target_is_full(tables: &Tables, moving: &VolumeMove) -> Option<String> {
    why_cannot_start(tables, &following(tables, moving))
}

/// Returns why one of these stand-ins could not start on its node, if so.
pub(crate) fn why_cannot_start(tables: &Tables, followers: &[Task]) -> Option<String> {
    if followers.is_empty() {
        return None;
    }

    let mut snapshot = SchedulerSnapshot::of(tables);
    for task in with_data(tables) {
        snapshot.keep_room(&task);
    }

    followers.iter().find_map(|task| {
        let node = task.node.as_ref().and_then(|id| tables.nodes().get(id));
        let why = match node.is_none_or(|node| is_in_partition(tables, task, node)) {
            true => snapshot.place(task).err()?.to_string(),
            false => "the node is not in its partition".to_owned(),
        };
        Some(format!("service {} could not start there: {why}", task.service_name))
    })
}

/// Returns whether a node has room for a task that needs more than its predecessor. The other tasks of its project do not
/// count, as the same change may make them smaller.
pub(super) fn has_room_to_grow(tables: &Tables, before: &Task, successor: &Task) -> bool {
    let amounts = |task: &Task| {
        let resources = &task.spec.container.resources;
        (resources.reserved_nano_cpus, resources.reserved_memory)
    };
    let (cpus, memory) = amounts(before);
    let (new_cpus, new_memory) = amounts(successor);
    let Some(node) = before.node.as_ref().filter(|_| new_cpus > cpus || new_memory > memory) else { return true };

    let mut snapshot = SchedulerSnapshot::of(tables);
    let is_related = |task: &Task| task.id == before.id || task.project.is_some() && task.project == before.project;
    for task in tables.active_tasks_on(node).filter(|task| is_related(task)) {
        snapshot.apply_task_change(&task.id, None);
    }
    snapshot.keep_room(&Task { node: Some(node.clone()), ..successor.clone() })
}

/// Returns stand-ins for all that the queue has to leave to services, each with a node and the devices that are free there.
///
/// A stand-in keeps its node even if jobs fill that now, so that it gets what becomes free. `may_use` tells whether the
/// queue's rules let a replica onto a node.
pub(crate) fn placed(tables: &Tables, may_use: impl Fn(&Task, &Arc<Node>) -> bool) -> Vec<Task> {
    let mut stand_ins = with_data(tables);
    let others = without_data(tables);
    let seeking = seeking_room(tables);
    let is_updating = |service: &Arc<Service>| definition_after_failure(service).is_some();
    if stand_ins.is_empty() && others.is_empty() && seeking.is_empty() && !tables.services().iter().any(is_updating) {
        return stand_ins;
    }

    let seeking_slots: BTreeSet<_> = seeking.iter().map(|(task, _)| (&task.service, slot_of(task))).collect();
    stand_ins.retain(|task| !seeking_slots.contains(&(&task.service, slot_of(task))));

    let mut snapshot = SchedulerSnapshot::of(tables);
    for task in &mut stand_ins {
        task.devices = snapshot.place(task).map(|placed| placed.devices).unwrap_or_default();
    }

    for (service, slots) in others {
        for slot in slots {
            let task = new_task(service, slot, None, TaskId::random());
            let Ok(placed) = snapshot.place(&task) else { break };
            stand_ins.push(Task { node: Some(placed.node), devices: placed.devices, ..task });
        }
    }

    stand_ins.extend(ahead_of_jobs(tables, &mut snapshot, seeking, may_use));

    for task in for_rollbacks(tables, &stand_ins) {
        let devices = snapshot.place(&task).map(|placed| placed.devices).unwrap_or_default();
        stand_ins.push(Task { devices, ..task });
    }
    stand_ins
}

/// Returns the tasks that need room on a node, each with the nodes that may have it.
fn seeking_room(tables: &Tables) -> Vec<(&Task, NodeAffinity)> {
    let mut resolver = AffinityResolver::default();
    let mut seeking = Vec::new();

    for service in tables.services().iter().filter(|service| keeps_reservations(service)) {
        let filled = filled_slots(tables, service);
        let is_refused = |task: &&Task| {
            let waits = task.desired <= TaskState::Running && task.status.state == TaskState::Pending;
            waits && task.status.error.is_some() && !filled.contains(&slot_of(task))
        };

        for task in tables.tasks_of(&service.id).map(AsRef::as_ref) {
            if is_refused(&task) {
                seeking.push((task, resolver.find(tables, task)));
            } else if awaits_target(tables, task) {
                seeking.push((task, NodeAffinity::Anywhere));
            }
        }
    }

    let queued = tables.queued_services().flat_map(|service| tables.tasks_of(&service.id));
    for task in queued.filter(|task| awaits_target(tables, task)) {
        seeking.push((task, NodeAffinity::Anywhere));
    }
    seeking
}

/// Returns whether a task is to leave a drained node with its volume, and that move has no target yet.
fn awaits_target(tables: &Tables, task: &Task) -> bool {
    let node = task.node.as_ref().and_then(|id| tables.nodes().get(id));
    let is_drained =
        node.is_some_and(|node| node.spec.availability == Availability::Drain && node.status.state == NodeState::Ready);

    is_drained
        && is_placed(task)
        && moves::moved_with(tables, task).is_some_and(|volume| moves::move_of(tables, &volume).is_none())
}

/// Returns a stand-in for each of these tasks that fits now, or that only jobs keep from a node. Small jobs would otherwise
/// take each piece that becomes free there, and the task would never get enough at once.
fn ahead_of_jobs(
    tables: &Tables,
    snapshot: &mut SchedulerSnapshot,
    seeking: Vec<(&Task, NodeAffinity)>,
    may_use: impl Fn(&Task, &Arc<Node>) -> bool,
) -> Vec<Task> {
    if seeking.is_empty() {
        return Vec::new();
    }

    // A choice that does not depend on the jobs stays with one node and its devices while they end.
    let mut without_jobs = snapshot.clone();
    for task in tables.tasks().iter().filter(|task| task.spec.container.labels.contains_key(label::JOB)) {
        without_jobs.apply_task_change(&task.id, None);
    }

    let mut found = Vec::new();
    for (task, affinity) in seeking {
        let nodes = match affinity {
            NodeAffinity::Anywhere if task.spec.queue.is_some() => {
                let members = tables.nodes().iter().filter(|node| may_use(task, node));
                members.map(|node| Some(node.id.clone())).collect()
            }
            NodeAffinity::Anywhere | NodeAffinity::Rather(_) => vec![slot_of(task).1.cloned()],
            NodeAffinity::With { node, .. } => vec![Some(node)],
            NodeAffinity::Data { nodes, .. } => nodes.into_iter().map(Some).collect(),
            NodeAffinity::Waits(_) | NodeAffinity::Nowhere(_) => Vec::new(),
        };
        let place_in = |snapshot: &mut SchedulerSnapshot| {
            nodes.iter().find_map(|node| {
                let stand_in = Task { id: TaskId::random(), node: node.clone(), ..task.clone() };
                let placed = snapshot.place(&stand_in).ok()?;
                Some(Task { node: Some(placed.node), devices: placed.devices, ..stand_in })
            })
        };

        match place_in(snapshot) {
            Some(stand_in) => {
                without_jobs.keep_room(&stand_in);
                found.push(stand_in);
            }
            None => found.extend(place_in(&mut without_jobs)),
        }
    }
    found
}

/// Returns the definition to which a service returns if its update fails, or is returning now.
fn definition_after_failure(service: &Service) -> Option<&ServiceSpec> {
    let is_returning = service.update.as_ref().is_some_and(|update| update.state == UpdateState::RollbackStarted);
    let definition = match release::may_be_rolled_back(service) {
        true => service.previous.as_deref(),
        false => is_returning.then_some(&service.spec),
    };
    definition.filter(|spec| service.spec.lifecycle == ServiceLifecycle::Running && reserves(spec))
}

/// Returns a stand-in for what each slot of an update has reserved less than before. A rollback needs that back.
fn for_rollbacks(tables: &Tables, stand_ins: &[Task]) -> Vec<Task> {
    let mut found = Vec::new();

    for service in tables.services().iter() {
        let Some(earlier) = definition_after_failure(service) else { continue };
        let earlier = Service { spec: earlier.clone(), ..Service::clone(service) };

        let mut tasks: Vec<&Task> =
            tables.tasks_of(&service.id).map(AsRef::as_ref).filter(|task| is_placed(task)).collect();
        tasks.extend(stand_ins.iter().filter(|task| task.service == service.id));
        tasks.sort_by_key(|task| slot_of(task));

        for in_slot in tasks.chunk_by(|one, next| slot_of(one) == slot_of(next)) {
            let mut stand_in = new_task(&earlier, in_slot[0].slot, in_slot[0].node.clone(), TaskId::random());
            let resources = &mut Arc::make_mut(&mut stand_in.spec).container.resources;
            for task in in_slot {
                subtract(resources, &task.spec.container.resources);
            }
            found.push(stand_in);
        }
    }
    found
}

fn subtract(needed: &mut Resources, held: &Resources) {
    let rest = |needed: Option<u64>, held: Option<u64>| Some(needed?.saturating_sub(held.unwrap_or(0)));
    needed.reserved_nano_cpus = rest(needed.reserved_nano_cpus, held.reserved_nano_cpus);
    needed.reserved_memory = rest(needed.reserved_memory, held.reserved_memory);

    if !held.all_requests().is_empty() {
        needed.device_requests.clear();
        needed.reserved_generic.clear();
    }
}

/// Returns the slots of replicated services that have neither a task nor data, unless the scheduler has refused their task.
fn without_data(tables: &Tables) -> Vec<(&Service, Vec<u32>)> {
    let mut found = Vec::new();

    for service in tables.services().iter().filter(|service| keeps_reservations(service)) {
        let ServiceMode::Replicated { replicas } = service.spec.mode else { continue };
        let filled = filled_slots(tables, service);
        let wanted = tables.tasks_of(&service.id).filter(|task| task.desired <= TaskState::Running);
        let refused: BTreeSet<u32> = wanted.filter(|task| task.status.error.is_some()).map(|task| task.slot).collect();

        let has_data = |slot: u32| {
            claims::of_slot(tables, &ClaimOwner { service_name: service.spec.name.clone(), slot }).is_some()
        };
        let is_awaited = |slot: &u32| !filled.contains(&(*slot, None)) && !refused.contains(slot) && !has_data(*slot);

        let awaited: Vec<u32> = service.spec.slots(replicas).filter(is_awaited).collect();
        if !awaited.is_empty() {
            found.push((&**service, awaited));
        }
    }
    found
}

/// A service that is stopped or asleep gives its resources up.
fn keeps_reservations(service: &Service) -> bool {
    service.spec.lifecycle == ServiceLifecycle::Running && reserves(&service.spec)
}

/// Whether the queue has given a replica a node. It keeps the resources there, but knows nothing of a move's target.
fn has_turn_in_queue(tables: &Tables, service: &Service, slot: u32) -> bool {
    let running = tables.open_replica_jobs().filter(|job| job.status.state == JobState::Running);
    let mut replicas = running.filter_map(|job| job.spec.replica.as_ref());
    replicas.any(|replica| replica.service == service.id && replica.slot == slot)
}

/// The queue keeps the resources of its own jobs and services.
fn reserves(spec: &ServiceSpec) -> bool {
    let resources = &spec.task.container.resources;
    let is_queued = spec.task.queue.is_some() || spec.labels.contains_key(label::JOB);

    !spec.mode.is_job()
        && !is_queued
        && (resources.reserved_nano_cpus.is_some()
            || resources.reserved_memory.is_some()
            || !resources.all_requests().is_empty())
}

/// Returns the slots whose tasks have a node. A task that has exited and is not replaced fills its slot too, which then needs
/// no resources any more.
fn filled_slots<'a>(tables: &'a Tables, service: &'a Service) -> BTreeSet<(u32, Option<&'a NodeId>)> {
    tables.tasks_of(&service.id).filter(|task| is_placed(task)).map(|task| slot_of(task)).collect()
}

fn is_placed(task: &Task) -> bool {
    task.desired <= TaskState::Running && task.status.state >= TaskState::Assigned
}

/// A global service has a slot on each node.
fn slot_of(task: &Task) -> (u32, Option<&NodeId>) {
    (task.slot, task.node.as_ref().filter(|_| task.slot == 0))
}
