//! The resources of the cluster, and their current use.

use std::{collections::HashMap, sync::Arc};

use hoist_choice::{DeviceLedger, GpuFallbacks, gpu_fallbacks};
use hoist_proto::{
    id::{NodeId, ServiceId, TaskId},
    spec::{AssignedDevice, Node, PlacementStrategy, Protocol, Task, TaskSpec, TaskState},
};
use hoist_store::Tables;

use crate::{
    ReturnTo, TaskRequirements, device,
    device::holds_devices,
    filter::{NODE_FILTERS, NoSuitableNode, NodeFilterKind, first_failed},
    group::{EligibleNodes, PlacementGroup},
};

/// A node, and the resources in use on it.
#[derive(Debug, Clone)]
pub struct NodeState {
    pub node: Arc<Node>,
    pub(crate) tasks: u32,
    pub(crate) nano_cpus: u64,
    pub(crate) memory: u64,
    /// The devices that are assigned to tasks.
    pub(crate) devices: DeviceLedger,
    /// The devices that can substitute for whole GPUs in this cluster.
    pub(crate) stand_ins: GpuFallbacks,
    /// The number of tasks that use each port. It is briefly two while one task replaces another.
    pub(crate) ports: HashMap<(Protocol, u16), u32>,
}

impl NodeState {
    fn new(node: Arc<Node>) -> Self {
        Self {
            node,
            tasks: 0,
            nano_cpus: 0,
            memory: 0,
            devices: DeviceLedger::default(),
            stand_ins: GpuFallbacks { parts: true, graphics: false },
            ports: HashMap::new(),
        }
    }
}

/// The resources that a task of a service uses on its node. Tasks that use the same resources share one value.
#[derive(Debug, Clone, PartialEq, Eq)]
struct TaskResources {
    service: ServiceId,
    nano_cpus: u64,
    memory: u64,
    ports: Vec<(Protocol, u16)>,
}

impl TaskResources {
    fn of(task: &Task, needs: &TaskRequirements) -> Self {
        let TaskRequirements { nano_cpus, memory, ports, .. } = needs;
        Self { service: task.service.clone(), nano_cpus: *nano_cpus, memory: *memory, ports: ports.clone() }
    }
}

/// The node of a task, and the resources that it uses there.
#[derive(Debug, Clone)]
struct TaskAllocation {
    node: u32,
    share: Arc<TaskResources>,
}

/// All nodes and the resources in use on them. [`SchedulerSnapshot::apply_task_change`] and [`SchedulerSnapshot::apply_node_change`] apply the store's
/// changes.
#[derive(Debug, Clone, Default)]
pub struct SchedulerSnapshot {
    pub(crate) nodes: Vec<NodeState>,
    index: HashMap<NodeId, u32>,
    held: HashMap<TaskId, TaskAllocation>,
    /// The resources of each service's latest task, as those of the next one are probably the same.
    shares: HashMap<ServiceId, Arc<TaskResources>>,
    /// The nodes of tasks with devices. A task holds its devices longer than its other resources: until it has exited.
    device_holders: HashMap<TaskId, u32>,
    /// The number of each service's tasks by node.
    pub(crate) by_service: HashMap<ServiceId, HashMap<u32, u32>>,
    groups: HashMap<ServiceId, Vec<(Arc<TaskRequirements>, PlacementGroup)>>,
    /// The nodes that were suitable for recent requirements. Valid until a node changes.
    fitting: Vec<EligibleNodes>,
    /// The requirements of the latest task definition. The tasks of a service are placed in sequence, and share their
    /// requirements.
    read: Option<(Arc<TaskSpec>, Arc<TaskRequirements>)>,
    placements: u64,
}

impl SchedulerSnapshot {
    /// Creates a snapshot of the nodes and of the tasks that use their resources.
    pub fn of(tables: &Tables) -> Self {
        let mut snapshot = Self::of_shared(tables.nodes().iter().cloned());
        for task in tables.tasks().iter().filter(|task| occupies(task)) {
            snapshot.hold(task);
        }
        for task in tables.tasks().iter() {
            snapshot.note_devices(&task.id, Some(task));
        }
        snapshot
    }

    /// Creates a snapshot of the nodes with no resources in use.
    pub fn of_nodes(nodes: impl IntoIterator<Item = Node>) -> Self {
        Self::of_shared(nodes.into_iter().map(Arc::new))
    }

    fn of_shared(nodes: impl IntoIterator<Item = Arc<Node>>) -> Self {
        let mut nodes: Vec<NodeState> = nodes.into_iter().map(NodeState::new).collect();
        // Ties are decided in favour of the lowest ID, so that decisions are reproducible.
        nodes.sort_by(|a, b| a.node.id.cmp(&b.node.id));
        let index = (0_u32..).zip(&nodes).map(|(index, state)| (state.node.id.clone(), index)).collect();
        let mut snapshot = Self { nodes, index, ..Self::default() };
        snapshot.compare_devices();
        snapshot
    }

    /// Returns the nodes as the snapshot knows them; the store may be ahead.
    pub fn nodes(&self) -> impl ExactSizeIterator<Item = &Node> {
        self.nodes.iter().map(|state| &*state.node)
    }

    /// Updates whether parts of GPUs can replace whole ones, which depends on all nodes.
    fn compare_devices(&mut self) {
        let stand_ins = gpu_fallbacks(self.nodes.iter().map(|state| state.node.description.devices.as_slice()));
        self.nodes.iter_mut().for_each(|state| state.stand_ins = stand_ins);
    }

    /// Applies the change of a task; returns whether it has freed resources.
    pub fn apply_task_change(&mut self, id: &TaskId, now: Option<&Task>) -> bool {
        let returned = self.note_devices(id, now);
        if returned {
            self.groups.clear();
        }
        returned | self.note_room(id, now)
    }

    /// Applies the change of a task's devices; returns whether it has released any.
    fn note_devices(&mut self, id: &TaskId, now: Option<&Task>) -> bool {
        let now = now.filter(|task| !task.devices.is_empty() && holds_devices(task));
        let place = now.and_then(|task| self.index.get(task.node.as_ref()?)).copied();
        if self.device_holders.get(id).copied() == place {
            return false;
        }
        let before = self.device_holders.remove(id);
        if let Some(before) = before {
            self.nodes[before as usize].devices.release(id.as_str());
        }
        if let Some((task, place)) = now.zip(place) {
            device::take(&mut self.nodes[place as usize], task);
            self.device_holders.insert(id.clone(), place);
            self.groups.clear();
        }
        before.is_some()
    }

    fn note_room(&mut self, id: &TaskId, now: Option<&Task>) -> bool {
        match now.filter(|task| occupies(task)) {
            Some(task) => {
                let node = task.node.as_ref().and_then(|node| self.index.get(node));
                if self.held.get(id).map(|held| &held.node) == node {
                    return false;
                }
                let freed = self.release(id);
                self.hold(task);
                // The task was not placed by this snapshot, so the groups do not take it into account.
                self.groups.clear();
                freed
            }
            None => self.release(id),
        }
    }

    /// Applies the change of a node, or adds a new one. After the removal of a node, a new snapshot is needed.
    pub fn apply_node_change(&mut self, node: &Arc<Node>) {
        let others = match self.index.get(&node.id) {
            Some(index) => {
                let before = std::mem::replace(&mut self.nodes[*index as usize].node, node.clone());
                before.description.devices != node.description.devices
            }
            None => {
                let index = u32::try_from(self.nodes.len()).unwrap_or(u32::MAX);
                self.index.insert(node.id.clone(), index);
                self.nodes.push(NodeState::new(node.clone()));
                !node.description.devices.is_empty()
            }
        };
        if others {
            self.compare_devices();
        }
        self.fitting.clear();
        self.groups.clear();
    }

    fn hold(&mut self, task: &Task) {
        let Some(node) = task.node.as_ref().and_then(|node| self.index.get(node)).copied() else { return };
        self.hold_on(task, &TaskRequirements::of(task), node);
    }

    fn hold_on(&mut self, task: &Task, needs: &TaskRequirements, node: u32) {
        let share = self.share(TaskResources::of(task, needs));
        let state = &mut self.nodes[node as usize];
        state.tasks += 1;
        state.nano_cpus += share.nano_cpus;
        state.memory += share.memory;
        for port in &share.ports {
            *state.ports.entry(*port).or_default() += 1;
        }
        *self.by_service.entry(task.service.clone()).or_default().entry(node).or_default() += 1;
        self.held.insert(task.id.clone(), TaskAllocation { node, share });
    }

    fn share(&mut self, share: TaskResources) -> Arc<TaskResources> {
        match self.shares.get(&share.service) {
            Some(known) if **known == share => known.clone(),
            _ => {
                let share = Arc::new(share);
                self.shares.insert(share.service.clone(), share.clone());
                share
            }
        }
    }

    fn release(&mut self, id: &TaskId) -> bool {
        let Some(TaskAllocation { node, share }) = self.held.remove(id) else { return false };
        let state = &mut self.nodes[node as usize];
        state.tasks -= 1;
        state.nano_cpus -= share.nano_cpus;
        state.memory -= share.memory;
        for port in &share.ports {
            if let Some(count) = state.ports.get_mut(port) {
                *count -= 1;
                if *count == 0 {
                    state.ports.remove(port);
                }
            }
        }
        if let Some(nodes) = self.by_service.get_mut(&share.service) {
            if let Some(count) = nodes.get_mut(&node) {
                *count -= 1;
                if *count == 0 {
                    nodes.remove(&node);
                }
            }
            if nodes.is_empty() {
                self.by_service.remove(&share.service);
                self.shares.remove(&share.service);
            }
        }
        self.groups.clear();
        true
    }

    pub(crate) fn mine(&self, service: &ServiceId, node: u32) -> u32 {
        self.by_service.get(service).and_then(|nodes| nodes.get(&node)).copied().unwrap_or(0)
    }

    /// Assigns a node to the task and reserves its resources there, or returns the reasons why no node is suitable.
    ///
    /// A task that already has a node, as in a global service, keeps it if it is suitable.
    pub fn place(&mut self, task: &Task) -> Result<TaskPlacement, NoSuitableNode> {
        let needs = self.needs(task);
        if let Some(id) = &task.node {
            return self.place_on(task, &needs, id);
        }
        let groups = self.groups.entry(task.service.clone()).or_default();
        let at = match groups.iter().position(|(known, _)| *known == needs) {
            Some(at) => at,
            None => {
                let mine = self.by_service.get(&task.service).cloned().unwrap_or_default();
                let fitting = EligibleNodes::find(&mut self.fitting, &needs, &self.nodes);
                groups.push((needs.clone(), PlacementGroup::new(needs.clone(), fitting, &self.nodes, mine)));
                groups.len() - 1
            }
        };
        let several = groups.len() > 1;
        let group = &mut groups[at].1;
        // Resources that other tasks have taken make a node more suitable for packing, but a heap notices only nodes
        // that become less suitable. Tasks of the same service with other requirements count as other tasks too.
        let stale = group.as_of != self.placements && (several || needs.strategy == PlacementStrategy::Binpack);
        if stale {
            let mine = self.by_service.get(&task.service).cloned().unwrap_or_default();
            let fitting = EligibleNodes::find(&mut self.fitting, &needs, &self.nodes);
            *group = PlacementGroup::new(needs.clone(), fitting, &self.nodes, mine);
        }
        let Some(node) = group.choose(&self.nodes) else {
            return Err(NoSuitableNode::new(&needs, &group.rejected));
        };
        self.placements += 1;
        let placed = self.give(task, &needs, node)?;
        if let Some((_, group)) = self.groups.get_mut(&task.service).and_then(|groups| groups.get_mut(at)) {
            group.confirm_choice(&self.nodes, node);
            group.as_of = self.placements;
        }
        Ok(placed)
    }

    /// Like [`Self::place`], on the node where the task's predecessor ran.
    pub fn place_again(&mut self, task: &Task, node: &NodeId, to: ReturnTo) -> Result<TaskPlacement, NoSuitableNode> {
        let needs = TaskRequirements { returning: Some(to), ..TaskRequirements::of(task) };
        self.place_on(task, &needs, node)
    }

    /// Places a task on the node of `lender`, whose reserved CPUs and memory count as free for it.
    pub fn place_beside(&mut self, task: &Task, lender: &Task) -> Option<TaskPlacement> {
        let node = lender.node.as_ref()?;
        let lent = TaskRequirements::of(lender);

        let mut needs = TaskRequirements::of(task);
        needs.nano_cpus = needs.nano_cpus.saturating_sub(lent.nano_cpus);
        needs.memory = needs.memory.saturating_sub(lent.memory);
        self.place_on(task, &needs, node).ok()
    }

    /// Takes a task's resources on its node. If its devices are not free, as while its predecessor stops, takes the rest.
    pub fn keep_room(&mut self, task: &Task) -> bool {
        let Some(node) = &task.node else { return false };
        let needs = TaskRequirements::of(task);

        self.place_on(task, &needs, node).is_ok() || self.place_on(task, &needs.without_devices(), node).is_ok()
    }

    fn needs(&mut self, task: &Task) -> Arc<TaskRequirements> {
        match &self.read {
            Some((spec, needs)) if Arc::ptr_eq(spec, &task.spec) => needs.clone(),
            _ => {
                let needs = Arc::new(TaskRequirements::of(task));
                self.read = Some((task.spec.clone(), needs.clone()));
                needs
            }
        }
    }

    fn place_on(
        &mut self,
        task: &Task,
        needs: &TaskRequirements,
        id: &NodeId,
    ) -> Result<TaskPlacement, NoSuitableNode> {
        let mut rejected = vec![0; NODE_FILTERS.len()];
        let Some(index) = self.index.get(id).copied() else {
            return Err(NoSuitableNode::new(needs, &rejected));
        };
        let state = &self.nodes[index as usize];
        let all = [NodeFilterKind::Presence, NodeFilterKind::Fitness, NodeFilterKind::Room];
        if let Some(first) = first_failed(&all, needs, state, self.mine(&task.service, index)) {
            rejected[first] = 1;
            return Err(NoSuitableNode::new(needs, &rejected));
        }
        self.placements += 1;
        let placed = self.give(task, needs, index)?;
        // The service's other tasks also have their nodes already, and other groups notice nodes that become less
        // suitable.
        self.groups.remove(&task.service);
        Ok(placed)
    }

    /// Reserves the resources of a task on its node.
    fn give(&mut self, task: &Task, needs: &TaskRequirements, index: u32) -> Result<TaskPlacement, NoSuitableNode> {
        let state = &mut self.nodes[index as usize];
        let Ok(devices) = device::choose(needs, state, task) else {
            // This does not happen, as the filters have checked the same condition.
            return Err(NoSuitableNode::new(needs, &vec![0; NODE_FILTERS.len()]));
        };
        let node = state.node.id.clone();
        if !devices.is_empty() {
            device::take(state, &Task { devices: devices.clone(), ..Task::clone(task) });
            self.device_holders.insert(task.id.clone(), index);
        }
        self.hold_on(task, needs, index);
        Ok(TaskPlacement { node, devices })
    }
}

/// The node and the devices that a task was assigned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskPlacement {
    pub node: NodeId,
    pub devices: Vec<AssignedDevice>,
}

/// Returns whether a task uses resources: it has not ended, and is not being stopped.
fn occupies(task: &Task) -> bool {
    // A task whose node was chosen in advance uses nothing until it is placed there.
    let placed = task.status.state >= TaskState::Assigned && !task.status.state.is_final();
    task.node.is_some() && placed && !task.desired.is_final()
}

/// Returns whether a node is suitable for a task with these requirements at all, and thus for a global service.
pub fn fits(needs: &TaskRequirements, node: &Arc<Node>) -> bool {
    first_failed(&[NodeFilterKind::Fitness], needs, &NodeState::new(node.clone()), 0).is_none()
}
