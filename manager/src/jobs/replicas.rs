//! The jobs that stand for the replicas of services with `x-hoist-queue`: what they request, and where they may run.

use std::{collections::BTreeSet, sync::Arc};

use hoist_proto::{
    clock::Timestamp,
    id::{JobId, NodeId, TaskId},
    protocol::Protocol,
    spec::{
        ContainerSpec, Job, JobResources, JobSpec, JobStatus, Node, RecordMeta, ReplicaSlot, ReservationSpec,
        ServiceSpec, Task, TaskSpec, TaskState,
    },
};
use hoist_scheduler::{SchedulerSnapshot, set_aside_device};
use hoist_store::{StoreError, Tables, Tx};

use super::{JobRequestError, QueuePassView, check, owners, site, submit::next_numbers};
use crate::{
    placement::{
        AffinityResolver, NodeAffinity, bridges, data,
        inventory::DataNodes,
        partitions::{is_in_partition, members},
        place_with_data, why_predecessor_stays,
    },
    protocol_version,
    tasks::{PredecessorState, awaits_queue, is_lost, node_name, predecessor},
};

/// Only those with the daemon's rights can create services.
const DEFAULT_USER: &str = "root";

/// Refuses a service whose replicas the queue could never start. One that asks for the same as `before` is accepted.
///
/// This goes by the recorded groups of its user, so the caller looks them up first.
pub(crate) fn check_service(
    tx: &Tx<'_>,
    service: &ServiceSpec,
    before: Option<&ServiceSpec>,
) -> Result<(), JobRequestError> {
    if service.task.queue.is_none() {
        return Ok(());
    }

    let refuse = |why: &str| JobRequestError::invalid(format!("service {}: x-hoist-queue: {why}", service.name));
    protocol_version::require(tx, Protocol::SESSIONS, "a service with x-hoist-queue")
        .map_err(JobRequestError::Precondition)?;
    let (user, mut spec) = request(tx, &service.task);
    if before
        .is_some_and(|before| before.task.queue.is_some() && is_same_request(&request(tx, &before.task), &user, &spec))
    {
        return Ok(());
    }
    if check::devices(&mut spec).is_err() {
        return Err(refuse("a replica needs a number of devices instead of all, as in gpus: [{count: 1}]"));
    }

    if let Some(why) = why_reserved_for_others(tx, service) {
        return Err(refuse(&why));
    }

    let mut view = check_rules(tx, &service.task, &user, &mut spec, tx.now()).map_err(|why| refuse(&why))?;
    view.why_unsatisfiable(tx, &spec, &user).map_or(Ok(()), |never| Err(refuse(&never.reason)))
}

/// Checks a replica's project, partition and limits against the queue's rules.
fn check_rules(
    tables: &Tables,
    task: &TaskSpec,
    user: &str,
    spec: &mut JobSpec,
    now: Timestamp,
) -> Result<QueuePassView, String> {
    if let Some(rules) = tables.queue().map(|queue| &queue.spec) {
        let is_known = spec.project.as_ref().is_none_or(|project| rules.projects.contains_key(project));
        // Root may charge any project that exists.
        if task.queue.as_ref().is_some_and(|settings| settings.user.is_some()) || !is_known {
            site::choose_project(tables, spec, user).map_err(|error| error.to_string())?;
        }
    }

    let view = QueuePassView::for_request(tables, now, spec);
    let partition = view.partition(spec.partition.as_deref())?;
    check::admit(tables, &view.specs[partition], spec, user).map_err(|error| error.to_string())?;
    Ok(view)
}

/// Returns why the queue's present rules would not let a service start a replica. One that runs or sleeps shows no sign of that.
pub fn why_queue_refuses(tables: &Tables, service: &ServiceSpec, now: Timestamp) -> Option<String> {
    service.task.queue.as_ref()?;

    let (user, mut spec) = request(tables, &service.task);
    check::devices(&mut spec).ok()?;
    check_rules(tables, &service.task, &user, &mut spec, now).err()
}

/// Warns of a change for which a running replica has to give up its turn.
pub(crate) fn lost_turn(tables: &Tables, service: &ServiceSpec) -> Option<String> {
    let before = tables.services().named(&service.name).filter(|before| before.spec.task.queue.is_some())?;
    let is_running = |task: &Task| task.desired == TaskState::Running && task.status.state == TaskState::Running;
    let (user, spec) = request(tables, &service.task);

    let loses_turn = service.task.queue.is_some()
        && tables.tasks_of(&before.id).any(|task| is_running(task))
        && !is_same_request(&request(tables, &before.spec.task), &user, &spec);
    loses_turn.then(|| {
        format!(
            "service {} asks the queue for something else, so each replica stops and waits for a new turn; after a rollback, \
             it has to wait too",
            service.name
        )
    })
}

/// Returns the user who is charged for a task, and its request to the queue.
fn request(tables: &Tables, task: &TaskSpec) -> (String, JobSpec) {
    let (settings, resources) = (task.queue.clone().unwrap_or_default(), &task.container.resources);
    let rules = tables.queue().map(|queue| &queue.spec);
    let mut spec = JobSpec {
        project: settings.project,
        // The same file works on a laptop, which has no partitions.
        partition: settings.partition.filter(|_| rules.is_some_and(|rules| !rules.partitions.is_empty())),
        priority: settings.priority,
        container: ContainerSpec { image: task.container.image.clone(), ..ContainerSpec::default() },
        tasks: 1,
        each: JobResources {
            nano_cpus: resources.reserved_nano_cpus.unwrap_or(0),
            memory: resources.reserved_memory.unwrap_or(0),
            requests: resources.all_requests(),
            ..JobResources::default()
        },
        constraints: task.placement.constraints.clone(),
        image: task.image.clone(),
        registry_auth: task.registry_auth.clone(),
        ..JobSpec::default()
    };
    if let Some(user) = &settings.user {
        // This adds the user's default project. Membership is checked before each start.
        let _ = site::choose_project(tables, &mut spec, user);
    }
    (settings.user.unwrap_or_else(|| DEFAULT_USER.to_owned()), spec)
}

fn is_same_request((own_user, own): &(String, JobSpec), user: &str, other: &JobSpec) -> bool {
    own_user == user
        && (&own.each, &own.project, &own.partition, own.priority, &own.constraints)
            == (&other.each, &other.project, &other.partition, other.priority, &other.constraints)
}

/// Returns whether a job requests what a task needs, for the same account.
pub(crate) fn is_for(tables: &Tables, job: &Job, task: &Task) -> bool {
    is_same_request(&request(tables, &task.spec), &job.user, &job.spec)
}

/// Adds a job for a task to the queue.
pub(crate) fn submit(tx: &mut Tx<'_>, task: &Task) -> Result<Arc<Job>, StoreError> {
    let (user, spec) = request(tx, &task.spec);
    let replica = ReplicaSlot { service: task.service.clone(), slot: task.slot };
    let job = Job {
        id: JobId::random(),
        meta: RecordMeta::default(),
        number: next_numbers(tx, 0)?.0,
        array: None,
        user,
        uid: None,
        spec: Arc::new(JobSpec {
            name: format!("{}.{}", task.service_name, task.slot),
            begin: seniority(tx, &replica),
            replica: Some(replica),
            ..spec
        }),
        status: JobStatus::default(),
    };
    tx.put(job.clone())?;
    Ok(Arc::new(job))
}

/// Returns since when a replica counts as waiting, if it has lost its node. It would otherwise wait behind all that its user
/// has submitted while it ran.
fn seniority(tables: &Tables, replica: &ReplicaSlot) -> Option<Timestamp> {
    let placed = tasks_of(tables, replica).filter(|task| task.node.is_some());
    let last = placed.max_by_key(|task| (task.meta.created, task.meta.version))?;
    let was_cut_off = !last.status.state.is_final() || last.status.state == TaskState::Orphaned;

    let service = tables.services().get(&replica.service)?;
    (was_cut_off && is_lost(tables, last)).then_some(service.meta.created)
}

/// Returns the tasks of a replica that are subject to the queue.
pub(crate) fn tasks_of<'a>(tables: &'a Tables, replica: &'a ReplicaSlot) -> impl Iterator<Item = &'a Arc<Task>> {
    tables.tasks_of(&replica.service).filter(|task| task.slot == replica.slot && task.spec.queue.is_some())
}

/// Returns the task of a replica that waits for a node.
pub(crate) fn waiting_task<'a>(tables: &'a Tables, replica: &'a ReplicaSlot) -> Option<&'a Arc<Task>> {
    tasks_of(tables, replica).find(|task| {
        awaits_queue(task) && task.status.state == TaskState::Pending && task.desired <= TaskState::Running
    })
}

/// Returns whether a task waits for something that Hoist itself is doing with its data.
pub(crate) fn is_held_back(tables: &Tables, task: &Task) -> bool {
    matches!(AffinityResolver::default().find(tables, task), NodeAffinity::Waits(_))
}

/// Returns whether the queue's rules let a task move to a node. A replica has no end, so later reservations count too.
pub(crate) fn may_use(tables: &Tables, task: &Task, node: &Arc<Node>, now: Timestamp) -> bool {
    is_in_partition(tables, task, node) && reservations_for_others(tables, &task.spec, node, now).is_empty()
}

/// Returns the present and later reservations of a node that are not for a replica with this definition.
pub(crate) fn reservations_for_others<'a>(
    tables: &'a Tables,
    task: &TaskSpec,
    node: &Arc<Node>,
    now: Timestamp,
) -> Vec<&'a ReservationSpec> {
    let Some(queue) = tables.queue().filter(|_| task.queue.is_some()) else { return Vec::new() };
    let (user, spec) = request(tables, task);
    let is_own = |reservation: &ReservationSpec| {
        owners::with_members(tables, &reservation.users).contains(&user)
            || spec.project.as_ref().is_some_and(|project| reservation.projects.contains(project))
    };

    let of_others =
        queue.spec.reservations.iter().filter(|reservation| now < reservation.until && !is_own(reservation));
    of_others.filter(|reservation| members(std::slice::from_ref(node), &reservation.constraints)[0]).collect()
}

/// Returns why a running replica would get no new turn beside its data, if a reservation has begun there.
fn why_reserved_for_others(tx: &Tx<'_>, service: &ServiceSpec) -> Option<String> {
    let tasks = tx.tasks_of(&tx.services().named(&service.name)?.id);
    let mut running = tasks.filter(|task| task.desired <= TaskState::Running && !task.status.state.is_final());

    running.find_map(|task| {
        let data = data::tie(tx, task)?;
        let node = tx.nodes().get(task.node.as_ref()?)?;
        let reservations = reservations_for_others(tx, &service.task, node, tx.now());
        let ReservationSpec { name, until, .. } = reservations.into_iter().find(|one| one.from <= tx.now())?;

        Some(format!(
            "this change needs a new turn in the queue, but its {data} is on node {}, which reservation {name} keeps for \
             others until {until:.0}; make the change then",
            node.display_name()
        ))
    })
}

/// Returns a task with a place on the node to which its data has gone from `former`, if that has room now. A move has kept
/// the room free, so the replica need not wait for its turn again.
pub(crate) fn beside_moved_data(tables: &Tables, task: &Task, former: &NodeId, now: Timestamp) -> Option<Task> {
    let NodeAffinity::Data { nodes, .. } = AffinityResolver::default().find(tables, task) else { return None };
    let candidates = candidate_nodes(tables, task).ok().filter(|_| !nodes.contains(former))?;
    let mut nodes = candidates.iter().filter_map(|id| tables.nodes().get(id));
    let node = nodes.find(|node| may_use(tables, task, node, now))?;

    let moved = Task { node: Some(node.id.clone()), ..task.clone() };
    let placed = SchedulerSnapshot::of(tables).place(&moved).ok()?;
    Some(Task { devices: placed.devices, ..moved })
}

/// Returns whether a task shares a bridge with other services.
pub(crate) fn has_neighbours(tables: &Tables, task: &Task) -> bool {
    !bridges::neighbours(tables, task).is_empty()
}

/// Returns a task with a place beside its neighbours on a bridge, if it is cut off from them and there is room now.
pub(crate) fn beside_neighbours(tables: &Tables, task: &Task, now: Timestamp) -> Option<Task> {
    place_on_first(tables, task, bridges::better_nodes(tables, task), now)
}

/// Returns a task with a place on another node, if its devices are set aside and its own node has no others free.
pub(crate) fn away_from_set_aside_devices(tables: &Tables, task: &Task, now: Timestamp) -> Option<Task> {
    let own = tables.nodes().get(task.node.as_ref()?)?;
    set_aside_device(task, own)?;

    let unplaced = Task { node: None, devices: Vec::new(), ..task.clone() };
    let nodes = std::iter::once(own.id.clone()).chain(candidate_nodes(tables, &unplaced).ok()?);
    place_on_first(tables, task, nodes.collect(), now).filter(|placed| placed.node != task.node)
}

/// Returns a task with a place on the first of these nodes that it may use, and that has room now.
fn place_on_first(tables: &Tables, task: &Task, nodes: Vec<NodeId>, now: Timestamp) -> Option<Task> {
    let mut allowed =
        nodes.iter().filter_map(|id| tables.nodes().get(id)).filter(|node| may_use(tables, task, node, now));

    allowed.find_map(|node| {
        let moved = Task { node: Some(node.id.clone()), devices: Vec::new(), ..task.clone() };
        let mut snapshot = SchedulerSnapshot::of(tables);

        // The scheduler has yet to see what the queue has just started or passed on.
        let is_promised =
            |other: &Task| other.desired <= TaskState::Running && other.status.state < TaskState::Assigned;
        for other in tables.tasks_on(&node.id).filter(|other| other.id != task.id && is_promised(other)) {
            snapshot.keep_room(other);
        }

        let placed = snapshot.place(&Task { id: TaskId::random(), ..moved.clone() }).ok()?;
        Some(Task { devices: placed.devices, ..moved })
    })
}

/// Returns a task's [`candidate_nodes`], with the data that binds it to them, if any does.
///
/// # Errors
/// Says why there is none, or why the queue may give it none of them.
pub(crate) fn bound_nodes(tables: &Tables, task: &Task, now: Timestamp) -> Result<DataNodes, String> {
    let nodes = candidate_nodes(tables, task)?;
    let NodeAffinity::Data { data, .. } = AffinityResolver::default().find(tables, task) else {
        return Ok(DataNodes { nodes: prefer_neighbours(tables, task, nodes, now), volumes: Vec::new() });
    };

    if !nodes.iter().filter_map(|id| tables.nodes().get(id)).any(|node| is_in_partition(tables, task, node)) {
        let names: Vec<String> = nodes.iter().map(|node| node_name(tables, node)).collect();
        return Err(format!("its {data} is on node {}, which is not in its partition", names.join(", ")));
    }
    Ok(DataNodes { nodes, volumes: vec![data.source] })
}

/// Narrows a replica's nodes to those of its neighbours on a bridge, if it can start there without waiting.
fn prefer_neighbours(tables: &Tables, task: &Task, nodes: BTreeSet<NodeId>, now: Timestamp) -> BTreeSet<NodeId> {
    let is_allowed =
        |id: &NodeId| nodes.contains(id) && tables.nodes().get(id).is_some_and(|node| may_use(tables, task, node, now));
    let closest: BTreeSet<NodeId> = bridges::closest_with_room(tables, task).into_iter().filter(is_allowed).collect();

    if closest.is_empty() { nodes } else { closest }
}

/// Returns the nodes on which the scheduler would place a task if they had room for it. The queue does not know about
/// volumes, ports and platforms.
///
/// # Errors
/// Says why there is none.
pub(crate) fn candidate_nodes(tables: &Tables, task: &Task) -> Result<BTreeSet<NodeId>, String> {
    if !matches!(predecessor(tables, task), PredecessorState::NoObstacle) {
        return Err("its last container may still be running".to_owned());
    }
    if let Some(why) = why_predecessor_stays(tables, task) {
        return Err(why);
    }
    let affinity = AffinityResolver::default().find(tables, task);
    let has_data = matches!(affinity, NodeAffinity::Data { .. });
    let bound_to = match affinity {
        NodeAffinity::Anywhere | NodeAffinity::Rather(_) => None,
        NodeAffinity::With { node, .. } => Some(vec![node]),
        NodeAffinity::Data { nodes, .. } => Some(nodes),
        NodeAffinity::Waits(why) | NodeAffinity::Nowhere(why) => return Err(why),
    };
    let mut modest = task.clone();
    let resources = &mut Arc::make_mut(&mut modest.spec).container.resources;
    (resources.reserved_nano_cpus, resources.reserved_memory) = (None, None);
    resources.device_requests.clear();
    resources.reserved_generic.clear();
    let (mut nodes, mut why_not) = (BTreeSet::new(), "no node has its volumes".to_owned());
    for node in tables.nodes().iter().filter(|node| bound_to.as_ref().is_none_or(|nodes| nodes.contains(&node.id))) {
        let mut snapshot = SchedulerSnapshot::of_nodes([(**node).clone()]);
        tables.tasks_on(&node.id).for_each(|other| _ = snapshot.apply_task_change(&other.id, Some(other)));
        let placed =
            if has_data { place_with_data(tables, &mut snapshot, &modest, &node.id) } else { snapshot.place(&modest) };
        match placed {
            Ok(_) => _ = nodes.insert(node.id.clone()),
            Err(why) => why_not = format!("node {}: {why}", node.display_name()),
        }
    }
    if nodes.is_empty() { Err(why_not) } else { Ok(nodes) }
}
