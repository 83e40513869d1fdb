//! Keeps tasks with the data of their named volumes. A named volume is a directory on one node, so a task that mounts
//! one has to run there, and waits when it cannot.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    sync::Arc,
};

use hoist_proto::{
    id::{NodeId, ServiceId, VolumeId},
    spec::{
        ClaimScope, ClusterClaim, ClusterVolume, DataKind, Mount, PublishMode, RecordMeta, ServiceMode, Task,
        TaskState, VolumeSpec, WrittenData,
    },
    text::Text,
};
use hoist_store::{RecordIndex, StoreError, Tables, Tx};

use super::data::DataAffinity;
use crate::{
    claims::{self, LostData, fill_in},
    tasks::{is_lost, is_moved},
};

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

/// Like [`names_of`], with the anonymous volumes that the task stays with.
pub(crate) fn all_names_of<'a>(tables: &'a Tables, task: &'a Task) -> impl Iterator<Item = String> {
    names_of(tables, task).chain(claims::anonymous_volumes(tables, task))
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

/// Whether the task mounts named volumes that are directories of nodes.
pub(crate) fn mounts_any(tables: &Tables, task: &Task) -> bool {
    stored(tables, task).next().is_some()
}

/// Looks for the nodes that have the named volumes of a pending task.
pub(super) struct VolumeSearch<'a> {
    tables: &'a Tables,
    task: &'a Task,
    slots: &'a SlotNodeHistory,
    volumes: Vec<NodeLocalVolume<'a>>,
    /// The claim of the task's slot, if it is on one of these volumes.
    claim: Option<&'a Arc<ClusterClaim>>,
}

impl<'a> VolumeSearch<'a> {
    pub(super) fn new(tables: &'a Tables, task: &'a Task, slots: &'a SlotNodeHistory) -> Self {
        let volumes: Vec<NodeLocalVolume<'_>> = stored(tables, task).collect();
        let is_mounted = |source: &str| volumes.iter().any(|volume| volume.name == source);
        let claim = claims::of_task(tables, task);
        let claim = claim.filter(|record| record.claim.all_data().any(|data| is_mounted(&data.source)));
        Self { tables, task, slots, volumes, claim }
    }

    pub(super) fn find(&self, scope: ClaimScope, companions: &mut CoMountedVolumes) -> DataAffinity {
        let Some(first) = self.volumes.first() else { return DataAffinity::Rather(Vec::new()) };
        if scope == ClaimScope::Nothing {
            let holders = self.volumes.iter().flat_map(|volume| self.holders(volume).into_iter().rev());
            return DataAffinity::Rather(self.own_node().cloned().into_iter().chain(holders).collect());
        }

        if let Some(node) = self.slots.stopping.get(&self.task.slot) {
            return DataAffinity::AfterStop { node: node.clone(), data: WrittenData::named_volume(&first.name) };
        }
        if let Some(lost) = self.loss() {
            return DataAffinity::Lost(lost);
        }

        if is_spread(self.task) { self.find_own_copy(first) } else { self.find_common_copy(first, companions) }
    }

    /// Returns where the slot has written to its volumes, or else where its last task was.
    fn own_node(&self) -> Option<&NodeId> {
        let claimed = self.claim.map(|record| &record.node).filter(|node| self.tables.nodes().get(node).is_some());
        claimed.or_else(|| self.slots.newest.get(&self.task.slot))
    }

    /// Returns the slot's node, if it has used this volume there. A volume that is new to the slot ties it to no earlier node.
    fn node_of_own_copy(&self, volume: &NodeLocalVolume<'_>) -> Option<&NodeId> {
        let has_mounted = |task: &Task| names_of(self.tables, task).any(|name| name == volume.name);
        let has_used = |node: &&NodeId| {
            self.tables.tasks_of(&self.task.service).any(|task| task.node.as_ref() == Some(node) && has_mounted(task))
        };
        self.own_node().filter(|node| self.claim.is_some() || has_used(node))
    }

    fn holders(&self, volume: &NodeLocalVolume<'_>) -> Vec<NodeId> {
        let is_external = volume.record.is_some_and(|record| record.external && !record.noted);
        // The volume was created by hand, and not on the node where it was last looked for.
        let refused = self.slots.rejected.get(&self.task.slot).filter(|_| is_external && self.claim.is_none());

        let nodes = volume
            .record
            .iter()
            .flat_map(|record| record.nodes.iter().filter(|node| !record.replaced_on.contains(node)));
        nodes.filter(|node| self.tables.nodes().get(node).is_some() && refused != Some(node)).cloned().collect()
    }

    fn loss(&self) -> Option<LostData> {
        let own = self.claim.and_then(|record| {
            let mut volumes = record.claim.all_data().filter(|data| data.kind == DataKind::Volume);
            volumes.find_map(|data| {
                let is_mounted = self.volumes.iter().any(|volume| volume.name == data.source);
                claims::lost_with_node(self.tables, record, data).filter(|_| is_mounted)
            })
        });
        own.or_else(|| self.volumes.iter().find_map(|volume| claims::lost_volume(self.tables, &volume.name)))
    }

    /// For a service of which each replica has its volumes on a separate node.
    fn find_own_copy(&self, first: &NodeLocalVolume<'_>) -> DataAffinity {
        let others = self.slots.newest.iter().filter(|(slot, _)| **slot != self.task.slot);
        let taken: HashSet<&NodeId> = others.map(|(_, node)| node).collect();
        let free_holders = |volume: &NodeLocalVolume<'_>| {
            let mut nodes = self.holders(volume);
            nodes.retain(|node| volume.own || !taken.contains(node));
            nodes.reverse();
            nodes
        };

        // The slot's last node may have joined again under another id, or may have lost the volume.
        let holders = self.holders(first);
        let own = self.own_node().filter(|own| holders.is_empty() || holders.contains(own));
        if let Some(own) = own {
            return on_nodes(vec![own.clone()], first);
        }

        for volume in &self.volumes {
            let mut nodes = free_holders(volume);
            nodes.retain(|node| volume.own || !self.is_claimed(node));
            if !nodes.is_empty() {
                return on_nodes(nodes, volume);
            }
        }
        DataAffinity::Rather(Vec::new())
    }

    /// Returns whether a node has the data of another slot, which need not have a task now.
    fn is_claimed(&self, node: &NodeId) -> bool {
        let mut siblings = claims::of_service(self.tables, &self.task.service_name);
        siblings.any(|record| record.node == *node && record.claim.owner.slot != self.task.slot)
    }

    /// For a service whose replicas share their volumes, also with other services.
    fn find_common_copy(&self, first: &NodeLocalVolume<'_>, companions: &mut CoMountedVolumes) -> DataAffinity {
        let mut known = Vec::new();
        for volume in &self.volumes {
            let mut nodes = self.holders(volume);
            nodes.retain(|node| !claims::is_outdated(self.tables, &volume.name, node));
            known.extend((!nodes.is_empty()).then_some((volume, nodes)));
        }

        let Some((first, nodes)) = known.first() else {
            return match self.volumes.iter().find_map(|volume| self.node_of_own_copy(volume)) {
                // Older versions did not record where the volume is, and a `down` that was cut short loses the record.
                Some(own) => on_nodes(vec![own.clone()], first),
                None => DataAffinity::Rather(companions.nodes(self.tables, self.task)),
            };
        };
        let has_all = |node: &&NodeId| known.iter().all(|(_, nodes)| nodes.contains(node));
        if let Some(node) = self.own_node().filter(has_all).or_else(|| nodes.iter().rev().find(has_all)) {
            return on_nodes(vec![node.clone()], first);
        }

        let place = |(volume, nodes): &(&NodeLocalVolume<'_>, Vec<NodeId>)| {
            Some((WrittenData::named_volume(&volume.name), nodes.last()?.clone()))
        };
        let other = known.iter().find(|(_, others)| !others.iter().any(|node| nodes.contains(node)));
        match known.first().and_then(place).zip(other.or(known.last()).and_then(place)) {
            Some((one, other)) => DataAffinity::Apart([one, other]),
            None => DataAffinity::Rather(Vec::new()),
        }
    }
}

fn on_nodes(nodes: Vec<NodeId>, volume: &NodeLocalVolume<'_>) -> DataAffinity {
    DataAffinity::On { nodes, data: WrittenData::named_volume(&volume.name) }
}

/// Records where the task's volumes are, now that it has a node.
pub(crate) fn record_volume_nodes(tx: &mut Tx<'_>, task: &Task, node: &NodeId) -> Result<(), StoreError> {
    // A global service has its volumes on every node.
    if task.node.is_some() {
        return Ok(());
    }
    adopt_filled_in(tx, task)?;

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

/// Gives a project the existing volumes that its templates name for a task, such as those that came back from the trash.
fn adopt_filled_in(tx: &mut Tx<'_>, task: &Task) -> Result<(), StoreError> {
    let adopt = |volume: NodeLocalVolume<'_>| {
        let template = volume.template.filter(|template| !template.external)?;
        let record = volume.record.filter(|record| record.noted)?;
        Some(ClusterVolume {
            spec: VolumeSpec { labels: template.spec.labels.clone(), ..record.spec.clone() },
            project: template.project.clone(),
            key: template.key.clone(),
            external: false,
            noted: false,
            ..(**record).clone()
        })
    };

    let adopted: Vec<ClusterVolume> = stored(tx, task).filter_map(adopt).collect();
    adopted.into_iter().try_for_each(|volume| tx.put(volume))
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
        generations: BTreeMap::new(),
        vanished_from: None,
        empty_on: Vec::new(),
        unreported_by: Vec::new(),
        replaced_on: Vec::new(),
        foreign_on: Vec::new(),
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

#[cfg(test)]
mod tests;
