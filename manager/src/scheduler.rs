//! Assigns pending tasks to nodes: the loop around `hoist-scheduler`.

use std::{collections::BTreeSet, sync::Arc};

use hoist_proto::{
    clock::Timestamp,
    id::{NodeId, TaskId},
    label,
    spec::{Automation, BackupJob, ClusterClaim, ClusterVolume, Node, NodeState, Service, Task, TaskState},
};
use hoist_scheduler::{NoSuitableNode, SchedulerSnapshot, TaskPlacement};
use hoist_store::{Commit, Store, StoreError, Tables, Tx, WatchWakeup};
use tokio_util::sync::CancellationToken;

use crate::{
    claims,
    placement::{
        AffinityResolver, NodeAffinity, awaited, checkpoints, data, place_with_data, volumes, why_predecessor_stays,
    },
    sweep::SweepTimer,
    tasks::{
        PredecessorState, awaits_queue, depends_on, dismiss_predecessor, is_lost, node_with_unknown_twin, predecessor,
        unreachable_hint,
    },
};

/// The maximum number of tasks in one transaction: more might not fit into one log entry.
const MAX_TASKS_PER_TRANSACTION: usize = 2000;

/// The loop's state between passes, so that the cost of a pass depends on what has changed.
#[derive(Debug, Default)]
struct SchedulerLoopState {
    snapshot: SchedulerSnapshot,
    /// Tasks that wait for a node and have not been looked at since something changed, oldest first.
    fresh: BTreeSet<PendingTaskKey>,
    /// Tasks for which no node was suitable; they are retried when resources are freed or a node changes.
    waiting: BTreeSet<PendingTaskKey>,
    /// Tasks that wait for another task to be created or to stop, or for the nodes to report.
    followers: BTreeSet<PendingTaskKey>,
}

/// A waiting task, ordered by its age.
type PendingTaskKey = (Timestamp, TaskId);

fn by_age(task: &Task) -> PendingTaskKey {
    (task.meta.created, task.id.clone())
}

impl SchedulerLoopState {
    fn of(tables: &Tables) -> Self {
        let fresh =
            tables.tasks().iter().filter(|task| is_pending(task)).map(|task| by_age(task)).collect::<BTreeSet<_>>();
        Self { snapshot: SchedulerSnapshot::of(tables), fresh, ..Self::default() }
    }

    /// Applies a commit; returns `false` when the state has to be rebuilt.
    fn note(&mut self, commit: &Commit) -> bool {
        let mut roomier = false;
        for event in &commit.events {
            if let Some((before, after)) = event.of::<Task>() {
                let Some(task) = after.or(before) else { continue };
                roomier |= self.snapshot.apply_task_change(&task.id, after.map(|task| &**task));
                let id = by_age(task);
                self.fresh.append(&mut self.followers);
                if after.is_some_and(|task| is_pending(task)) {
                    // The queue may give a task another node after the first has refused it.
                    if before.is_some_and(|before| before.node != task.node) {
                        self.waiting.remove(&id);
                    }
                    if !self.waiting.contains(&id) {
                        self.fresh.insert(id);
                    }
                } else {
                    self.fresh.remove(&id);
                    self.waiting.remove(&id);
                }
            } else if let Some((_, after)) = event.of::<Node>() {
                let Some(node) = after else { return false };
                self.snapshot.apply_node_change(node);
                self.fresh.append(&mut self.followers);
                roomier = true;
            } else if event.of::<ClusterVolume>().is_some() || event.of::<ClusterClaim>().is_some() {
                // The data may be on other nodes now.
                self.fresh.append(&mut self.followers);
                roomier = true;
            } else if event.of::<BackupJob>().is_some() {
                self.fresh.append(&mut self.followers);
            } else if let Some((Some(before), Some(after))) = event.of::<Automation>() {
                if (&before.moves, &before.checkpoints) != (&after.moves, &after.checkpoints) {
                    self.fresh.append(&mut self.followers);
                }
                // A step of `undo_data` that kept failing may have succeeded.
                roomier |= before.checkpoints != after.checkpoints;
            } else if let Some((Some(before), Some(after))) = event.of::<Service>() {
                // The service's tasks may now be allowed to start without their volumes.
                roomier |= before.spec.labels != after.spec.labels;
                // Or it may no longer keep resources for its next tasks.
                roomier |= before.spec.lifecycle != after.spec.lifecycle || before.spec.mode != after.spec.mode;
                roomier |= before.spec.task.container.resources != after.spec.task.container.resources;
            }
        }
        if roomier {
            self.fresh.append(&mut self.waiting);
        }
        true
    }
}

/// Runs until cancelled; fails only when the store does.
pub(crate) async fn run(store: Store, cancel: CancellationToken) -> Result<(), StoreError> {
    let noted = store.update(volumes::note_running).await;
    crate::retry::wait_for_log(noted, "scheduler").await?;
    let (mut memory, mut watch) = store.watch(SchedulerLoopState::of);
    let mut sweep = SweepTimer::new("scheduler");
    loop {
        let outcome = place_fresh(&store, &mut memory, &mut sweep).await;
        if crate::retry::wait_for_log(outcome, "scheduler").await?.is_none() {
            // The placements in the snapshot were not written: start again from the store.
            memory = store.view(SchedulerLoopState::of);
            continue;
        }
        if !memory.fresh.is_empty() && !cancel.is_cancelled() {
            continue;
        }
        tokio::select! {
            biased;
            () = cancel.cancelled() => return Ok(()),
            wake = watch.next() => match wake {
                WatchWakeup::Commits(commits) => {
                    if !commits.iter().all(|commit| memory.note(commit)) {
                        memory = store.view(SchedulerLoopState::of);
                    }
                }
                WatchWakeup::Resync => memory = store.view(SchedulerLoopState::of),
                WatchWakeup::Closed => return Ok(()),
            },
            () = sweep.due() => {
                memory = store.view(SchedulerLoopState::of);
                sweep.begin(&store, &watch);
            }
        }
    }
}

/// Places all pending tasks in one transaction.
#[cfg(test)]
pub(crate) async fn pass(store: &Store) -> Result<(), StoreError> {
    let mut memory = store.view(SchedulerLoopState::of);
    while !memory.fresh.is_empty() {
        place_fresh(store, &mut memory, &mut SweepTimer::new("test")).await?;
    }
    Ok(())
}

async fn place_fresh(store: &Store, memory: &mut SchedulerLoopState, sweep: &mut SweepTimer) -> Result<(), StoreError> {
    if memory.fresh.is_empty() {
        return Ok(());
    }
    let mut fresh = std::mem::take(&mut memory.fresh);
    if let Some(first) = fresh.iter().nth(MAX_TASKS_PER_TRANSACTION).cloned() {
        // The remaining tasks are placed in the next transaction.
        memory.fresh = fresh.split_off(&first);
    }
    store
        .update(|tx| {
            let mut pending: Vec<_> = fresh
                .iter()
                .filter_map(|(_, id)| tx.tasks().get(id))
                .filter(|task| is_pending(task))
                .cloned()
                .collect();
            // First come, first served. Of tasks created together, those with constraints come first, as others follow
            // them to where their volumes are. Tasks of a service are placed together, which costs least.
            let key = |task: &Arc<Task>| {
                let is_free = task.spec.placement.constraints.is_empty();
                (task.meta.created, is_free, task.service_name.clone(), task.slot)
            };
            pending.sort_by_cached_key(key);
            place_all(tx, memory, pending)?;
            sweep.end(tx);
            Ok(())
        })
        .await
}

/// Places first the tasks that return to their data, and keeps the others from the resources of those that cannot yet.
fn place_all(tx: &mut Tx<'_>, memory: &mut SchedulerLoopState, pending: Vec<Arc<Task>>) -> Result<(), StoreError> {
    let mut stand_ins = awaited::with_data(tx);
    let slots: BTreeSet<_> = stand_ins.iter().map(|task| (task.service.clone(), task.slot)).collect();
    let ids: BTreeSet<_> = stand_ins.iter().map(|task| &task.service).collect();
    let services: Vec<_> = ids.into_iter().filter_map(|id| tx.services().get(id)).collect();

    // A migration may need the resources of the service that waits for it.
    let is_awaited = |task: &Arc<Task>| {
        slots.contains(&(task.service.clone(), task.slot))
            || services.iter().any(|service| depends_on(tx, service, &task.service_name))
    };
    let (returning, others): (Vec<_>, Vec<_>) = pending.into_iter().partition(is_awaited);

    let mut homes = AffinityResolver::default();
    for task in &returning {
        place(tx, memory, &mut homes, task)?;
    }
    if !returning.is_empty() {
        stand_ins = awaited::with_data(tx);
    }

    stand_ins.retain(|task| memory.snapshot.keep_room(task));
    for task in &others {
        place(tx, memory, &mut homes, task)?;
    }
    for task in &stand_ins {
        memory.snapshot.apply_task_change(&task.id, None);
    }
    Ok(())
}

fn place(
    tx: &mut Tx<'_>,
    memory: &mut SchedulerLoopState,
    homes: &mut AffinityResolver,
    task: &Task,
) -> Result<(), StoreError> {
    let now: Timestamp = tx.now();
    let snapshot = &mut memory.snapshot;
    let on =
        |snapshot: &mut SchedulerSnapshot, node: NodeId| snapshot.place(&Task { node: Some(node), ..task.clone() });
    let affinity = wait_for_predecessor(tx, task).unwrap_or_else(|| homes.find(tx, task));
    let lenders = lenders(tx, task, &affinity);

    let placed = match affinity {
        // The queue has chosen the node.
        NodeAffinity::Anywhere if let Some(node) = task.node.as_ref().filter(|_| task.spec.queue.is_some()) => {
            place_with_data(tx, snapshot, task, node).map_err(|why| why.to_string())
        }
        NodeAffinity::Anywhere => place_anywhere(snapshot, task),
        NodeAffinity::Rather(nodes) => {
            let there = nodes
                .into_iter()
                .filter(|node| task.rejected_on.last() != Some(node))
                .find_map(|node| on(snapshot, node).ok());
            there.map_or_else(|| place_anywhere(snapshot, task), Ok)
        }
        NodeAffinity::Data { nodes, data } => {
            let mut refused = None;
            let mut there = None;
            for node in nodes {
                match place_with_data(tx, snapshot, task, &node) {
                    Ok(placed) => {
                        there = Some(placed);
                        break;
                    }
                    Err(why) => drop(refused.get_or_insert((node, why))),
                }
            }
            let explain = |(node, why): (NodeId, NoSuitableNode)| data::explain(tx, &node, &data, why.reasons());
            there.ok_or_else(|| refused.map(explain).unwrap_or_default())
        }
        NodeAffinity::Nowhere(why) => Err(why),
        NodeAffinity::With { node, container } => {
            on(snapshot, node).map_err(|why| format!("must run on the node of container {container}: {why}"))
        }
        NodeAffinity::Waits(why) => return postpone(tx, memory, task, &why),
    };
    let placed = placed.or_else(|why| lenders.iter().find_map(|lender| snapshot.place_beside(task, lender)).ok_or(why));

    match placed {
        Ok(placed) => {
            let shared_paths = data::shared_paths(tx, task, &placed.node);
            let is_on_trial = checkpoints::is_on_trial(tx, task);

            dismiss_predecessor(tx, task)?;
            volumes::record_volume_nodes(tx, task, &placed.node)?;
            claims::record::note_placement(tx, task, &placed.node)?;
            homes.placed(task, &placed.node);
            tx.modify::<Task>(&task.id, |task| {
                if !shared_paths.is_empty() {
                    Arc::make_mut(&mut task.spec).shared_paths = shared_paths;
                }
                task.is_on_trial |= is_on_trial;
                task.node = Some(placed.node);
                task.devices = placed.devices;
                task.status.state = TaskState::Assigned;
                task.status.at = now;
                task.status.message = "waiting for the node's agent".into();
                task.status.error = None;
            })
        }
        // Commands, revisions and the queue take an error for a failure.
        Err(_) if awaits_nodes(&memory.snapshot) => postpone(tx, memory, task, "waiting until the nodes have reported"),
        Err(why) => {
            memory.waiting.insert(by_age(task));
            if task.status.error.as_ref() == Some(&why) {
                return Ok(());
            }
            tx.modify::<Task>(&task.id, |task| task.status.error = Some(why))
        }
    }
}

/// Returns the tasks whose reservations a `pre_start` step may share: those of the service that it prepares. They keep
/// their nodes until the step has ended, so on nodes that are full, no release could otherwise begin.
fn lenders(tables: &Tables, step: &Task, affinity: &NodeAffinity) -> Vec<Arc<Task>> {
    let prepared = step.project.as_ref().zip(step.spec.container.labels.get(label::PRE_START_OF));
    let name = prepared.map(|(project, key)| hoist_convert::service_name(project, key));
    let Some(service) = name.and_then(|name| tables.services().named(&name)) else { return Vec::new() };

    let lends = |task: &&Arc<Task>| {
        let is_placed = (TaskState::Assigned..=TaskState::Running).contains(&task.status.state);
        is_placed && task.desired <= TaskState::Running && task.node.as_ref().is_some_and(|node| affinity.allows(node))
    };
    tables.tasks_of(&service.id).filter(lends).cloned().collect()
}

/// Lets a task wait for a temporary condition, which is not a failure.
fn postpone(tx: &mut Tx<'_>, memory: &mut SchedulerLoopState, task: &Task, why: &str) -> Result<(), StoreError> {
    memory.followers.insert(by_age(task));
    if *task.status.message == *why && task.status.error.is_none() {
        return Ok(());
    }

    tx.modify::<Task>(&task.id, |task| (task.status.message, task.status.error) = (why.into(), None))
}

/// Returns whether a node has yet to contact this leader, after an election or the start of the daemon. Within seconds, it
/// is ready or late. A machine that has joined and never reported has no such deadline, so it does not count.
fn awaits_nodes(snapshot: &SchedulerSnapshot) -> bool {
    let is_own = snapshot.nodes().len() == 1;

    snapshot.nodes().any(|node| {
        let has_reported = !node.description.architecture.is_empty();
        node.status.state == NodeState::Unknown && !node.status.late && (has_reported || is_own)
    })
}

/// Returns why a task has to wait because of the one that it replaces, if it has to.
fn wait_for_predecessor(tables: &Tables, task: &Task) -> Option<NodeAffinity> {
    if task.node.is_none() && task.spec.container.labels.contains_key(label::JOB) {
        return Some(NodeAffinity::Waits("waiting for the queue to restart the whole job".into()));
    }
    if let Some(why) = why_predecessor_stays(tables, task) {
        return Some(NodeAffinity::Nowhere(why));
    }
    match predecessor(tables, task) {
        PredecessorState::NoObstacle => node_with_unknown_twin(tables, task).map(|node| match node.status.state {
            NodeState::Down => NodeAffinity::Nowhere(format!(
                "must not run twice, and may have been started before the recovery on {}",
                unreachable_hint(tables, &node.id)
            )),
            _ => NodeAffinity::Waits("waiting until all nodes have gone back to the snapshot".into()),
        }),
        PredecessorState::Returned => Some(NodeAffinity::Waits("is not needed: its predecessor's node is back".into())),
        PredecessorState::Exclusive(other) => Some(match other.node.as_ref().filter(|_| is_lost(tables, other)) {
            Some(node) => NodeAffinity::Nowhere(format!(
                "must not run twice, and may still be running on {}",
                unreachable_hint(tables, node)
            )),
            None => NodeAffinity::Waits("waiting until its predecessor has stopped".into()),
        }),
    }
}

/// Places a task on any node, avoiding if possible the nodes that have just rejected its predecessors, especially the
/// most recent one.
fn place_anywhere(snapshot: &mut SchedulerSnapshot, task: &Task) -> Result<TaskPlacement, String> {
    for first in 0..task.rejected_on.len() {
        let mut elsewhere = task.clone();
        let avoided = task.rejected_on[first..].iter().map(|node| format!("node.id!={node}"));
        Arc::make_mut(&mut elsewhere.spec).placement.constraints.extend(avoided);
        if let Ok(placed) = snapshot.place(&elsewhere) {
            return Ok(placed);
        }
    }
    snapshot.place(task).map_err(|why| why.to_string())
}

fn is_pending(task: &Task) -> bool {
    task.status.state == TaskState::Pending && task.desired <= TaskState::Running && !awaits_queue(task)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestControlPlane;

    const ON_FIRST_NODE: &str =
        "services: {web: {image: web, deploy: {placement: {constraints: [node.hostname==node1]}}}}";

    async fn change_first_node(world: &TestControlPlane, change: impl FnOnce(&mut Node) + Send) {
        let id = world.store.view(|tables| tables.nodes().iter().find(|node| node.manager).unwrap().id.clone());
        world.store.update(|tx| tx.modify::<Node>(&id, change)).await.unwrap();
    }

    /// Returns a cluster with a task for its first node, which has not contacted the leader yet.
    async fn with_silent_node(nodes: u32, architecture: &str) -> TestControlPlane {
        let world = TestControlPlane::new(nodes).await;
        change_first_node(&world, |node| {
            node.status.state = NodeState::Unknown;
            node.description.architecture = architecture.into();
        })
        .await;

        world.up(ON_FIRST_NODE).await;
        world
    }

    /// Returns the state of the only task, and whether it has an error.
    async fn outcome(world: &TestControlPlane) -> (TaskState, bool) {
        world.settle().await;
        let status = world.store.view(|tables| tables.tasks().iter().next().unwrap().status.clone());
        (status.state, status.error.is_some())
    }

    #[tokio::test]
    async fn a_task_waits_without_an_error_for_a_node_that_is_about_to_report() {
        for (nodes, architecture) in [(1, ""), (3, "x86_64")] {
            let world = with_silent_node(nodes, architecture).await;
            assert_eq!(outcome(&world).await, (TaskState::Pending, false));

            change_first_node(&world, |node| node.status.state = NodeState::Ready).await;
            assert_eq!(outcome(&world).await, (TaskState::Assigned, false));
        }
    }

    #[tokio::test]
    async fn the_wait_ends_when_the_node_is_late() {
        let world = with_silent_node(3, "x86_64").await;
        assert_eq!(outcome(&world).await, (TaskState::Pending, false));

        change_first_node(&world, |node| node.status.late = true).await;
        assert_eq!(outcome(&world).await, (TaskState::Pending, true));
    }

    #[tokio::test]
    async fn no_task_waits_for_a_machine_that_has_joined_and_never_reported() {
        let world = with_silent_node(3, "").await;
        assert_eq!(outcome(&world).await, (TaskState::Pending, true));
    }
}
