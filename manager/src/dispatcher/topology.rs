//! The members of a node's networks that span nodes, and the virtual addresses that lead to them.
//!
//! Each member and each virtual service is sent separately, so that the size of an update depends on the change.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use hoist_proto::{
    id::{AttachmentId, NetworkId, NodeId, ServiceId, TaskId},
    label,
    spec::{
        Attachment, Availability, ClusterNetwork, NetworkAddresses, NetworkMember, Node, NodeState, Service, Task,
        TaskSpec, TaskState, VirtualService,
    },
    wire::{AssignmentChange, assignment_change},
};
use hoist_store::{RecordEvent, RecordIndex, Tables};

use super::json;
use crate::{networks::mesh, tasks::holds_addresses};

/// The prefix of nodes' ids among the members.
const NODE_MEMBER_PREFIX: &str = "node-";
/// The prefix of the ids of manually attached containers.
const ATTACHMENT_MEMBER_PREFIX: &str = "attachment-";
/// A larger cluster does not set up the routing mesh for a paused node, as every node would be told of every other.
const MAX_NODES_FOR_TUNNEL_TESTS: usize = 250;

/// An agent's networks as they were last sent.
#[derive(Debug, Default)]
pub(super) struct SentTopology {
    /// The node's networks that span nodes.
    networks: BTreeSet<NetworkId>,
    members: BTreeMap<(NetworkId, String), NetworkMember>,
    services: BTreeMap<(NetworkId, ServiceId), VirtualService>,
}

/// Records that may differ from what was sent.
#[derive(Debug, Default)]
pub(super) struct StaleRecords {
    everything: bool,
    tasks: BTreeSet<TaskId>,
    services: BTreeSet<ServiceId>,
    /// Nodes' own addresses on the routing mesh.
    nodes: BTreeSet<NodeId>,
    /// Containers that were attached by hand.
    attachments: BTreeSet<AttachmentId>,
}

impl StaleRecords {
    pub(super) fn everything() -> Self {
        Self { everything: true, ..Self::default() }
    }

    pub(super) fn task(id: TaskId) -> Self {
        Self { tasks: [id].into(), ..Self::default() }
    }

    /// Adds the other's records to these.
    pub(super) fn merge(&mut self, other: &Self) {
        self.everything |= other.everything;
        self.tasks.extend(other.tasks.iter().cloned());
        self.services.extend(other.services.iter().cloned());
        self.nodes.extend(other.nodes.iter().cloned());
        self.attachments.extend(other.attachments.iter().cloned());
    }
}

/// Returns the records that may have changed since they were sent, by network.
pub(super) fn stale<'a>(
    tables: &'a Tables,
    mesh: Option<&NetworkId>,
    events: impl Iterator<Item = &'a RecordEvent>,
) -> BTreeMap<NetworkId, StaleRecords> {
    let mut all = BTreeMap::<NetworkId, StaleRecords>::new();
    let note_task = |all: &mut BTreeMap<NetworkId, StaleRecords>, task: &Task| {
        for given in &task.addresses {
            all.entry(given.network.clone()).or_default().tasks.insert(task.id.clone());
        }
    };
    // Services in which another task may have to start or stop standing in for one on a silent node.
    let mut affected: BTreeSet<&ServiceId> = BTreeSet::new();
    for event in events {
        if let Some((before, after)) = event.of::<Task>() {
            before.into_iter().chain(after).for_each(|task| note_task(&mut all, task));
            let serves = |task: Option<&Arc<Task>>| {
                task.is_some_and(|task| task.status.is_serving() && task.desired <= TaskState::Running)
            };
            if serves(before) != serves(after) {
                affected.extend(after.or(before).map(|task| &task.service));
            }
        } else if let Some((before, after)) = event.of::<Attachment>() {
            for attachment in before.into_iter().chain(after) {
                all.entry(attachment.network.clone()).or_default().attachments.insert(attachment.id.clone());
            }
        } else if let Some((before, after)) = event.of::<Service>() {
            let given = |service: Option<&Arc<Service>>| {
                service.map(|service| (service.virtual_ips.clone(), service.mesh.clone())).unwrap_or_default()
            };
            if given(before) == given(after) {
                continue;
            }
            for service in before.into_iter().chain(after) {
                let virtual_ips = service.virtual_ips.iter().map(|given| &given.network);
                for network in virtual_ips.chain(service.mesh.iter().map(|mesh| &mesh.network)) {
                    all.entry(network.clone()).or_default().services.insert(service.id.clone());
                }
                // The service's change may also affect whether its tasks are behind a virtual address.
                tables.tasks_of(&service.id).for_each(|task| note_task(&mut all, task));
            }
        } else if let Some((before, after)) = event.of::<Node>() {
            let seen = |node: Option<&Arc<Node>>| {
                node.map(|node| {
                    let key = node.description.tunnel_key.clone();
                    (node.status.state, node.status.late, node.data_path(), node.mesh_addresses(), key)
                })
            };
            if seen(before) == seen(after) {
                continue;
            }
            let Some(node) = after.or(before) else { continue };
            tables.tasks_on(&node.id).for_each(|task| note_task(&mut all, task));
            affected.extend(tables.tasks_on(&node.id).map(|task| &task.service));
            for attachment in tables.attachments().by(RecordIndex::Node, node.id.as_str()) {
                all.entry(attachment.network.clone()).or_default().attachments.insert(attachment.id.clone());
            }
            if let Some(mesh) = mesh {
                all.entry(mesh.clone()).or_default().nodes.insert(node.id.clone());
            }
        }
    }
    if !affected.is_empty() {
        let silent = tables.nodes().iter().filter(|node| node.status.state == NodeState::Down || node.status.late);
        let tasks = silent.flat_map(|node| tables.tasks_on(&node.id));
        tasks.filter(|task| affected.contains(&task.service)).for_each(|task| note_task(&mut all, task));
    }
    all
}

/// Whether the nodes are on the routing mesh: a service uses it, or a node is paused. A new node is paused until its
/// tunnels have been tested, and without tasks it has no other tunnel.
pub(super) fn is_meshed(tables: &Tables) -> bool {
    let Some(network) = mesh::network(tables) else { return false };
    if tables.services().by(RecordIndex::Network, network.id.as_str()).next().is_some() {
        return true;
    }

    (2..=MAX_NODES_FOR_TUNNEL_TESTS).contains(&tables.nodes().len())
        && tables.nodes().iter().any(|node| node.spec.availability == Availability::Pause)
}

impl SentTopology {
    /// The node's networks that span nodes, as of the last refresh.
    pub(super) fn networks(&self) -> &BTreeSet<NetworkId> {
        &self.networks
    }

    /// Returns the whole topology, for the first message.
    pub(super) fn initial_changes(&self) -> Vec<AssignmentChange> {
        let services = self.services.values().map(|service| change(service_item(service), false));
        services.chain(self.members.values().map(|member| change(member_item(member), false))).collect()
    }

    /// Updates the topology from the tables, and returns the changes to send. `own` are the networks of the node's
    /// tasks.
    pub(super) fn refresh(
        &mut self,
        tables: &Tables,
        own: BTreeSet<NetworkId>,
        stale: StaleRecords,
    ) -> Vec<AssignmentChange> {
        let mut changes = Vec::new();
        let (mut tasks, mut services, mut nodes) = (stale.tasks, stale.services, stale.nodes);
        let mut attachments = stale.attachments;
        let mesh = mesh::network(tables).map(|network| network.id.clone());
        let come: Vec<NetworkId> =
            own.iter().filter(|id| stale.everything || !self.networks.contains(*id)).cloned().collect();
        if stale.everything {
            for (_, id) in self.members.keys() {
                match (id.strip_prefix(NODE_MEMBER_PREFIX), id.strip_prefix(ATTACHMENT_MEMBER_PREFIX)) {
                    (Some(node), _) => nodes.extend(node.parse()),
                    (_, Some(attachment)) => attachments.extend(attachment.parse()),
                    _ => tasks.extend(id.parse()),
                }
            }
            services.extend(self.services.keys().map(|(_, service)| service.clone()));
        }
        for network in come {
            tasks.extend(tables.tasks().by(RecordIndex::Network, network.as_str()).map(|task| task.id.clone()));
            services
                .extend(tables.services().by(RecordIndex::Network, network.as_str()).map(|service| service.id.clone()));
            let by_hand = tables.attachments().by(RecordIndex::Network, network.as_str());
            attachments.extend(by_hand.map(|attachment| attachment.id.clone()));
            if mesh.as_ref() == Some(&network) {
                nodes.extend(tables.nodes().iter().map(|node| node.id.clone()));
            }
        }
        self.networks = own;
        let left = |id: &NetworkId| !self.networks.contains(id);
        let gone: Vec<_> = self.members.keys().filter(|(network, _)| left(network)).cloned().collect();
        for key in gone {
            changes.extend(self.members.remove(&key).map(|member| change(member_item(&member), true)));
        }
        let gone: Vec<_> = self.services.keys().filter(|(network, _)| left(network)).cloned().collect();
        for key in gone {
            changes.extend(self.services.remove(&key).map(|service| change(service_item(&service), true)));
        }
        for id in services {
            let service = tables.services().get(&id);
            for network in &self.networks {
                let now = service.and_then(|service| virtual_service(service, network));
                differ(&mut self.services, (network.clone(), id.clone()), now, service_item, &mut changes);
            }
        }
        for id in tasks {
            let task = tables.tasks().get(&id);
            for network in &self.networks {
                let now = task.and_then(|task| member(tables, task, network));
                differ(&mut self.members, (network.clone(), id.to_string()), now, member_item, &mut changes);
            }
        }
        for id in attachments {
            let attachment = tables.attachments().get(&id);
            for network in &self.networks {
                let now = attachment.filter(|a| a.network == *network).and_then(|a| by_hand(tables, a));
                let key = (network.clone(), format!("{ATTACHMENT_MEMBER_PREFIX}{id}"));
                differ(&mut self.members, key, now, member_item, &mut changes);
            }
        }
        for id in nodes {
            let Some(network) = mesh.as_ref().filter(|mesh| self.networks.contains(*mesh)) else { break };
            let now = tables.nodes().get(&id).and_then(|node| node_member(tables, node, network));
            differ(
                &mut self.members,
                (network.clone(), format!("{NODE_MEMBER_PREFIX}{id}")),
                now,
                member_item,
                &mut changes,
            );
        }
        changes
    }
}

/// Returns a container that was attached by hand as a member of its network.
fn by_hand(tables: &Tables, attachment: &Attachment) -> Option<NetworkMember> {
    let node = tables.get::<Node>(&attachment.node)?;
    if attachment.addresses.is_empty() {
        return None;
    }
    Some(NetworkMember {
        id: format!("{ATTACHMENT_MEMBER_PREFIX}{}", attachment.id),
        network: attachment.network.clone(),
        node: node.id.clone(),
        node_address: node.data_path()?,
        node_key: key_of(tables, node, &attachment.network),
        addresses: attachment.addresses.clone(),
        names: attachment.names.clone(),
        service: None,
        via: None,
        serving: node.status.state != NodeState::Down,
        starting: false,
        lost: false,
    })
}

/// Returns a node's own address on the routing mesh as a member.
fn node_member(tables: &Tables, node: &Node, network: &NetworkId) -> Option<NetworkMember> {
    let address = node.mesh_address?;
    Some(NetworkMember {
        id: format!("{NODE_MEMBER_PREFIX}{}", node.id),
        network: network.clone(),
        node: node.id.clone(),
        node_address: node.data_path()?,
        node_key: key_of(tables, node, network),
        addresses: node.mesh_addresses(),
        names: Vec::new(),
        service: None,
        via: Some(address),
        serving: false,
        starting: false,
        lost: false,
    })
}

/// Returns the public key that other nodes use to encrypt traffic to a node, if the network is encrypted.
fn key_of(tables: &Tables, node: &Node, network: &NetworkId) -> Option<String> {
    let encrypted = tables.get::<ClusterNetwork>(network).is_some_and(|network| network.is_encrypted());
    node.description.tunnel_key.clone().filter(|_| encrypted)
}

/// Updates one entry to its present value, and adds the difference to `changes`.
fn differ<K: Ord, V: PartialEq>(
    told: &mut BTreeMap<K, V>,
    key: K,
    now: Option<V>,
    item: impl Fn(&V) -> assignment_change::Item,
    changes: &mut Vec<AssignmentChange>,
) {
    match now {
        None => changes.extend(told.remove(&key).map(|before| change(item(&before), true))),
        Some(now) if told.get(&key) == Some(&now) => {}
        Some(now) => {
            changes.push(change(item(&now), false));
            told.insert(key, now);
        }
    }
}

fn change(item: assignment_change::Item, remove: bool) -> AssignmentChange {
    let action = if remove { assignment_change::Action::Remove } else { assignment_change::Action::Update };
    AssignmentChange { action: action.into(), item: Some(item) }
}

fn member_item(member: &NetworkMember) -> assignment_change::Item {
    assignment_change::Item::NetworkMember(json(member))
}

fn service_item(service: &VirtualService) -> assignment_change::Item {
    assignment_change::Item::VirtualService(json(service))
}

/// Returns the overlay networks on which a node has active tasks.
pub(super) fn networks_of(tables: &Tables, node: &NodeId) -> BTreeSet<NetworkId> {
    let tasks = tables.tasks_on(node).filter(|task| holds_addresses(task) && task.status.state >= TaskState::Assigned);
    let own = tasks.flat_map(|task| task.addresses.iter().map(|given| given.network.clone()));
    // Every node is on the routing mesh as soon as anything needs it.
    let mesh = mesh::network(tables).filter(|_| is_meshed(tables)).map(|network| network.id.clone());
    let by_hand =
        tables.attachments().by(RecordIndex::Node, node.as_str()).map(|attachment| attachment.network.clone());
    own.chain(by_hand).chain(mesh).collect()
}

fn on<'a>(given: &'a [NetworkAddresses], network: &NetworkId) -> Option<&'a NetworkAddresses> {
    given.iter().find(|one| one.network == *network)
}

fn virtual_service(service: &Service, network: &NetworkId) -> Option<VirtualService> {
    if let Some(mesh) = service.mesh.as_ref().filter(|mesh| mesh.network == *network) {
        return Some(VirtualService {
            service: service.id.clone(),
            network: network.clone(),
            addresses: Vec::new(),
            names: Vec::new(),
            ports: mesh.ports.clone(),
        });
    }
    let given = on(&service.virtual_ips, network)?;
    Some(VirtualService {
        service: service.id.clone(),
        network: network.clone(),
        addresses: given.addresses.clone(),
        names: given.names.clone(),
        ports: Vec::new(),
    })
}

/// Returns a task as a member of the network. It is a member as soon as it has a node, so that receivers can identify
/// the source of its packets.
fn member(tables: &Tables, task: &Task, network: &NetworkId) -> Option<NetworkMember> {
    let given = on(&task.addresses, network)?;
    // The queue has chosen the nodes of all of a job's tasks before the first of them is assigned.
    let is_placed = task.status.state >= TaskState::Assigned || is_of_job(task);
    if !holds_addresses(task) || !is_placed {
        return None;
    }
    let mesh = tables.get::<ClusterNetwork>(network)?.spec.ingress;
    let node = tables.get::<Node>(task.node.as_ref()?)?;
    let service = tables.services().get(&task.service);
    let behind = service.filter(|service| virtual_service(service, network).is_some());
    let status = &task.status;
    let is_down = node.status.state == NodeState::Down;
    // A silent node may only have lost its connection to the managers. Its task receives requests as long as no other
    // task can serve them.
    let is_offered =
        task.desired <= TaskState::Running && !((is_down || node.status.late) && is_served_elsewhere(tables, task));
    // A task from before its service published a port is on the mesh for its route, and only answers the proxies.
    let publishes = task.spec.container.ports.iter().any(|port| port.is_meshed());
    let takes_requests = is_offered && (!mesh || publishes && !task.is_on_trial);
    let names = if mesh { Vec::new() } else { announced_names(task, service.map(Arc::as_ref), given) };
    Some(NetworkMember {
        id: task.id.to_string(),
        network: network.clone(),
        node: node.id.clone(),
        node_address: node.data_path()?,
        node_key: key_of(tables, node, network),
        addresses: given.addresses.clone(),
        names,
        service: behind.map(|service| service.id.clone()),
        via: node.mesh_address.filter(|_| mesh),
        serving: status.is_serving() && takes_requests,
        starting: status.is_awaiting_healthcheck() && takes_requests,
        lost: is_down && !is_offered,
    })
}

fn is_of_job(task: &Task) -> bool {
    task.spec.container.labels.contains_key(label::JOB)
}

/// Returns the names by which other nodes find a task.
///
/// The tasks of a job call each other in their first moment, before their nodes have reported the start. So the names of
/// their ranks are known beforehand. Names that tasks share lead only to running ones.
fn announced_names(task: &Task, service: Option<&Service>, given: &NetworkAddresses) -> Vec<String> {
    let is_running = task.status.state == TaskState::Running;
    if !is_running && !is_of_job(task) {
        return Vec::new();
    }

    let has_alias = |spec: &TaskSpec, name| spec.container.networks.iter().any(|one| one.aliases.contains(name));
    let is_own = |name| has_alias(&task.spec, name) && service.is_some_and(|all| !has_alias(&all.spec.task, name));
    let others = given.names.iter().filter(|name| **name != task.name && (is_running || is_own(*name)));
    std::iter::once(&task.name).chain(others).cloned().collect()
}

/// Whether another task of the service serves on a node that responds.
fn is_served_elsewhere(tables: &Tables, task: &Task) -> bool {
    let answers = |id: &NodeId| {
        tables.get::<Node>(id).is_some_and(|node| node.status.state != NodeState::Down && !node.status.late)
    };
    tables.tasks_of(&task.service).any(|other| {
        other.status.is_serving() && other.desired <= TaskState::Running && other.node.as_ref().is_some_and(answers)
    })
}
