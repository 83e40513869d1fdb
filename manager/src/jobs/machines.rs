//! The nodes' devices, and the jobs' requests for them, as the queue counts them.

use std::{
    collections::{BTreeSet, HashMap},
    hash::Hash,
    sync::Arc,
};

use hoist_choice::{DeviceSelector, GpuFallbacks, ParsedDeviceRequest, gpu_fallbacks, offer};
use hoist_proto::spec::{AssignedDevice, DeviceKind, DeviceRequest, JobResources, Node};
use hoist_queue::{DeviceCandidates, DeviceDemand, DevicePick, NodeCapacity, NodeDevices};

/// The device requests of all jobs, without duplicates.
#[derive(Debug, Default)]
pub(crate) struct DeviceDemandSet {
    places: HashMap<DeviceRequest, usize>,
    requests: Vec<DeviceRequest>,
    /// Whether a request names devices: names differ from node to node.
    named: bool,
}

impl DeviceDemandSet {
    pub(crate) fn add(&mut self, each: &JobResources) {
        for request in each.all_requests() {
            if !self.places.contains_key(&request) {
                self.named |= !request.device_ids.is_empty();
                self.places.insert(request.clone(), self.requests.len());
                self.requests.push(request);
            }
        }
    }

    /// Returns the indices of a job's requests.
    ///
    /// # Errors
    /// Fails for invalid requests.
    pub(crate) fn of(&self, each: &JobResources) -> Result<Vec<usize>, String> {
        let mut places = Vec::new();
        for request in each.all_requests() {
            ParsedDeviceRequest::of(&request).map_err(|error| error.to_string())?;
            places.extend(self.places.get(&request).copied());
        }
        Ok(places)
    }

    pub(crate) fn request(&self, want: usize) -> Option<&DeviceRequest> {
        self.requests.get(want)
    }

    pub(crate) fn all(&self) -> Vec<DeviceDemand> {
        self.requests.iter().map(want).collect()
    }
}

fn want(request: &DeviceRequest) -> DeviceDemand {
    let looked_at = ParsedDeviceRequest::of(request).unwrap_or_default();
    // Several names may mean one device, so a request by name counts as one choice, weighted by the number of names.
    let (count, devices) = match &looked_at.which {
        DeviceSelector::Count(count) => (*count, 1),
        DeviceSelector::Names(names) => (1, names.iter().collect::<BTreeSet<_>>().len()),
        DeviceSelector::All => (1, 1),
    };
    let part = looked_at.share.map_or(1.0, |share| share.fraction);
    DeviceDemand { count, what: request.describe(), weight: devices as f64 * part }
}

/// Returns the number of requested devices; a share of a device counts as that fraction.
pub(crate) fn devices_of(each: &JobResources) -> f64 {
    each.all_requests().iter().map(want).map(|want| f64::from(want.count) * want.weight).sum()
}

/// Returns the indices of a node's GPUs, in groups that one request can get.
fn gpu_groups(kinds: &[DeviceKind], stand_ins: GpuFallbacks) -> Vec<Vec<usize>> {
    let all = DeviceRequest { count: Some(-1), capabilities: vec![vec!["gpu".into()]], ..DeviceRequest::default() };
    let first_of = |kind: usize| kinds[..kind].iter().map(|kind| kind.devices.len()).sum::<usize>();
    let offer = offer(kinds, &all, stand_ins).unwrap_or_default();

    let groups = offer.alternatives.iter().map(|one| one.parts.iter().filter(|part| !kinds[part.kind].open));
    groups.map(|parts| parts.map(|part| first_of(part.kind) + part.device).collect()).collect()
}

/// Returns the number of whole GPUs that one request can get on a node, without those that are set aside.
pub(super) fn gpus_on(node: &Node) -> u32 {
    let kinds = &node.description.devices;
    let devices: Vec<_> = kinds.iter().flat_map(|kind| &kind.devices).collect();
    let usable = |group: Vec<usize>| group.into_iter().filter(|gpu| devices[*gpu].set_aside.is_none()).count();

    let most = gpu_groups(kinds, GpuFallbacks::default()).into_iter().map(usable).max();
    u32::try_from(most.unwrap_or(0)).unwrap_or(u32::MAX)
}

/// The properties of a node's devices that matter to requests; names are left out if no request uses them.
#[derive(Debug, PartialEq, Eq, Hash)]
struct NodeDeviceSignature<'a> {
    kinds: Vec<DeviceKindSignature<'a>>,
    links: Vec<Vec<u32>>,
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct DeviceKindSignature<'a> {
    name: &'a str,
    source: u8,
    open: bool,
    capabilities: &'a [String],
    devices: Vec<DeviceSignature<'a>>,
}

type DeviceSignature<'a> = (u32, &'a str, Option<u64>, [&'a str; 3], Vec<&'a str>);

/// The nodes' devices by index. Nodes with equal devices share one [`NodeDevices`].
#[derive(Debug, Default)]
pub(crate) struct NodeDeviceTable {
    machines: Vec<NodeDevices>,
    /// For each machine: the indices of its GPUs.
    gpus: Vec<BTreeSet<usize>>,
    /// For each node: the index of its machine.
    of: Vec<usize>,
    /// For each node: the index of each device, by kind and name.
    places: Vec<HashMap<(String, String), usize>>,
    /// For each node: the number of shares of each device.
    shares: Vec<Vec<u32>>,
}

impl NodeDeviceTable {
    pub(crate) fn of(nodes: &[Arc<Node>], wants: &DeviceDemandSet) -> Self {
        let mut machines = Self::default();
        let mut known: HashMap<NodeDeviceSignature<'_>, usize> = HashMap::new();
        let stand_ins = gpu_fallbacks(nodes.iter().map(|node| node.description.devices.as_slice()));
        for node in nodes {
            let kinds = &node.description.devices;
            let machine = *known.entry(looks(kinds, wants.named)).or_insert_with(|| {
                machines.machines.push(machine(kinds, wants, stand_ins));
                machines.gpus.push(gpu_groups(kinds, stand_ins).into_iter().flatten().collect());
                machines.machines.len() - 1
            });
            machines.of.push(machine);
            let names =
                kinds.iter().flat_map(|kind| kind.devices.iter().map(|one| (kind.name.clone(), one.name.clone())));
            machines.places.push(names.enumerate().map(|(place, name)| (name, place)).collect());
            let shares = kinds.iter().flat_map(|kind| kind.devices.iter().map(|one| one.shares.max(1)));
            machines.shares.push(shares.collect());
        }
        machines
    }

    pub(crate) fn all(&self) -> Vec<NodeDevices> {
        self.machines.clone()
    }

    pub(crate) fn machine(&self, node: usize) -> usize {
        self.of.get(node).copied().unwrap_or(0)
    }

    /// Returns the indices of a node's GPUs.
    pub(crate) fn gpus(&self, node: usize) -> Vec<usize> {
        self.gpus.get(self.machine(node)).into_iter().flatten().copied().collect()
    }

    /// Returns whether no node has a device that could meet this request.
    pub(crate) fn is_unsatisfiable(&self, want: usize) -> bool {
        self.machines.iter().all(|machine| machine.most.get(want).copied().unwrap_or(0) == 0)
    }

    /// Returns the usable shares of each of a node's devices: 0 for those that are set aside.
    pub(crate) fn usable(&self, node: &Node, place: usize) -> Vec<u32> {
        let devices = node.description.devices.iter().flat_map(|kind| &kind.devices);
        let shares = self.shares.get(place).into_iter().flatten();
        devices.zip(shares).map(|(device, shares)| if device.set_aside.is_some() { 0 } else { *shares }).collect()
    }

    /// Adds the shares of a device that are in use; `None` is the whole device.
    pub(crate) fn add(&self, node: usize, kind: &str, name: &str, parts: Option<u32>, to: &mut NodeCapacity) {
        let key = (kind.to_owned(), name.to_owned());
        let Some(place) = self.places.get(node).and_then(|places| places.get(&key)).copied() else { return };
        let Some(shares) = self.shares.get(node).and_then(|shares| shares.get(place)) else { return };
        if to.parts.len() <= place {
            to.parts.resize(place + 1, 0);
        }
        // 0 shares mean that the device is used concurrently with others. That leaves no room for a job, which needs
        // its devices exclusively.
        let taken = parts.filter(|parts| *parts > 0).unwrap_or(*shares);
        to.parts[place] = to.parts[place].saturating_add(taken).min(*shares);
    }

    /// Converts a device that the queue has chosen to the device's name on its node.
    pub(crate) fn assigned(&self, node: &Node, place: usize, pick: &DevicePick) -> Option<AssignedDevice> {
        let devices = node.description.devices.iter().flat_map(|kind| kind.devices.iter().map(move |one| (kind, one)));
        let (kind, device) = devices.into_iter().nth(pick.device)?;
        let shares = *self.shares.get(place)?.get(pick.device)?;
        Some(AssignedDevice {
            kind: kind.name.clone(),
            name: device.name.clone(),
            parts: (pick.parts > 0 && pick.parts < shares).then_some(pick.parts),
            of: device.shares,
            group: None,
            request: u32::try_from(pick.want).unwrap_or(u32::MAX),
        })
    }
}

fn machine(kinds: &[DeviceKind], wants: &DeviceDemandSet, stand_ins: GpuFallbacks) -> NodeDevices {
    let mut first = Vec::with_capacity(kinds.len());
    let mut count = 0;
    for kind in kinds {
        first.push(count);
        count += kind.devices.len();
    }
    let place = |kind: usize, device: usize| first.get(kind).copied().unwrap_or(0) + device;
    let choices = |request: &DeviceRequest| {
        let offer = offer(kinds, request, stand_ins).unwrap_or_default();
        offer.alternatives.iter().map(|one| DeviceCandidates::of(one, place)).collect::<Vec<DeviceCandidates>>()
    };
    let most = |request: &DeviceRequest| {
        let all = DeviceRequest { count: Some(-1), device_ids: Vec::new(), ..request.clone() };
        let most = choices(&all).iter().map(|choice| choice.parts.len()).max().unwrap_or(0);
        u32::try_from(most).unwrap_or(u32::MAX)
    };
    NodeDevices {
        shares: kinds.iter().flat_map(|kind| kind.devices.iter().map(|device| device.shares.max(1))).collect(),
        links: links(kinds),
        offers: wants.requests.iter().map(choices).collect(),
        most: wants.requests.iter().map(most).collect(),
    }
}

/// Returns how near the devices are to each other (greater is nearer); empty if nothing is known.
fn links(kinds: &[DeviceKind]) -> Vec<Vec<u32>> {
    let devices: Vec<_> = kinds.iter().flat_map(|kind| kind.devices.iter().map(move |one| (&kind.name, one))).collect();
    if devices.iter().all(|(_, device)| device.facts.links.is_empty()) {
        return Vec::new();
    }
    let of = |one: &(&String, &hoist_proto::spec::NodeDevice)| {
        let near = |other: &(&String, &hoist_proto::spec::NodeDevice)| {
            let link = one.1.facts.links.get(&other.1.name).filter(|_| one.0 == other.0);
            link.copied().unwrap_or(0)
        };
        devices.iter().map(near).collect()
    };
    devices.iter().map(of).collect()
}

fn looks(kinds: &[DeviceKind], named: bool) -> NodeDeviceSignature<'_> {
    NodeDeviceSignature {
        kinds: kinds
            .iter()
            .map(|kind| DeviceKindSignature {
                name: &kind.name,
                source: kind.source as u8,
                open: kind.open,
                capabilities: &kind.capabilities,
                devices: kind
                    .devices
                    .iter()
                    .map(|device| {
                        let facts = &device.facts;
                        let names = device.aliases.iter().chain([&device.name]).map(String::as_str);
                        let text = [&*facts.driver_version, &*facts.compute, &*facts.mig_profile];
                        let names = if named { names.collect() } else { Vec::new() };
                        (device.shares, &*facts.model, facts.memory, text, names)
                    })
                    .collect(),
            })
            .collect(),
        links: links(kinds),
    }
}
