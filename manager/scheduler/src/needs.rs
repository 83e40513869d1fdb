//! A task's requirements for its node, parsed only once for all tasks with the same definition.

use hoist_proto::spec::{Constraint, DeviceRequest, PlacementStrategy, Protocol, PublishMode, Task};

/// The nodes on which a task may take the place of its predecessor, although they take no new tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ReturnTo {
    Paused,
    PausedOrDrained,
}

/// A task's requirements for its node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct TaskRequirements {
    /// `None` stands for an invalid constraint, which no node meets.
    pub(crate) constraints: Vec<Option<Constraint>>,
    /// The original texts, for explanations.
    pub(crate) constraint_texts: Vec<String>,
    /// `os[/arch[/variant]]`; a node must match one of them.
    pub(crate) platforms: Vec<String>,
    pub(crate) nano_cpus: u64,
    pub(crate) memory: u64,
    pub(crate) devices: Vec<DeviceRequest>,
    /// Whether the task belongs to a job. Jobs share devices only on request.
    pub(crate) of_job: bool,
    /// Whether its node has to check what the access rules allow.
    pub(crate) is_fenced: bool,
    /// Which nodes it may use that take no new tasks. `None` for a task that is new to its node.
    pub(crate) returning: Option<ReturnTo>,
    pub(crate) ports: Vec<(Protocol, u16)>,
    /// 0 means no limit.
    pub(crate) most_per_node: u32,
    pub(crate) spread: Vec<String>,
    pub(crate) strategy: PlacementStrategy,
}

impl TaskRequirements {
    /// Returns the requirements of a task.
    pub fn of(task: &Task) -> Self {
        let (placement, container) = (&task.spec.placement, &task.spec.container);
        Self {
            // Invalid constraints are refused when a service is created or changed.
            constraints: placement.constraints.iter().map(|text| text.parse().ok()).collect(),
            constraint_texts: placement.constraints.clone(),
            platforms: container.platform.iter().chain(&placement.platforms).cloned().collect(),
            nano_cpus: container.resources.reserved_nano_cpus.unwrap_or(0),
            memory: container.resources.reserved_memory.unwrap_or(0),
            devices: container.resources.all_requests(),
            of_job: container.labels.contains_key(hoist_proto::label::JOB),
            is_fenced: container.fence.is_some(),
            returning: None,
            ports: host_ports(task).collect(),
            most_per_node: placement.max_replicas_per_node.unwrap_or(0),
            spread: placement.spread.clone(),
            strategy: placement.strategy,
        }
    }
}

impl TaskRequirements {
    /// Returns whether the same nodes are suitable, regardless of the resources in use.
    pub(crate) fn same_node_requirements(&self, other: &Self) -> bool {
        self.constraints == other.constraints
            && self.platforms == other.platforms
            && self.is_fenced == other.is_fenced
            && (&self.devices, self.of_job) == (&other.devices, other.of_job)
    }

    /// Returns the requirements without devices, for tasks that already have them.
    pub fn without_devices(&self) -> Self {
        Self { devices: Vec::new(), ..self.clone() }
    }
}

/// Returns the ports that a task must have for itself on all addresses of its node.
///
/// A port that is bound to a single address of the host can also be bound to another one: only the engine can detect
/// these conflicts.
fn host_ports(task: &Task) -> impl Iterator<Item = (Protocol, u16)> {
    task.spec.container.ports.iter().filter(|port| port.mode == PublishMode::Host && port.host_ip.is_none()).filter_map(
        |port| port.host_port.filter(|(first, last)| first == last).map(|(first, _)| (port.protocol, first)),
    )
}
