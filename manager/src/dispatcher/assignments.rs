//! Computes a node's assignments from the store, and sends the differences to its agent.

use std::{collections::BTreeMap, sync::Arc};

use hoist_proto::{
    id::{NodeId, ServiceId, TaskId},
    spec::{
        ClusterNetwork, ClusterVolume, Config, FileContent, KeptContainer, RecordMeta, Secret, Task, TaskState,
        TaskStatus,
    },
    text::Text,
    wire::{AssignmentChange, AssignmentsMessage, assignment_change, assignments_message},
};
use hoist_store::{AnyRecord, ArchivedTask, Record, RecordIndex, RecordKind, Store, Tables};
use tokio::sync::mpsc::Sender;
use tokio_util::sync::CancellationToken;

use super::{
    json,
    router::StreamSubscription,
    topology::{self, SentTopology, StaleRecords},
};

/// The complete set of assignments for an agent.
#[derive(Default)]
struct NodeAssignments {
    tasks: BTreeMap<TaskId, (TaskFingerprint, Arc<Task>)>,
    others: TaskDependencies,
}

/// The records that tasks need, each with its fingerprint.
type TaskDependencies = BTreeMap<(RecordKind, String), (u64, AnyRecord)>;

/// The maximum number of changes in a message. Both ends of the connection keep buffers as large as the largest
/// message.
const MAX_CHANGES_PER_MESSAGE: usize = 32;

/// A task's fingerprint: the parts of its record that an agent acts on and that can change.
type TaskFingerprint = u64;

/// The assignments that were last sent to an agent. Only the fingerprint of each task is kept, because the record is
/// soon outdated and would otherwise stay in memory.
struct SentAssignments {
    /// Sorted by id.
    tasks: Vec<SentTask>,
    others: TaskDependencies,
}

struct SentTask {
    id: TaskId,
    service: ServiceId,
    mark: TaskFingerprint,
}

impl SentTask {
    fn of(task: &Task) -> Self {
        Self { id: task.id.clone(), service: task.service.clone(), mark: mark(task) }
    }

    /// Returns what the agent is told once the task is no longer assigned: the container of an archived one stays.
    fn withdrawal(&self, tables: &Tables) -> AssignmentChange {
        let attempt = tables.archived_attempts().get(&self.service);
        let archived = attempt.and_then(|attempt| attempt.tasks.iter().find(|task| task.id == self.id));

        archived.and_then(kept_container).unwrap_or_else(|| remove(gone(&self.id)))
    }
}

impl SentAssignments {
    fn mark(&self, task: &TaskId) -> Option<TaskFingerprint> {
        let place = self.tasks.binary_search_by(|sent| sent.id.cmp(task)).ok()?;
        Some(self.tasks[place].mark)
    }

    /// Records the current state of a task without dependencies, and returns what the agent has to be told.
    fn refresh_task(&mut self, tables: &Tables, node: &NodeId, id: &TaskId) -> Option<AssignmentChange> {
        let task = tables.tasks().get(id).filter(|task| task.node.as_ref() == Some(node) && is_assigned(task));
        match (self.tasks.binary_search_by(|sent| sent.id.cmp(id)), task) {
            (Ok(index), Some(task)) if self.tasks[index].mark != mark(task) => self.tasks[index].mark = mark(task),
            (Err(index), Some(task)) => self.tasks.insert(index, SentTask::of(task)),
            (Ok(index), None) => return Some(self.tasks.remove(index).withdrawal(tables)),
            (Ok(_), Some(_)) | (Err(_), None) => return None,
        }
        task.map(|task| update(task_item(task)))
    }
}

impl From<NodeAssignments> for SentAssignments {
    fn from(set: NodeAssignments) -> Self {
        let tasks = set.tasks.values().map(|(_, task)| SentTask::of(task)).collect();
        Self { tasks, others: set.others }
    }
}

/// Sends the node's assignments until the receiver is gone or `cancel` fires.
pub(super) async fn feed(
    store: Store,
    node: NodeId,
    mail: StreamSubscription,
    sender: Sender<AssignmentsMessage>,
    cancel: CancellationToken,
) {
    let (first, kept, mut topology) = store.view(|tables| {
        let mut topology = SentTopology::default();
        let networks = topology::networks_of(tables, &node);
        mail.follow(topology.networks(), &networks);
        topology.refresh(tables, networks, StaleRecords::everything());
        (assigned(tables, &node), kept_containers(tables, &node), topology)
    });
    let mut number = 0_u64;
    let complete = AssignmentsMessage {
        kind: assignments_message::Kind::Complete.into(),
        applies_to: String::new(),
        results_in: number.to_string(),
        changes: (first.others.values().map(|(_, object)| update(item(object))))
            .chain(first.tasks.values().map(|(_, task)| update(task_item(task))))
            .chain(kept)
            .chain(topology.initial_changes())
            .collect(),
        ticket: None,
    };
    let mut sent = SentAssignments::from(first);
    if sender.send(complete).await.is_err() {
        return;
    }
    loop {
        let news = tokio::select! {
            biased;
            () = cancel.cancelled() => return,
            () = sender.closed() => return,
            news = mail.next() => news,
        };
        if !news.may_change_networks() && news.standalone_tasks.is_empty() {
            continue;
        }
        let mut stale = StaleRecords::default();
        news.stale.iter().for_each(|one| stale.merge(one));
        let (changes, index) = store.view_at(|tables, index| {
            let mut changes = Vec::new();
            if news.own {
                let now = assigned(tables, &node);
                changes = difference(tables, &sent, &now);
                sent = now.into();
            } else {
                changes.extend(news.standalone_tasks.iter().filter_map(|id| sent.refresh_task(tables, &node, id)));
                // Removals come first here too.
                changes.sort_by_key(|change| change.action() != assignment_change::Action::Remove);
            }
            if news.may_change_networks() {
                let networks = topology::networks_of(tables, &node);
                mail.follow(topology.networks(), &networks);
                changes.extend(topology.refresh(tables, networks, stale));
                // An agent starts a task without waiting for the next message, so the networks' members come first.
                changes.sort_by_key(is_task_update);
            }
            (changes, index)
        });
        if changes.is_empty() && news.ticket.is_none() {
            continue;
        }
        if news.heard == Some(index) && !changes.is_empty() {
            tracing::warn!(%node, "the dispatcher found assignments that no change had announced");
        }
        let mut changes = changes.into_iter().peekable();
        let mut ticket = news.ticket;
        while changes.peek().is_some() || ticket.is_some() {
            let message = AssignmentsMessage {
                kind: assignments_message::Kind::Incremental.into(),
                applies_to: number.to_string(),
                results_in: (number + 1).to_string(),
                changes: changes.by_ref().take(MAX_CHANGES_PER_MESSAGE).collect(),
                ticket: ticket.take_if(|_| changes.peek().is_none()),
            };
            number += 1;
            if sender.send(message).await.is_err() {
                return;
            }
        }
    }
}

fn is_task_update(change: &AssignmentChange) -> bool {
    change.action() == assignment_change::Action::Update
        && matches!(change.item, Some(assignment_change::Item::Task(_)))
}

fn update(item: assignment_change::Item) -> AssignmentChange {
    AssignmentChange { action: assignment_change::Action::Update.into(), item: Some(item) }
}

fn remove(item: assignment_change::Item) -> AssignmentChange {
    AssignmentChange { action: assignment_change::Action::Remove.into(), item: Some(item) }
}

fn task_item(task: &Task) -> assignment_change::Item {
    assignment_change::Item::Task(json(task))
}

/// A node is to remove the container of a task that was given up.
fn kept_container(task: &ArchivedTask) -> Option<AssignmentChange> {
    let container_id = task.container_id.clone().filter(|_| task.state < TaskState::Remove)?;
    let kept = KeptContainer { task: task.id.clone(), container_id };
    Some(update(assignment_change::Item::KeptContainer(json(&kept))))
}

fn kept_containers(tables: &Tables, node: &NodeId) -> Vec<AssignmentChange> {
    let attempts = tables.archived_attempts().by(RecordIndex::Node, node.as_str());
    let tasks = attempts.flat_map(|attempt| &attempt.tasks).filter(|task| task.node.as_ref() == Some(node));
    tasks.filter_map(kept_container).collect()
}

/// Returns a removed task for the message; only its id is read.
fn gone(id: &TaskId) -> assignment_change::Item {
    task_item(&Task {
        id: id.clone(),
        meta: RecordMeta::default(),
        service: ServiceId::random(),
        service_name: Text::default(),
        project: None,
        slot: 0,
        node: None,
        name: String::new(),
        spec: Arc::default(),
        spec_hash: Text::default(),
        desired: TaskState::Remove,
        status: TaskStatus::default(),
        start_after: None,
        restarts: 0,
        started_with: BTreeMap::new(),
        addresses: Vec::new(),
        devices: Vec::new(),
        signal: None,
        checkpoint_on_stop: false,
        job_orders: Default::default(),
        freeze: None,
        replaces: None,
        rejected_on: Vec::new(),
        is_on_trial: false,
        is_recovered: false,
        has_interim_name: false,
        adopted: None,
        deployed_image: None,
        revision: None,
    })
}

/// Encodes a record that tasks need, for the message.
fn item(object: &AnyRecord) -> assignment_change::Item {
    match object {
        AnyRecord::Network(network) => assignment_change::Item::Network(json(&**network)),
        AnyRecord::Volume(volume) => assignment_change::Item::Volume(json(&**volume)),
        AnyRecord::Secret(secret) => assignment_change::Item::Secret(json(&**secret)),
        AnyRecord::Config(config) => assignment_change::Item::Config(json(&**config)),
        AnyRecord::Task(_)
        | AnyRecord::Cluster(_)
        | AnyRecord::Node(_)
        | AnyRecord::Service(_)
        | AnyRecord::Job(_)
        | AnyRecord::Queue(_)
        | AnyRecord::Revision(_)
        | AnyRecord::Automation(_)
        | AnyRecord::Certificate(_)
        | AnyRecord::Claim(_)
        | AnyRecord::BackupJob(_)
        | AnyRecord::BackupReport(_)
        | AnyRecord::Access(_)
        | AnyRecord::Token(_)
        | AnyRecord::Manifest(_)
        | AnyRecord::ArchivedAttempt(_)
        | AnyRecord::Attachment(_) => {
            unreachable!("`assigned` collects no other kinds")
        }
    }
}

/// Returns the changes in a safe order: resources before the tasks that use them, and removals of tasks before those of
/// their resources.
fn difference(tables: &Tables, before: &SentAssignments, now: &NodeAssignments) -> Vec<AssignmentChange> {
    let gone_tasks = before.tasks.iter().filter(|sent| !now.tasks.contains_key(&sent.id));
    let gone_tasks = gone_tasks.map(|sent| sent.withdrawal(tables));
    let gone_others = before.others.iter().filter(|(key, _)| !now.others.contains_key(*key));
    let gone_others = gone_others.map(|(_, (_, object))| remove(item(object)));
    let is_new =
        |key: &(RecordKind, String), mark: u64| before.others.get(key).is_none_or(|(earlier, _)| *earlier != mark);
    let others = now.others.iter().filter(|(key, (mark, _))| is_new(key, *mark));
    let others = others.map(|(_, (_, object))| update(item(object)));
    let tasks = now.tasks.iter().filter(|(id, (mark, _))| before.mark(id) != Some(*mark));
    let tasks = tasks.map(|(_, (_, task))| update(task_item(task)));
    gone_tasks.chain(gone_others).chain(others).chain(tasks).collect()
}

fn is_assigned(task: &Task) -> bool {
    (TaskState::Assigned..TaskState::Remove).contains(&task.status.state)
}

/// Returns whether [`assigned`] sends any other record because of this task.
pub(super) fn has_dependencies(task: &Task) -> bool {
    let spec = &task.spec;
    let has_stored_files = spec.container.files.iter().any(|file| matches!(file.content, FileContent::Stored(_)));
    has_stored_files || !(spec.networks.is_empty() && task.addresses.is_empty() && spec.volumes.is_empty())
}

/// Returns all assignments of a node.
fn assigned(tables: &Tables, node: &NodeId) -> NodeAssignments {
    let mut all = NodeAssignments::default();
    let set = &mut all.others;
    for task in tables.tasks_on(node).filter(|task| is_assigned(task)) {
        all.tasks.insert(task.id.clone(), (mark(task), task.clone()));
        for id in task.spec.networks.iter().chain(task.addresses.iter().map(|given| &given.network)) {
            if let Some(network) = tables.get::<ClusterNetwork>(id) {
                put(set, network, network.meta.version);
            }
        }
        for id in &task.spec.volumes {
            if let Some(volume) = tables.get::<ClusterVolume>(id) {
                put(set, volume, volume.meta.version);
            }
        }
        files(tables, task, set);
    }
    for id in topology::networks_of(tables, node) {
        if let Some(network) = tables.get::<ClusterNetwork>(&id) {
            put(set, network, network.meta.version);
        }
    }
    // A project's networks and volumes stay on its nodes until they are removed, even without tasks.
    for network in tables.networks().iter() {
        if network.project.is_some() {
            put(set, network, network.meta.version);
        }
    }
    for volume in tables.volumes().iter() {
        if volume.project.is_some() {
            put(set, volume, volume.meta.version);
        }
    }
    all
}

/// Returns a task's fingerprint. It excludes the status, which the agent itself reports, and the task's spec, which
/// never changes.
pub(super) fn mark(task: &Task) -> TaskFingerprint {
    let stop_timeout = task.spec.stop_timeout.map_or(0, |timeout| timeout.as_secs().min(0xfffe) as TaskFingerprint + 1);
    TaskFingerprint::from(task.mesh().is_some()) << 25
        | task.freeze.map_or(0, |freeze| freeze as TaskFingerprint + 1) << 30
        | TaskFingerprint::from(task.job_orders.signal_round) << 34
        | TaskFingerprint::from(task.job_orders.stop_cause.is_some()) << 33
        | TaskFingerprint::from(task.job_orders.admission.is_some()) << 32
        | TaskFingerprint::from(task.has_interim_name) << 24
        | TaskFingerprint::from(task.is_on_trial) << 23
        | TaskFingerprint::from(task.checkpoint_on_stop) << 22
        | TaskFingerprint::from(task.signal.is_some()) << 21
        | (task.desired as TaskFingerprint) << 17
        | TaskFingerprint::from(task.spec.remove_volumes) << 16
        | stop_timeout
}

/// Adds the secrets and configs of a task whose container has yet to be created.
fn files(tables: &Tables, task: &Task, set: &mut TaskDependencies) {
    for file in &task.spec.container.files {
        let FileContent::Stored(id) = &file.content else { continue };
        let secret = id.parse().ok().and_then(|id| tables.get::<Secret>(&id));
        let config = id.parse().ok().and_then(|id| tables.get::<Config>(&id));
        if let Some(secret) = secret {
            put(set, secret, secret.meta.version);
        } else if let Some(config) = config {
            put(set, config, config.meta.version);
        }
    }
}

fn put<T: Record>(set: &mut TaskDependencies, record: &Arc<T>, mark: u64) {
    set.insert((T::KIND, record.id().to_string()), (mark, T::wrap(record.clone())));
}

#[cfg(test)]
mod tests {
    use hoist_proto::spec::{NetworkMember, Node};

    use super::*;
    use crate::{dispatcher::router::CommitRouter, testing::TestControlPlane};

    #[tokio::test]
    async fn members_arrive_before_tasks_and_a_service_has_no_names_before_it_runs() {
        let world = TestControlPlane::new(1).await;
        let node = world.store.view(|tables| tables.nodes().iter().next().unwrap().id.clone());
        world.become_swarm().await;
        world.store.update(|tx| tx.modify::<Node>(&node, |node| node.address = "192.0.2.1".into())).await.unwrap();

        let router = CommitRouter::default();
        let (sender, mut messages) = tokio::sync::mpsc::channel(1);
        tokio::spawn(feed(world.store.clone(), node.clone(), router.open(&node), sender, CancellationToken::new()));
        messages.recv().await.unwrap();

        let replicas = 2 * MAX_CHANGES_PER_MESSAGE;
        let services = format!("services: {{ web: {{ image: busybox, scale: {replicas} }} }}");
        world.up(&format!("{services}\nnetworks: {{ default: {{ driver: overlay }} }}")).await;
        world.settle().await;
        tokio::spawn(async move { router.run(world.store, CancellationToken::new()).await });

        let mut received = Vec::new();
        while !received.iter().any(is_task_update) {
            received.extend(messages.recv().await.unwrap().changes);
        }
        let members = received.into_iter().filter_map(|change| match change.item? {
            assignment_change::Item::NetworkMember(member) => serde_json::from_slice::<NetworkMember>(&member).ok(),
            _ => None,
        });
        assert_eq!(members.map(|member| member.names.len()).collect::<Vec<_>>(), vec![0; replicas]);
    }
}
