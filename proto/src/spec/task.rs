//! A task: one instance of a service. It belongs to at most one node, and never moves.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use hoist_toolbox::json;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{AssignedDevice, ContainerSpec, NetworkAddresses, Placement, RecordMeta, ServiceRestart, SharedPath};
use crate::{
    id::{NetworkId, NodeId, ServiceId, TaskId, VolumeId},
    text::Text,
};

/// One instance of a service.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Task {
    pub id: TaskId,
    pub meta: RecordMeta,
    pub service: ServiceId,
    pub service_name: Text,
    /// The compose project that the task belongs to.
    pub project: Option<Text>,
    /// Counted from 1 within the service; 0 for a task of a global service.
    pub slot: u32,
    pub node: Option<NodeId>,
    /// The name of the task's container.
    #[serde(default)]
    pub name: String,
    /// Whether [`Self::name`] only lasts until the predecessor has given up the slot's name. Written by managers only.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_interim_name: bool,
    /// The task's definition, shared by all tasks that have the same one.
    #[serde(default, skip_serializing_if = "is_left_out")]
    pub spec: Arc<TaskSpec>,
    /// The [`super::Service::spec_hash`] when the task was created: it differs once a change of the service requires a
    /// new task.
    pub spec_hash: Text,
    /// The desired state; written by managers only.
    pub desired: TaskState,
    /// The reported status; once the task is assigned, only its agent writes it.
    pub status: TaskStatus,
    /// The task does not start before this time (`deploy.restart_policy.delay`).
    #[serde(default)]
    pub start_after: Option<Timestamp>,
    /// Number of times that the orchestrator has restarted the slot, within the policy's window.
    #[serde(default)]
    pub restarts: u32,
    /// The [`super::Service::spec_hash`] of each dependency with `restart: true` when this task was started.
    #[serde(default)]
    pub started_with: BTreeMap<String, String>,
    /// The task's addresses on networks that span nodes, assigned by the allocator.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<NetworkAddresses>,
    /// The devices of the node that are assigned to the task, for each of its
    /// [requests](super::Resources::all_requests). They stay assigned until the task has ended.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<AssignedDevice>,
    /// Sent once to the container's first process while it runs, as a warning before the time limit. Written by
    /// managers only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signal: Option<String>,
    /// When the task stops, its processes are checkpointed for a later task ([`TaskSpec::checkpoint`]). Written by
    /// managers only.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub checkpoint_on_stop: bool,
    #[serde(default, skip_serializing_if = "super::JobOrders::is_empty")]
    pub job_orders: super::JobOrders,
    /// Set once the task's job has been suspended. Written by managers only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub freeze: Option<super::TaskFreeze>,
    /// The task of the same slot whose node was down when this one was created. It may still be running there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<TaskId>,
    /// The nodes that rejected the slot's last tasks, since one of them last ran; the latest is last.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rejected_on: Vec<NodeId>,
    /// What the task writes may yet be undone, so its ports stay closed. Written by managers only.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_on_trial: bool,
    /// Whether its slot has come through a recovery, and no node has confirmed since that the slot's task runs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_recovered: bool,
    /// The id of a container that the task has taken as it is, whatever its name and labels: another tool has created or
    /// renamed it, or it was not to be recreated. Written by managers only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub adopted: Option<String>,
    /// The id of the image with which its release was deployed, if the definition has only a name. As long as the node has
    /// that image, a new container gets it, even if the name has moved on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deployed_image: Option<Text>,
    /// The revision of its project for which the task was created. It is not a part of the definition.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<Box<super::RevisionStamp>>,
}

/// Returns whether the record leaves out the task's definition, because it is known from elsewhere.
fn is_left_out(spec: &Arc<TaskSpec>) -> bool {
    spec.container.image.is_empty() && **spec == TaskSpec::default()
}

impl Task {
    /// Migrates a record that an earlier version wrote: the container's name used to be part of the definition.
    pub fn migrate_legacy_name(&mut self) {
        if self.name.is_empty() {
            self.name.clone_from(&self.spec.container.name);
            Arc::make_mut(&mut self.spec).container.name.clear();
        }
    }

    /// Returns what the tasks of a service that succeed each other have in common: a number, or a global service's node.
    pub fn slot_key(&self) -> (u32, Option<&NodeId>) {
        (self.slot, self.node.as_ref().filter(|_| self.slot == 0))
    }

    /// Returns the task's address on the routing mesh. No definition names that network; the task's ports are then open
    /// on every node.
    pub fn mesh(&self) -> Option<&NetworkAddresses> {
        self.addresses.iter().find(|given| !self.spec.networks.contains(&given.network))
    }
}

/// The container of a finished job, which its node keeps without the task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptContainer {
    pub task: TaskId,
    pub container_id: String,
}

/// What a task runs, and where it may run.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskSpec {
    /// The container, without a name: each task has a different one.
    pub container: ContainerSpec,
    pub restart: Option<ServiceRestart>,
    pub placement: Placement,
    /// Incremented to replace tasks whose definition did not change.
    pub force_update: u64,
    /// The cluster's networks that the container is connected to, in the order of `container.networks`.
    pub networks: Vec<NetworkId>,
    /// The cluster's volumes that the container mounts.
    pub volumes: Vec<VolumeId>,
    /// Anything else whose change requires a new task: the versions of stored files, and of services whose namespaces
    /// are shared.
    pub bound_to: Vec<String>,
    /// A new container does not take over the anonymous volumes of the one that it replaces.
    pub renew_anon_volumes: bool,
    /// Time that the container has to stop; overrides its `stop_grace_period`.
    pub stop_timeout: Option<std::time::Duration>,
    /// Removes anonymous volumes with the container.
    pub remove_volumes: bool,
    /// Credentials for the image's registry. Encrypted in the log, sent only to the nodes that need them, and not
    /// written to disk there.
    pub registry_auth: Option<RegistryAuth>,
    /// Where the task's processes are checkpointed, and which checkpoint they continue from.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<TaskCheckpoint>,
    /// The node with the mounted files, if other nodes do not have them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub files_on: Option<NodeId>,
    /// The exact image, if a node of the cluster had it when the service was created.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<TaskImage>,
    /// The images with the project's files that the container mounts, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub mount_images: BTreeMap<String, TaskImage>,
    /// The port of the service's first route, if it has any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub route_port: Option<u16>,
    /// Set if the queue chooses the task's node and devices.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<Box<super::ServiceQueueSettings>>,
    /// An unhealthy container is replaced as in Swarm, although the service comes from a compose file (`stack deploy`).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub replace_unhealthy: bool,
    /// The files that its secrets and configs were read from.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file_sources: Option<Box<FileSources>>,
    /// The service's labels when the task was created; only set if a template may refer to them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub service_labels: BTreeMap<String, String>,
    /// What the service's labels chose when the task was created; only set in tasks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub claim_scope: Option<super::ClaimScope>,
    /// The host's paths with the slot's data that another node has found on a shared file system. They must be on one here
    /// too. Only set in tasks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub shared_paths: Vec<SharedPath>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job: Option<Box<super::JobTaskSpec>>,
}

/// The files of a project's secrets and configs, which are read again whenever a container starts on their node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileSources {
    pub node: NodeId,
    /// The paths, by the id of the secret or config.
    pub paths: BTreeMap<String, String>,
}

impl TaskSpec {
    /// Returns whether the service was created with `stack deploy`.
    pub fn is_stack(&self) -> bool {
        self.replace_unhealthy
    }

    /// Returns the id of the image if it is known, and otherwise its name.
    pub fn image_key(&self) -> &str {
        self.image.as_ref().map_or(&self.container.image, |image| &image.id)
    }
}

/// The settings of a task's checkpoints.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskCheckpoint {
    /// A directory on the node, which other nodes may share; `None` means a directory of the agent.
    pub dir: Option<String>,
    /// The name of the checkpoint that the task creates.
    pub name: String,
    /// The name of the checkpoint that the task continues from.
    pub restore: Option<String>,
}

/// The result of restoring or creating a task's checkpoint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CheckpointOutcome {
    /// The task continued from a checkpoint.
    Restored,
    /// The task started from the beginning, for this reason.
    NotRestored(String),
    /// A checkpoint was created when the task stopped.
    Made,
    /// No checkpoint was created when the task stopped, for this reason.
    NotMade(String),
}

/// An image that a node has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskImage {
    /// The digest of the image's configuration.
    pub id: String,
    pub node: NodeId,
}

/// A value of Docker's `X-Registry-Auth` header.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RegistryAuth(pub String);

/// Credentials for a registry: the content of a [`RegistryAuth`].
#[derive(Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct RegistryCredentials {
    pub username: String,
    pub password: String,
    /// An OAuth2 refresh token, used instead of a password.
    #[serde(rename = "identitytoken")]
    pub identity_token: Option<String>,
    /// A token that is sent as it is, without a token server.
    #[serde(rename = "registrytoken")]
    pub registry_token: Option<String>,
}

impl RegistryAuth {
    /// Decodes the content; returns `None` if it is not base64 of JSON.
    pub fn login(&self) -> Option<RegistryCredentials> {
        use base64::{
            Engine,
            engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD},
        };
        let text = self.0.trim().trim_end_matches('=');
        let bytes = URL_SAFE_NO_PAD.decode(text).or_else(|_| STANDARD_NO_PAD.decode(text)).ok()?;
        json::from_slice(&bytes).ok()
    }
}

// Records and requests are logged; their secrets must not be.
impl std::fmt::Debug for RegistryCredentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credentials").field("username", &self.username).finish_non_exhaustive()
    }
}

impl std::fmt::Debug for RegistryAuth {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("RegistryAuth(…)")
    }
}

/// The progress of a task. It only ever changes to a later state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TaskState {
    /// Created by the orchestrator, and not handled by the allocator yet.
    #[default]
    New,
    /// The task has its addresses, and waits for a node or for its dependencies.
    Pending,
    /// The task has a node.
    Assigned,
    /// The node's agent has accepted the task.
    Accepted,
    /// The image, networks and volumes are being prepared.
    Preparing,
    /// The container exists, and starts as soon as a manager wants it to run.
    Ready,
    Starting,
    Running,
    /// The container exited with code 0.
    Complete,
    /// The task was stopped on request.
    Shutdown,
    /// The container failed or became unhealthy.
    Failed,
    /// The node could not run the task at all.
    Rejected,
    /// As the desired state: stop the task and remove its container. As the reported state: the container has been
    /// removed.
    Remove,
    /// The task's node has been gone for too long.
    Orphaned,
}

impl TaskState {
    /// All states, in the order in which a task reaches them.
    pub const ALL: [Self; 14] = [
        Self::New,
        Self::Pending,
        Self::Assigned,
        Self::Accepted,
        Self::Preparing,
        Self::Ready,
        Self::Starting,
        Self::Running,
        Self::Complete,
        Self::Shutdown,
        Self::Failed,
        Self::Rejected,
        Self::Remove,
        Self::Orphaned,
    ];

    /// Returns whether the task has ended and will not run again.
    pub fn is_final(self) -> bool {
        self >= Self::Complete
    }
}

impl std::fmt::Display for TaskState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::New => "new",
            Self::Pending => "pending",
            Self::Assigned => "assigned",
            Self::Accepted => "accepted",
            Self::Preparing => "preparing",
            Self::Ready => "ready",
            Self::Starting => "starting",
            Self::Running => "running",
            Self::Complete => "complete",
            Self::Shutdown => "shutdown",
            Self::Failed => "failed",
            Self::Rejected => "rejected",
            Self::Remove => "remove",
            Self::Orphaned => "orphaned",
        })
    }
}

/// The reported state of a task.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskStatus {
    pub state: TaskState,
    pub at: Timestamp,
    /// What the task is doing or waiting for, as shown to users.
    pub message: Text,
    /// Why the task failed.
    pub error: Option<String>,
    pub container_id: Option<String>,
    /// The image that the container was created from.
    pub image_id: Option<Text>,
    pub pid: Option<i32>,
    /// The exit code; for a running task, that of its container before the restart that is due.
    pub exit_code: Option<i32>,
    pub health: HealthState,
    /// When the task became ready to serve.
    pub running_since: Option<Timestamp>,
    /// Number of times that the engine restarted the container in place.
    pub restart_count: u32,
    /// How long the task served before the first of these restarts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub served_before_restart: Option<std::time::Duration>,
    /// The container did not exit by itself: its machine was shut down or lost power.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub interrupted: bool,
    pub addresses: Vec<TaskAddress>,
    pub ports: Vec<PublishedPort>,
    /// Whether the container's ports are still closed because of [`Task::is_on_trial`].
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub withholds_ports: bool,
    /// Whether the container still has the name of [`Task::has_interim_name`]. Older nodes neither report nor change it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_interim_name: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<CheckpointOutcome>,
    /// The task was rejected because its node could not provide its devices, not because of an error in the task.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lacks_devices: bool,
    /// The task was rejected because its node could not fetch its image or its mounted files.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lacks_image: bool,
    /// The queue has considered the task, and had no room for it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub waited_in_queue: bool,
    /// Why a `post_start` hook failed after the container's last start; the container keeps running.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hook_error: Option<Box<str>>,
    /// What the container of a job has used, once it has ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub report: Option<Box<super::RunReport>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job: Option<Box<super::JobTaskStatus>>,
}

impl TaskStatus {
    /// Returns the message of a task that has failed because its container has exited.
    pub fn exit_message(code: i32) -> String {
        format!("exited ({code})")
    }

    /// Returns whether the task has failed by an exit of its container. One that could not start may have a code too.
    pub fn has_failed_by_exit(&self) -> bool {
        self.exit_code.is_some_and(|code| self.message.as_str() == Self::exit_message(code))
    }

    /// What precedes the output of a health check in an error.
    pub const UNHEALTHY_PREFIX: &str = "unhealthy: ";

    /// Returns what the health check has printed, if the task has failed because of it.
    pub fn failed_health_check(&self) -> Option<&str> {
        let error = self.error.as_deref().filter(|_| self.health == HealthState::Unhealthy)?;
        error.strip_prefix(Self::UNHEALTHY_PREFIX)
    }

    /// Returns the error that is shown for a task whose node is down.
    pub fn lost_error(node: &str, last_state: TaskState) -> String {
        format!("node {node} is down; the task was last {last_state}")
    }

    /// Returns the node that a [`Self::lost_error`] names. Docker's API has no other field for it.
    pub fn node_of_lost_error(error: &str) -> Option<&str> {
        Some(error.strip_prefix("node ")?.split_once(" is down")?.0)
    }

    /// Returns whether the container is running, and healthy if it has a healthcheck.
    pub fn is_serving(&self) -> bool {
        self.state == TaskState::Running
            && !self.is_restarting()
            && matches!(self.health, HealthState::None | HealthState::Healthy)
    }

    /// Returns the container whose output can be followed. Before the start there is none: the log of a container that
    /// does not run ends at once.
    pub fn followable_container(&self) -> Option<&str> {
        self.container_id.as_deref().filter(|_| self.state >= TaskState::Running)
    }

    /// Returns whether the container has exited, and is about to be restarted in place.
    pub fn is_restarting(&self) -> bool {
        self.state == TaskState::Running && self.exit_code.is_some()
    }

    /// The message of a task whose container is paused.
    pub const PAUSED_MESSAGE: &str = "paused";

    /// Returns whether the container is paused.
    pub fn is_paused(&self) -> bool {
        self.state == TaskState::Running && &*self.message == Self::PAUSED_MESSAGE
    }

    /// Returns the state for lists and metrics, in which a container that is starting or restarting is not running.
    pub fn displayed_state(&self) -> TaskState {
        if self.is_awaiting_healthcheck() || self.is_restarting() { TaskState::Starting } else { self.state }
    }

    /// Returns whether the container is running, but its healthcheck has no result yet.
    pub fn is_awaiting_healthcheck(&self) -> bool {
        self.state == TaskState::Running && !self.is_restarting() && self.health == HealthState::Starting
    }
}

/// A task's address on a network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskAddress {
    pub network: String,
    pub address: std::net::IpAddr,
}

/// A published port.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PublishedPort {
    /// The host's address; unspecified for all of that family.
    pub host_ip: std::net::IpAddr,
    pub host_port: u16,
    pub container_port: u16,
    pub protocol: super::Protocol,
}

/// The result of the last healthchecks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HealthState {
    /// No healthcheck.
    #[default]
    None,
    Starting,
    Healthy,
    Unhealthy,
}

impl std::fmt::Display for HealthState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::None => "none",
            Self::Starting => "starting",
            Self::Healthy => "healthy",
            Self::Unhealthy => "unhealthy",
        })
    }
}

impl TaskSpec {
    /// Returns how long the proxies' requests to a task may take before it is stopped; `None` if it has no routes.
    pub fn request_drain_timeout(&self) -> Option<Duration> {
        const DEFAULT_GRACE_PERIOD: Duration = Duration::from_secs(10);
        self.route_port.map(|_| self.stop_timeout.or(self.container.stop_grace_period).unwrap_or(DEFAULT_GRACE_PERIOD))
    }
}
