//! Keeps tasks with the data of their named volumes. A named volume is a directory on one node, so a task that mounts
//! one has to run there, and waits when it cannot.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    sync::Arc,
};

use hoist_proto::{
    id::{NodeId, ServiceId, VolumeId},
    spec::{
        ClusterVolume, Mount, NodeState, PublishMode, RecordMeta, ServiceMode, Task, TaskState, VolumePolicy,
        VolumeSpec,
    },
    text::Text,
};
use hoist_store::{RecordIndex, StoreError, Tables, Tx};

use crate::tasks::{is_lost, is_moved, node_argument, node_name};

/// The nodes on which a task can have its data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum VolumeAffinity {
    /// The task mounts no named volume, so it may run on any node.
    Anywhere,
    /// The task may run on any node, but prefers these: nothing is stored yet, or the data may be left behind.
    Rather(Vec<NodeId>),
    /// The task must run on one of these nodes.
    On { nodes: Vec<NodeId>, volume: String },
    /// The task cannot run on any node, because its volumes are on different nodes.
    Apart([(String, NodeId); 2]),
    /// The task must run on this node, after the slot's last container has stopped there.
    AfterStop(NodeId),
}

/// Where the tasks of one service run or ran, by slot.
#[derive(Debug, Clone, Default)]
pub(crate) struct SlotNodeHistory {
    /// Where the last task of each slot ran and was stopped, or ended by itself.
    pub(crate) left: HashMap<u32, NodeId>,
    /// Where the newest task of each slot runs or ran.
    newest: HashMap<u32, NodeId>,
    /// Slots whose container has yet to stop, with its node.
    stopping: HashMap<u32, NodeId>,
    /// Nodes that could not run the newest task of a slot at all.
    rejected: HashMap<u32, NodeId>,
}

impl SlotNodeHistory {
    pub(crate) fn of(tables: &Tables, service: &ServiceId) -> Self {
        let mut tasks: Vec<&Arc<Task>> = tables.tasks_of(service).collect();
        tasks.sort_by_key(|task| task.meta.created);
        let mut slots = Self::default();
        for task in tasks {
            let Some(node) = task.node.as_ref().filter(|_| !is_moved(task)) else { continue };
            let over = task.status.state.is_final();
            if task.desired > TaskState::Running && !over && !is_lost(tables, task) {
                slots.stopping.insert(task.slot, node.clone());
            }
            if task.status.state == TaskState::Rejected {
                slots.rejected.insert(task.slot, node.clone());
                continue;
            }
            if tables.nodes().get(node).is_none() {
                continue;
            }
            if task.desired == TaskState::Shutdown {
                slots.left.insert(task.slot, node.clone());
            }
            if task.desired != TaskState::Remove {
                slots.newest.insert(task.slot, node.clone());
            }
        }
        slots
    }

    /// Records that a task was given a node.
    pub(crate) fn placed(&mut self, task: &Task, node: &NodeId) {
        self.newest.insert(task.slot, node.clone());
    }
}

/// Volumes that services mount together, by project.
#[derive(Debug, Default)]
pub(crate) struct CoMountedVolumes {
    projects: HashMap<Text, HashMap<VolumeId, Arc<BTreeSet<VolumeId>>>>,
}

impl CoMountedVolumes {
    /// Returns the nodes of volumes that services mount together with the task's, directly or through other volumes.
    fn nodes(&mut self, tables: &Tables, task: &Task) -> Vec<NodeId> {
        let Some(project) = &task.project else { return Vec::new() };
        let groups = self.projects.entry(project.clone()).or_insert_with(|| groups(tables, project));
        let volumes: BTreeSet<&VolumeId> =
            task.spec.volumes.iter().filter_map(|id| groups.get(id)).flat_map(|group| group.iter()).collect();
        let volumes = volumes.into_iter().filter_map(|id| tables.get::<ClusterVolume>(id));
        let mut nodes: Vec<NodeId> = volumes.filter_map(|volume| volume.nodes.last().cloned()).collect();
        nodes.dedup();
        nodes
    }
}

fn groups(tables: &Tables, project: &str) -> HashMap<VolumeId, Arc<BTreeSet<VolumeId>>> {
    let mut groups: HashMap<VolumeId, Arc<BTreeSet<VolumeId>>> = HashMap::new();
    for service in tables.services().by(RecordIndex::Project, project) {
        let volumes = &service.spec.task.volumes;
        if volumes.len() < 2 || !matches!(service.spec.mode, ServiceMode::Replicated { .. }) {
            continue;
        }
        let mut all: BTreeSet<VolumeId> = volumes.iter().cloned().collect();
        all.extend(volumes.iter().filter_map(|id| groups.get(id)).flat_map(|group| group.iter().cloned()));
        let all = Arc::new(all);
        groups.extend(all.iter().map(|id| (id.clone(), all.clone())));
    }
    groups
}

/// A named volume that is a directory on the nodes that have it.
struct NodeLocalVolume<'a> {
    /// The volume's name on the node.
    name: String,
    /// Whether only this slot uses the volume, because its name contains the slot's number.
    own: bool,
    record: Option<&'a Arc<ClusterVolume>>,
    /// The project's volume whose name contains the placeholders.
    template: Option<&'a Arc<ClusterVolume>>,
}

/// Returns the task's named volumes that are directories on nodes: those of the `local` driver that mount nothing from
/// elsewhere.
fn stored<'a>(tables: &'a Tables, task: &'a Task) -> impl Iterator<Item = NodeLocalVolume<'a>> {
    task.spec.container.mounts.iter().filter_map(move |mount: &Mount| {
        let source = mount.local_volume()?;
        let named = |name: &str| tables.volumes().named(name);
        let template = named(source);
        let (name, own) = fill_in(source, task)?;
        let record = named(&name);
        let is_stored = template.iter().chain(&record).all(|volume| is_directory(volume));
        is_stored.then(|| NodeLocalVolume {
            name,
            own,
            record,
            template: template.filter(|volume| volume.project.is_some()),
        })
    })
}

/// Whether a volume is a directory on the nodes that have it.
pub(super) fn is_directory(volume: &ClusterVolume) -> bool {
    matches!(volume.spec.driver.as_str(), "" | "local") && volume.spec.driver_options.is_empty()
}

/// Returns the names of the task's volumes that are directories on nodes.
pub(crate) fn names_of<'a>(tables: &'a Tables, task: &'a Task) -> impl Iterator<Item = String> {
    stored(tables, task).map(|volume| volume.name)
}

/// Fills in the placeholders that are the same for all tasks of a slot, and returns whether the slot's number is among
/// them. `None` when each task has a volume of its own.
fn fill_in(source: &str, task: &Task) -> Option<(String, bool)> {
    let (mut name, mut own) = (String::new(), false);
    let mut rest = source;
    while let Some((before, after)) = rest.split_once("{{") {
        let (inside, after) = after.split_once("}}")?;
        name.push_str(before);
        match inside.trim_matches('-').trim() {
            ".Task.ID" | ".Task.Name" => return None,
            ".Task.Slot" => {
                own = true;
                name.push_str(&task.slot.to_string());
            }
            ".Service.Name" => name.push_str(&task.service_name),
            ".Service.ID" => name.push_str(task.service.as_str()),
            // This placeholder depends on the node, which has not been chosen yet.
            other => name.push_str(&format!("{{{{{other}}}}}")),
        }
        rest = after;
    }
    name.push_str(rest);
    Some((name, own))
}

/// Whether each of the service's tasks should have its own volumes, on a separate node.
fn is_spread(task: &Task) -> bool {
    let placement = &task.spec.placement;
    let mut ports = task.spec.container.ports.iter();
    task.project.is_none()
        || !placement.spread.is_empty()
        || placement.max_replicas_per_node == Some(1)
        || ports.any(|port| port.mode == PublishMode::Host && port.host_port.is_some())
}

fn policy(tables: &Tables, task: &Task) -> VolumePolicy {
    let service = tables.services().get(&task.service);
    service.and_then(|service| VolumePolicy::of_labels(&service.spec.labels).ok()).unwrap_or_default()
}

/// Whether the task mounts named volumes that are directories of nodes.
pub(crate) fn mounts_any(tables: &Tables, task: &Task) -> bool {
    stored(tables, task).next().is_some()
}

/// Whether the task has to stay with data that is on certain nodes only.
pub(crate) fn is_pinned_to_data(tables: &Tables, task: &Task) -> bool {
    mounts_any(tables, task) && policy(tables, task) == VolumePolicy::Stay
}

/// Returns the nodes that have the data of a pending task.
pub(crate) fn find(
    tables: &Tables,
    task: &Task,
    slots: &SlotNodeHistory,
    companions: &mut CoMountedVolumes,
) -> VolumeAffinity {
    let volumes: Vec<NodeLocalVolume<'_>> = stored(tables, task).collect();
    let Some(first) = volumes.first() else { return VolumeAffinity::Anywhere };
    let own = slots.newest.get(&task.slot);
    let nodes_of = |volume: &NodeLocalVolume<'_>| -> Vec<NodeId> {
        let external = volume.record.is_some_and(|record| record.external && !record.noted);
        // The volume was created by hand, and not on the node where it was last looked for.
        let refused = slots.rejected.get(&task.slot).filter(|_| external);
        let nodes = volume.record.iter().flat_map(|record| &record.nodes);
        nodes.filter(|node| tables.nodes().get(node).is_some() && refused != Some(node)).cloned().collect()
    };
    if policy(tables, task) == VolumePolicy::Anywhere {
        let nodes = volumes.iter().flat_map(|volume| nodes_of(volume).into_iter().rev());
        return VolumeAffinity::Rather(own.cloned().into_iter().chain(nodes).collect());
    }
    if let Some(node) = slots.stopping.get(&task.slot) {
        return VolumeAffinity::AfterStop(node.clone());
    }
    if is_spread(task) {
        // The slot's last node may have joined again under another id, or may have lost the volume.
        let holders = nodes_of(first);
        if let Some(own) = own.filter(|own| holders.is_empty() || holders.contains(own)) {
            return VolumeAffinity::On { nodes: vec![own.clone()], volume: first.name.clone() };
        }
        let taken: HashSet<&NodeId> =
            slots.newest.iter().filter(|(slot, _)| **slot != task.slot).map(|(_, node)| node).collect();
        for volume in &volumes {
            let mut nodes = nodes_of(volume);
            nodes.retain(|node| volume.own || !taken.contains(node));
            nodes.reverse();
            if !nodes.is_empty() {
                return VolumeAffinity::On { nodes, volume: volume.name.clone() };
            }
        }
        return VolumeAffinity::Rather(Vec::new());
    }
    let known: Vec<(&NodeLocalVolume<'_>, Vec<NodeId>)> =
        volumes.iter().map(|volume| (volume, nodes_of(volume))).filter(|(_, nodes)| !nodes.is_empty()).collect();
    let Some((first, nodes)) = known.first() else {
        return match own {
            // Older versions did not record where the volume is.
            Some(own) => VolumeAffinity::On { nodes: vec![own.clone()], volume: first.name.clone() },
            None => VolumeAffinity::Rather(companions.nodes(tables, task)),
        };
    };
    let have_all = |node: &&NodeId| known.iter().all(|(_, nodes)| nodes.contains(node));
    let node = own.filter(have_all).or_else(|| nodes.iter().rev().find(have_all));
    if let Some(node) = node {
        return VolumeAffinity::On { nodes: vec![node.clone()], volume: first.name.clone() };
    }
    let last =
        |(volume, nodes): &(&NodeLocalVolume<'_>, Vec<NodeId>)| Some((volume.name.clone(), nodes.last()?.clone()));
    let other = known.iter().find(|(_, others)| !others.iter().any(|node| nodes.contains(node)));
    match known.first().and_then(last).zip(other.or(known.last()).and_then(last)) {
        Some((one, other)) => VolumeAffinity::Apart([one, other]),
        None => VolumeAffinity::Rather(Vec::new()),
    }
}

/// Records where the task's volumes are, now that it has a node.
pub(crate) fn record_volume_nodes(tx: &mut Tx<'_>, task: &Task, node: &NodeId) -> Result<(), StoreError> {
    // A global service has its volumes on every node.
    if task.node.is_some() {
        return Ok(());
    }
    let (mut known, mut new) = (Vec::new(), Vec::new());
    for NodeLocalVolume { name, record, template, .. } in stored(tx, task) {
        match record {
            Some(volume) if volume.nodes.last() != Some(node) => known.push(volume.id.clone()),
            Some(_) => {}
            None => new.push(noted(name, template, node)),
        }
    }
    for id in known {
        tx.modify::<ClusterVolume>(&id, |volume| {
            volume.nodes.retain(|other| other != node);
            volume.nodes.push(node.clone());
        })?;
    }
    new.sort_by(|a, b| a.spec.name.cmp(&b.spec.name));
    new.dedup_by(|a, b| a.spec.name == b.spec.name);
    new.into_iter().try_for_each(|volume| tx.put(volume))
}

/// Returns the record of a volume that a node creates for a task. If a project's template names it, it belongs to the
/// project and is removed with it.
pub(crate) fn noted(name: String, template: Option<&Arc<ClusterVolume>>, node: &NodeId) -> ClusterVolume {
    let template = template.filter(|template| !template.external);
    let labels = template.map(|template| template.spec.labels.clone()).unwrap_or_default();
    ClusterVolume {
        id: VolumeId::random(),
        meta: RecordMeta::default(),
        spec: VolumeSpec { name, labels, ..VolumeSpec::default() },
        project: template.and_then(|template| template.project.clone()),
        key: template.and_then(|template| template.key.clone()),
        external: template.is_none(),
        noted: template.is_none(),
        removing: false,
        nodes: vec![node.clone()],
    }
}

/// Records the volumes of tasks that were placed by an older version.
pub(crate) fn note_running(tx: &mut Tx<'_>) -> Result<(), StoreError> {
    let placed = |task: &&Arc<Task>| {
        task.slot != 0
            && task.desired == TaskState::Running
            && task.status.state == TaskState::Running
            && stored(tx, task).any(|volume| volume.record.is_none())
    };
    let tasks: Vec<Arc<Task>> = tx.tasks().iter().filter(placed).cloned().collect();
    tasks.iter().try_for_each(|task| match &task.node {
        Some(node) => record_volume_nodes(tx, &Task { node: None, ..Task::clone(task) }, node),
        None => Ok(()),
    })
}

/// Explains why a task cannot run where its data is: the scheduler's reasons for that node, and what to do.
pub(crate) fn explain(tables: &Tables, node: &NodeId, volume: &str, reasons: &[String]) -> String {
    let down = tables.nodes().get(node).is_some_and(|node| node.status.state != NodeState::Ready);
    let name = node_name(tables, node);
    let why: Vec<&str> =
        reasons.iter().map(|reason| reason.strip_prefix("1 node ").unwrap_or(reason.as_str())).collect();
    let why = if why.is_empty() { "cannot take it".to_owned() } else { why.join(" and ") };
    let remedy = match down {
        true => format!("if it never comes back: hoist node rm {}", node_argument(tables, node)),
        false => format!("to start elsewhere with an empty volume: label {}=anywhere", VolumePolicy::VOLUMES_LABEL),
    };
    format!("waiting for node {name}, which has its volume {volume} and {why} ({remedy})")
}

#[cfg(test)]
mod tests;
