//! Decides where a task belongs: beside the container whose namespaces or mounts it shares, and where its own container
//! or its data is.

use std::collections::HashMap;

use hoist_proto::{
    id::{NodeId, ServiceId},
    label,
    spec::{
        ClaimScope, ContainerSpec, NodeState, Service, ServiceLifecycle, ServiceMode, Task, TaskState, WrittenData,
    },
};
use hoist_scheduler::{TaskRequirements, fits};
use hoist_store::{RecordIndex, Tables};

use super::{
    bridges, checkpoints,
    data::{self, DataAffinity},
    inventory, moves,
    volumes::{self, CoMountedVolumes, SlotNodeHistory},
};
use crate::{
    claims,
    tasks::{container_name, is_exclusive, is_lost, new_task, node_name, release::companion_names},
};

/// The nodes on which a task must or should run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum NodeAffinity {
    /// The task may run on any node where it fits.
    Anywhere,
    /// The task must run on this node, because the container whose namespaces or mounts it shares is there.
    With { node: NodeId, container: String },
    /// The task cannot be placed yet, for this temporary reason.
    Waits(String),
    /// The task prefers these nodes if it fits there, the most likely first, because they have something that it uses.
    Rather(Vec<NodeId>),
    /// The task must run on one of these nodes, because this data is there.
    Data { nodes: Vec<NodeId>, data: WrittenData },
    /// The task cannot be placed on any node, for this reason.
    Nowhere(String),
}

impl NodeAffinity {
    pub(crate) fn allows(&self, candidate: &NodeId) -> bool {
        match self {
            Self::Anywhere | Self::Rather(_) => true,
            Self::With { node, .. } => node == candidate,
            Self::Data { nodes, .. } => nodes.contains(candidate),
            Self::Waits(_) | Self::Nowhere(_) => false,
        }
    }

    /// Explains to users why a task goes to one node rather than another.
    pub(crate) fn explain(&self, tables: &Tables) -> Option<String> {
        let name = |id: &NodeId| node_name(tables, id);
        match self {
            _ if tables.nodes().len() < 2 => None,
            Self::Anywhere => None,
            Self::With { node, container } => Some(format!(
                "the task must run on {}, because it shares namespaces or mounts with container {container}",
                name(node)
            )),
            Self::Waits(why) | Self::Nowhere(why) => Some(format!("it {why}")),
            Self::Data { nodes, data } => {
                let names: Vec<String> = nodes.iter().map(name).collect();
                Some(format!("the task must run on the node of {data}: {}", names.join(", ")))
            }
            Self::Rather(nodes) if nodes.is_empty() => None,
            Self::Rather(nodes) => {
                let mut names: Vec<String> = Vec::new();
                for node in nodes.iter().map(name) {
                    if !names.contains(&node) {
                        names.push(node);
                    }
                }
                Some(format!(
                    "the task prefers the node of its previous container, of its project's files or of its bridge network: {}",
                    names.join(", ")
                ))
            }
        }
    }
}

/// Determines the node affinity of the tasks of one transaction.
#[derive(Debug, Default)]
pub(crate) struct AffinityResolver {
    /// The slots of the services looked up so far.
    slots: HashMap<ServiceId, SlotNodeHistory>,
    companions: CoMountedVolumes,
}

impl AffinityResolver {
    /// Records that a task was given a node.
    pub(crate) fn placed(&mut self, task: &Task, node: &NodeId) {
        if let Some(slots) = self.slots.get_mut(&task.service) {
            slots.placed(task, node);
        }
    }

    /// Returns where a task that waits for a node belongs.
    pub(crate) fn find(&mut self, tables: &Tables, task: &Task) -> NodeAffinity {
        if let Some(job) = moves::holding_job(tables, task) {
            return NodeAffinity::Waits(format!("waiting for the {} of {}", job.work.noun(), job.subject));
        }
        if let Some(volume) = volumes::all_names_of(tables, task).find(|name| moves::is_held(tables, name)) {
            return NodeAffinity::Waits(format!("waiting until its volume {volume} has been copied"));
        }
        let has_only_replaced_copy = |name: &String| {
            inventory::replaced_copies(tables, name).next().is_some()
                && inventory::holders(tables, name).next().is_none()
        };
        if let Some(volume) = volumes::names_of(tables, task).find(has_only_replaced_copy) {
            return NodeAffinity::Waits(format!(
                "waiting until a replaced copy of its volume {volume} has been set aside"
            ));
        }
        if let Some(why) = checkpoints::why_stuck(tables, &task.service) {
            return NodeAffinity::Nowhere(why);
        }
        if let Some(why) = checkpoints::why_held(tables, &task.service) {
            return NodeAffinity::Waits(why.into());
        }
        let mut with = None;
        for (container, service) in companions_of(tables, task) {
            let Some(node) = whereabouts(tables, service, task) else {
                return NodeAffinity::Waits(format!(
                    "waiting for container {container}, whose namespaces or mounts it shares"
                ));
            };
            with.get_or_insert((node, container));
        }

        let data = match &task.node {
            Some(node) => self.check_chosen_node(tables, task, node),
            None => self.find_home(tables, task),
        };
        let Some((node, container)) = with else { return data };
        match data {
            NodeAffinity::Data { nodes, data } if !nodes.contains(node) => NodeAffinity::Nowhere(format!(
                "must run beside container {container} on node {}, but its {data} is not there",
                node_name(tables, node)
            )),
            NodeAffinity::Waits(_) | NodeAffinity::Nowhere(_) => data,
            _ => NodeAffinity::With { node: node.clone(), container: container.to_owned() },
        }
    }

    /// Returns where a task belongs for the sake of its data, or else of its neighbours on a bridge.
    fn find_home(&mut self, tables: &Tables, task: &Task) -> NodeAffinity {
        match self.find_data(tables, task, claims::scope(tables, task)) {
            NodeAffinity::Rather(others) => {
                NodeAffinity::Rather([bridges::closest_nodes(self, tables, task), others].concat())
            }
            other => other,
        }
    }

    /// Checks that the node which the queue has chosen for a task still has its data: a move may have taken that since.
    fn check_chosen_node(&mut self, tables: &Tables, task: &Task, node: &NodeId) -> NodeAffinity {
        let job = task.spec.container.labels.get(label::JOB).and_then(|id| tables.jobs().get(&id.parse().ok()?));
        let is_elsewhere = if task.spec.queue.is_some() {
            let unplaced = Task { node: None, ..task.clone() };
            let home = self.find_data(tables, &unplaced, claims::scope(tables, task));
            matches!(home, NodeAffinity::Data { nodes, .. } if !nodes.contains(node))
        } else {
            job.and_then(|job| inventory::data_nodes(tables, &job.spec)).is_some_and(|data| !data.nodes.contains(node))
        };

        if is_elsewhere {
            NodeAffinity::Nowhere(format!("its data is no longer on node {}", node_name(tables, node)))
        } else {
            NodeAffinity::Anywhere
        }
    }

    /// Returns where a task belongs for the sake of its data, and that of the containers that have to run beside it.
    pub(super) fn find_data(&mut self, tables: &Tables, task: &Task, scope: ClaimScope) -> NodeAffinity {
        if task.project.is_none() && !data::may_have_data(tables, task) {
            return NodeAffinity::Anywhere;
        }

        let mut found = self.own_data(tables, task, scope);
        for follower in followers(tables, task) {
            found = match self.own_data(tables, &follower, claims::scope(tables, &follower)) {
                DataAffinity::Rather(_) => found,
                // The follower does the waiting itself.
                DataAffinity::AfterStop { node, data } => found.and(DataAffinity::On { nodes: vec![node], data }),
                theirs => found.and(theirs),
            };
        }

        match found {
            DataAffinity::On { nodes, data } => NodeAffinity::Data { nodes, data },
            DataAffinity::AfterStop { node, .. } => {
                let node = node_name(tables, &node);
                NodeAffinity::Waits(format!("waiting until its last container has stopped on node {node}"))
            }
            DataAffinity::Apart(parts) => {
                let [one, other] = parts.map(|(data, node)| format!("{data} on {}", node_name(tables, &node)));
                NodeAffinity::Nowhere(format!("waiting for its data to be on one node: {one}, {other}"))
            }
            DataAffinity::Lost(lost) => NodeAffinity::Nowhere(format!("cannot start, because its {lost}")),
            DataAffinity::Rather(near) => {
                let last = self.slots.get(&task.service).and_then(|slots| slots.left.get(&task.slot));
                NodeAffinity::Rather(near.iter().chain(last).chain(&task.spec.files_on).cloned().collect())
            }
        }
    }

    fn own_data(&mut self, tables: &Tables, task: &Task, scope: ClaimScope) -> DataAffinity {
        let slots = self.slots.entry(task.service.clone());
        let slots = slots.or_insert_with(|| SlotNodeHistory::of(tables, &task.service));
        data::find(tables, task, scope, slots, &mut self.companions)
    }
}

/// Whether the task is bound to certain nodes, so that the scheduler is not free to choose.
pub(crate) fn is_bound_to_nodes(tables: &Tables, task: &Task) -> bool {
    companions_of(tables, task).next().is_some() || data::tie(tables, task).is_some() || task.spec.files_on.is_some()
}

/// Whether a task can be neither recreated on its node nor started on another, because its node does not answer.
pub(crate) fn is_out_of_reach(tables: &Tables, task: &Task) -> bool {
    let node = task.node.as_ref().and_then(|id| tables.nodes().get(id));
    let is_away = node.is_some_and(|node| node.status.state == NodeState::Down || node.status.late);

    is_away && task.slot != 0 && (is_bound_to_nodes(tables, task) || is_exclusive(tables, task))
}

/// Returns why the task cannot move to another node, or `None` if it can.
pub(crate) fn why_bound(tables: &Tables, task: &Task) -> Option<String> {
    if let Some(volume) = moves::moved_with(tables, task) {
        let failure = tables.automation().and_then(|automation| automation.failed_moves.get(&volume));
        return failure.map(|failure| format!("its volume {volume} could not be moved: {}", failure.why));
    }
    if let Some(neighbour) = bridges::awaited_neighbour(tables, task) {
        return why_bound(tables, neighbour).map(|why| format!("it stays with {}, and {why}", neighbour.name));
    }
    if let Some(data) = data::tie(tables, task).filter(|_| task.slot != 0) {
        return Some(format!("its {data} is on this node"));
    }
    if task.spec.files_on.is_some() && task.spec.files_on == task.node {
        return Some("it mounts files of this node".to_owned());
    }
    let needs = TaskRequirements::of(task);
    let mut others = tables
        .nodes()
        .iter()
        .filter(|node| Some(&node.id) != task.node.as_ref() && node.status.state != NodeState::Down);
    (task.slot != 0 && !others.any(|node| fits(&needs, node))).then(|| "no other node is suitable".to_owned())
}

/// Whether a container with which the task shares something is now on another node.
pub(crate) fn is_separated_from_companion(tables: &Tables, task: &Task) -> bool {
    companions_of(tables, task).any(|(_, service)| {
        whereabouts(tables, service, task).is_some_and(|node| task.node.as_ref().is_some_and(|own| own != node))
    })
}

/// Returns a task for each service whose container has to run beside this task's, directly or through another one.
fn followers(tables: &Tables, task: &Task) -> Vec<Task> {
    let mut followers: Vec<Task> = Vec::new();
    let Some(project) = task.project.as_deref().filter(|_| task.slot == 1) else { return followers };

    let mut leaders = vec![(task.service.clone(), task.service_name.to_string())];
    while let Some((leader, name)) = leaders.pop() {
        for service in tables.dependents_of(&name) {
            let is_new = service.id != task.service && followers.iter().all(|known| known.service != service.id);
            let is_wanted = service.spec.lifecycle != ServiceLifecycle::Removed
                && matches!(service.spec.mode, ServiceMode::Replicated { .. });
            let mut shared = companions(tables, Some(project), &service.spec.task.container);

            if is_new && is_wanted && shared.any(|(_, companion)| companion.id == leader) {
                followers.push(new_task(service, 1, None, task.id.clone()));
                leaders.push((service.id.clone(), service.spec.name.clone()));
            }
        }
    }
    followers
}

pub(super) fn companions_of<'a>(tables: &'a Tables, task: &'a Task) -> impl Iterator<Item = (&'a str, &'a Service)> {
    companions(tables, task.project.as_deref(), &task.spec.container)
}

/// Returns the containers that a container links or shares namespaces or mounts with, each with the project's
/// service that creates it. A container that no service creates was made by hand, and the engine looks for it.
fn companions<'a>(
    tables: &'a Tables,
    project: Option<&'a str>,
    container: &'a ContainerSpec,
) -> impl Iterator<Item = (&'a str, &'a Service)> {
    companion_names(container).filter_map(move |name| {
        let mut services = tables.services().by(RecordIndex::Project, project?);
        let service = services.find(|service| container_name(service, 1) == name)?;
        Some((name, &**service))
    })
}

/// Returns the containers that a service links or shares something with, and that its project does not create.
pub(super) fn unmanaged_companions<'a>(tables: &'a Tables, service: &'a Service) -> impl Iterator<Item = &'a str> {
    let container = &service.spec.task.container;
    let project = service.spec.compose.as_ref().map(|origin| origin.project.as_str());

    companion_names(container).filter(move |name| companions(tables, project, container).all(|(own, _)| own != *name))
}

/// Returns the node of a service's first container, once that has been created.
fn whereabouts<'a>(tables: &'a Tables, service: &Service, task: &Task) -> Option<&'a NodeId> {
    let made = tables.tasks_of(&service.id).filter(|other| {
        other.slot <= 1
            && other.desired <= TaskState::Running
            && (TaskState::Ready..=TaskState::Failed).contains(&other.status.state)
            && !is_lost(tables, other)
    });
    // A global service has one container on each node.
    let mut nodes =
        made.filter(|other| other.slot == 1 || other.node == task.node).filter_map(|other| other.node.as_ref());
    nodes.next()
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use hoist_proto::spec::{Availability, Node};
    use hoist_store::{StoreError, Tx};

    use super::*;
    use crate::testing::TestControlPlane;

    /// Returns the nodes on which the tasks of each service run.
    fn nodes(world: &TestControlPlane) -> BTreeMap<String, BTreeSet<NodeId>> {
        world.store.view(|tables| {
            let mut nodes = BTreeMap::<String, BTreeSet<NodeId>>::new();
            for task in tables.tasks().iter().filter(|task| task.status.state == TaskState::Running) {
                nodes.entry(task.service_name.to_string()).or_default().extend(task.node.clone());
            }
            nodes
        })
    }

    async fn set(world: &TestControlPlane, node: &NodeId, availability: Availability) {
        let change = |tx: &mut Tx<'_>| tx.modify::<Node>(node, |node| node.spec.availability = availability);
        world.store.update(change).await.map_err(|error: StoreError| error).unwrap();
    }

    #[tokio::test]
    async fn task_sharing_namespaces_or_mounts_follows_its_container() {
        let world = TestControlPlane::new(4).await;
        let yaml = "
services:
  beside: {image: b, network_mode: 'service:web'}
  debug: {image: d, pid: 'service:web'}
  files: {image: f, volumes_from: [web]}
  web: {image: w}
  other: {image: o, deploy: {replicas: 4}}
";
        world.up(yaml).await;
        world.run().await;
        let before = nodes(&world);
        assert_eq!(
            (before.len(), before["demo_web"].len(), before["demo_other"].len()),
            (5, 1, 4),
            "{}",
            world.describe()
        );
        for name in ["demo_beside", "demo_debug", "demo_files"] {
            assert_eq!(before[name], before["demo_web"], "{name}");
        }
        let node = before["demo_web"].first().unwrap().clone();
        set(&world, &node, Availability::Drain).await;
        world.run().await;
        let after = nodes(&world);
        assert_ne!(after["demo_web"], before["demo_web"]);
        for name in ["demo_beside", "demo_debug", "demo_files"] {
            assert_eq!(after[name], after["demo_web"], "{name}:\n{}", world.describe());
        }
    }

    #[tokio::test]
    async fn moved_tasks_do_not_return_to_their_old_node() {
        let world = TestControlPlane::new(2).await;
        let all: Vec<NodeId> = world.store.view(|tables| tables.nodes().iter().map(|node| node.id.clone()).collect());
        set(&world, &all[0], Availability::Drain).await;
        world.up("services: {web: {image: w, deploy: {replicas: 4}}}").await;
        world.run().await;
        assert_eq!(nodes(&world)["demo_web"].len(), 1);
        set(&world, &all[0], Availability::Active).await;
        let moved = world.store.update(|tx| {
            let service = tx.services().iter().next().map(|service| Service::clone(service)).unwrap();
            crate::placement::rebalance(tx, &service)
        });
        assert_eq!(moved.await.unwrap(), 2);
        world.run().await;
        assert_eq!(nodes(&world)["demo_web"].len(), 2, "{}", world.describe());
    }
}
