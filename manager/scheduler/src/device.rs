//! Compares the devices that tasks request with those of the nodes and their current use.

use hoist_choice::{
    ChoiceError, DeviceHold, DeviceLedger, DevicePool, DeviceSelector, GpuFallbacks, ParsedDeviceRequest, choose_all,
    gpu_fallbacks,
};
use hoist_proto::spec::{AssignedDevice, DeviceRequest, Node, Task, TaskState};

use crate::{NodeState, TaskRequirements};

/// Returns whether a task holds its devices. It does until its container has exited, even while it is being stopped.
pub fn holds_devices(task: &Task) -> bool {
    task.status.state >= TaskState::Assigned && !task.status.state.is_final()
}

/// Describes a problem with one of the task's devices. A device that its node no longer has is a problem as well.
pub fn faulty_device(task: &Task, node: &Node) -> Option<String> {
    task.devices.iter().find_map(|given| {
        // A node that reports no devices of this kind at all may not have queried the driver yet.
        let kind = node.description.devices.iter().find(|kind| kind.name == given.kind)?;
        let Some(device) = kind.devices.iter().find(|device| device.name == given.name) else {
            return Some(format!("device {}={} no longer exists on the node", kind.name, given.name));
        };
        let why = device.set_aside.as_deref().unwrap_or("it is faulty");
        device.faulty.then(|| format!("its device {}={} is set aside: {why}", kind.name, device.short()))
    })
}

/// Describes one of the task's devices that no new container gets.
pub fn set_aside_device(task: &Task, node: &Node) -> Option<String> {
    task.devices.iter().find_map(|given| {
        let kind = node.description.devices.iter().find(|kind| kind.name == given.kind)?;
        let device = kind.devices.iter().find(|device| device.name == given.name)?;
        device.set_aside.as_ref().map(|_| format!("its device {}={} is set aside", kind.name, device.short()))
    })
}

/// The rules by which devices are chosen.
#[derive(Clone, Copy)]
struct DeviceSelectionRules {
    stand_ins: GpuFallbacks,
    /// See [`DevicePool::exclusive`].
    exclusive: bool,
}

impl DeviceSelectionRules {
    fn of(needs: &TaskRequirements, state: &NodeState) -> Self {
        Self { stand_ins: state.stand_ins, exclusive: needs.of_job }
    }
}

/// Returns whether the node could satisfy the requests if no device were in use or set aside. Devices that are set
/// aside may return.
pub(crate) fn could_satisfy(needs: &TaskRequirements, state: &NodeState) -> bool {
    has_by(&needs.devices, &state.node, DeviceSelectionRules::of(needs, state))
}

fn has_by(requests: &[DeviceRequest], node: &Node, rules: DeviceSelectionRules) -> bool {
    if requests.is_empty() || choose_from(requests, node, &mut DeviceLedger::default(), "", &[], rules).is_ok() {
        return true;
    }
    if !node.description.devices.iter().flat_map(|kind| &kind.devices).any(|device| device.set_aside.is_some()) {
        return false;
    }
    let mut whole = node.clone();
    let devices = whole.description.devices.iter_mut().flat_map(|kind| &mut kind.devices);
    devices.for_each(|device| device.set_aside = None);
    choose_from(requests, &whole, &mut DeviceLedger::default(), "", &[], rules).is_ok()
}

/// Returns whether the node can satisfy the requests now.
pub(crate) fn has_free(needs: &TaskRequirements, state: &NodeState) -> bool {
    let free = || {
        choose_from(&needs.devices, &state.node, &mut ledger(state), "", &[], DeviceSelectionRules::of(needs, state))
    };
    needs.devices.is_empty() || free().is_ok()
}

/// Returns the devices of the node that the task gets.
pub(crate) fn choose(
    needs: &TaskRequirements,
    state: &NodeState,
    task: &Task,
) -> Result<Vec<AssignedDevice>, ChoiceError> {
    if needs.devices.is_empty() {
        return Ok(Vec::new());
    }
    let rules = DeviceSelectionRules::of(needs, state);
    // If a queue has already chosen devices for the task, it gets them, provided that they are still free.
    choose_from(&needs.devices, &state.node, &mut ledger(state), task.id.as_str(), &task.devices, rules)
}

/// Returns the devices in use, by tasks and by other containers.
fn ledger(state: &NodeState) -> DeviceLedger {
    let mut ledger = state.devices.clone();
    for kind in &state.node.description.devices {
        for device in &kind.devices {
            for held in &device.held {
                let hold = DeviceHold { holder: held.holder.clone(), parts: held.parts };
                ledger.take((kind.name.clone(), device.name.clone()), hold);
            }
        }
    }
    ledger
}

fn choose_from(
    requests: &[DeviceRequest],
    node: &Node,
    ledger: &mut DeviceLedger,
    holder: &str,
    previous: &[AssignedDevice],
    DeviceSelectionRules { stand_ins, exclusive }: DeviceSelectionRules,
) -> Result<Vec<AssignedDevice>, ChoiceError> {
    let kinds = &node.description.devices;
    let pool = DevicePool { kinds, warnings: &[], previous, name: &str::to_owned, stand_ins, exclusive };
    choose_all(&pool, ledger, holder, requests).map(|(chosen, _)| chosen)
}

/// Records the devices that a task was assigned.
pub(crate) fn take(state: &mut NodeState, task: &Task) {
    for device in &task.devices {
        let kind = state.node.description.devices.iter().find(|kind| kind.name == device.kind);
        if !kind.is_some_and(|kind| kind.open) {
            let hold = DeviceHold { holder: task.id.to_string(), parts: device.parts };
            state.devices.take((device.kind.clone(), device.name.clone()), hold);
        }
    }
}

/// Describes missing devices: `no gpu`, or `fewer than 2 gpu`, with `adjective` before the name unless it is empty.
pub(crate) fn describe_missing(requests: &[DeviceRequest], adjective: &str) -> String {
    requests.iter().map(|request| lacking_one(request, adjective)).collect::<Vec<_>>().join(" or ")
}

fn lacking_one(request: &DeviceRequest, adjective: &str) -> String {
    let space = if adjective.is_empty() { "" } else { " " };
    let what = format!("{adjective}{space}{}", request.describe());
    match ParsedDeviceRequest::of(request).map(|request| request.which) {
        Ok(DeviceSelector::Count(count)) if count > 1 => format!("fewer than {count} {what}"),
        Ok(DeviceSelector::Names(names)) => format!("no {adjective}{space}device {}", names.join(", ")),
        _ => format!("no {what}"),
    }
}

/// Returns the reason why no node of the cluster could ever satisfy the requests, with the closest request that one
/// could. Returns `None` if a node could, or if one has not reported its devices yet.
pub fn why_devices_unsatisfiable(requests: &[DeviceRequest], nodes: &[&Node]) -> Option<String> {
    if requests.is_empty() {
        return None;
    }
    if let Some(error) = requests.iter().find_map(|request| ParsedDeviceRequest::of(request).err()) {
        return Some(error.to_string());
    }
    let undescribed = |node: &Node| node.description.architecture.is_empty();
    let rules = DeviceSelectionRules {
        stand_ins: gpu_fallbacks(nodes.iter().map(|node| node.description.devices.as_slice())),
        // Consider all devices, whether or not they are in use.
        exclusive: true,
    };
    if nodes.iter().any(|node| undescribed(node) || has_by(requests, node, rules)) {
        return None;
    }
    // If one request alone cannot be satisfied by any node, report only that one.
    let alone = requests.iter().find(|one| !nodes.iter().any(|node| has_by(std::slice::from_ref(*one), node, rules)));
    let asked = alone.map_or(requests, std::slice::from_ref);
    let mut why = match nodes {
        [node] => choose_from(asked, node, &mut DeviceLedger::default(), "", &[], rules)
            .err()
            .map_or_else(String::new, |error| {
                error.to_string().replace("this machine", &format!("node {}", node.description.hostname))
            }),
        _ => format!("no node can ever run it: {} nodes have {}", nodes.len(), describe_missing(asked, "")),
    };
    if let Some(nearest) = alone.and_then(|one| nearest(one, nodes, rules)) {
        why.push_str(&format!("; the nearest that can be met is {nearest}"));
    }
    Some(why)
}

/// Returns the closest request that a node could satisfy: the highest number of the same devices, or the request
/// without its options.
fn nearest(request: &DeviceRequest, nodes: &[&Node], rules: DeviceSelectionRules) -> Option<String> {
    let most = |request: &DeviceRequest| {
        let mut less = DeviceRequest { count: Some(-1), ..request.clone() };
        less.device_ids.clear();
        let counts = nodes.iter().filter_map(|node| {
            let all = choose_from(&[less.clone()], node, &mut DeviceLedger::default(), "", &[], rules).ok()?;
            Some((all.len(), node.description.hostname.as_str()))
        });
        counts.max_by(|one, other| one.0.cmp(&other.0).then_with(|| other.1.cmp(one.1)))
    };
    if let Some((count, node)) = most(request) {
        return Some(format!("{count} {} on {node}", request.describe()));
    }
    let plain = DeviceRequest { options: Default::default(), ..request.clone() };
    let (count, node) = most(&plain)?;
    let wanted = usize::try_from(request.count.unwrap_or(1).max(1)).unwrap_or(usize::MAX);
    Some(format!("{} {} on {node}", count.min(wanted), plain.describe()))
}
