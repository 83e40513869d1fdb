//! A service: the definition from which tasks are created and kept running.

use std::{collections::BTreeMap, time::Duration};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{MeshPorts, NetworkAddresses, TaskSpec};
use crate::id::ServiceId;

/// The metadata of every record in the store.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RecordMeta {
    /// The log index of the record's last change. An update names the version on which it is based.
    pub version: u64,
    pub created: Timestamp,
    pub updated: Timestamp,
}

/// A service of the cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Service {
    pub id: ServiceId,
    pub meta: RecordMeta,
    pub spec: ServiceSpec,
    /// The definition to which `rollback` returns.
    pub previous: Option<Box<ServiceSpec>>,
    /// A digest of those parts of `spec` whose change replaces the tasks.
    pub spec_hash: String,
    pub update: Option<UpdateStatus>,
    /// The service's virtual addresses on networks that span nodes, assigned by the allocator.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub virtual_ips: Vec<NetworkAddresses>,
    /// The service's ports on every node, assigned by the allocator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mesh: Option<MeshPorts>,
}

impl Service {
    /// Returns whether the service has tasks that are subject to the queue, or may have some from its last definition.
    pub fn is_in_queue(&self) -> bool {
        self.previous.as_deref().into_iter().chain([&self.spec]).any(|spec| spec.task.queue.is_some())
    }
}

/// The definition of a service, as a user sets it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceSpec {
    /// Unique in the cluster: `project_service` for a compose service.
    pub name: String,
    pub labels: BTreeMap<String, String>,
    /// Set for services that come from a compose file.
    pub compose: Option<ComposeOrigin>,
    pub mode: ServiceMode,
    pub lifecycle: ServiceLifecycle,
    /// How long containers have to stop, which overrides their own `stop_grace_period`; set by the last `stop`, `down`
    /// or `up` that specified it.
    pub stop_timeout: Option<Duration>,
    /// Whether anonymous volumes are removed with the containers (`down -v`, `rm -v`).
    pub remove_volumes: bool,
    pub task: TaskSpec,
    pub depends_on: Vec<ServiceDependency>,
    /// Whether the service starts without waiting for `depends_on` (`up --no-deps`).
    pub start_alone: bool,
    pub update: Option<UpdateConfig>,
    pub rollback: Option<UpdateConfig>,
    pub endpoint_mode: EndpointMode,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub follow: Option<Box<super::FollowPolicy>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub autoscale: Option<super::AutoscalePolicy>,
    /// The routes of `x-hoist-route`; labels may add others.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub routes: Vec<super::Route>,
    /// The service is scaled to zero after this long without a request, and back by the next one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sleep_after: Option<Duration>,
}

impl ServiceSpec {
    /// Returns this earlier definition with the backup policy of the present one: a rollback must not end a schedule, or
    /// bring back a shorter `keep`.
    #[must_use]
    pub fn with_backups_of(mut self, present: &Self) -> Self {
        let is_policy = |label: &String| label.starts_with(super::BackupPolicy::LABEL_PREFIX);
        if present.labels.keys().any(is_policy) {
            self.labels.retain(|label, _| !is_policy(label));
            self.labels.extend(present.labels.clone().into_iter().filter(|(label, _)| is_policy(label)));
        }
        self
    }

    /// Returns whether a slot is one of the first `count` that are not vacant.
    pub fn has_slot(&self, slot: u32, count: u32) -> bool {
        let vacant = self.compose.as_ref().map_or(&[][..], |origin| &origin.vacant_slots);
        // Slot 0 is that of a global service, which the service may have been.
        slot > 0 && vacant.binary_search(&slot).is_err_and(|skipped| slot as usize <= count as usize + skipped)
    }

    /// Returns the first `count` slots that are not vacant.
    pub fn slots(&self, count: u32) -> impl Iterator<Item = u32> {
        (1..=u32::MAX).filter(move |slot| self.has_slot(*slot, count)).take(count as usize)
    }

    /// Gives a sleeping service its replicas back.
    pub fn wake(&mut self) {
        if self.is_asleep() {
            let in_file = self.compose.as_ref().and_then(|origin| origin.replicas_in_file);
            let replicas = self.autoscale.map(|policy| policy.min).or(in_file).unwrap_or(1).max(1);
            self.mode = ServiceMode::Replicated { replicas };
        }
    }

    /// Returns whether the service runs no tasks until a request arrives.
    pub fn is_asleep(&self) -> bool {
        self.sleep_after.is_some() && self.mode == ServiceMode::Replicated { replicas: 0 }
    }

    /// Returns whether the service runs no tasks until a user scales it up.
    pub fn is_scaled_to_zero(&self) -> bool {
        self.sleep_after.is_none() && self.mode == ServiceMode::Replicated { replicas: 0 }
    }
}

/// The compose file that a service comes from.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ComposeOrigin {
    pub project: String,
    /// The key under `services:`.
    pub service: String,
    /// A given `container_name`, which also forbids more than one task.
    pub container_name: Option<String>,
    /// Whether the parts of container names are joined by underscores instead of hyphens.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub underscores: bool,
    /// Whether containers are named as in Swarm, `STACK_SERVICE.SLOT.TASK`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub swarm_names: bool,
    /// Digest of the service's canonical definition, `com.docker.compose.config-hash`.
    pub config_hash: String,
    pub working_dir: String,
    pub config_files: Vec<String>,
    /// The inputs with which the compose files were loaded; `None` if an older client brought the service up.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub inputs: Option<ProjectInputs>,
    /// The number of replicas in the file, which `--scale` and `service scale` override.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replicas_in_file: Option<u32>,
    /// False for a service from before files could be sent, which keeps its bind mounts until it is recreated anyway.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub takes_sent_files: bool,
    /// The numbers that the replicas skip, in ascending order: their containers were removed while later ones stayed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub vacant_slots: Vec<u32>,
    /// Whether the project was created before release 0.8, and keeps the defaults that it may rely on.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub legacy_defaults: bool,
}

/// Everything besides the compose files that determined a project, without the values of variables.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProjectInputs {
    /// The files of `--env-file`, as absolute paths.
    pub env_files: Vec<String>,
    pub profiles: Vec<String>,
    /// The variables that the files use and that had a value.
    pub variables: Vec<String>,
    /// The subset of `variables` that was set in the user's shell.
    pub shell_variables: Vec<String>,
    /// The directory that `~` stood for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub home: Option<String>,
}

/// How many tasks a service has, and whether they run to completion.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ServiceMode {
    Replicated {
        replicas: u32,
    },
    /// One task on every suitable node.
    Global,
    ReplicatedJob {
        max_concurrent: u32,
        total_completions: u32,
    },
    GlobalJob,
}

impl ServiceMode {
    /// Returns whether the service's tasks are expected to run to completion.
    pub fn is_job(self) -> bool {
        matches!(self, Self::ReplicatedJob { .. } | Self::GlobalJob)
    }
}

impl Default for ServiceMode {
    fn default() -> Self {
        Self::Replicated { replicas: 1 }
    }
}

/// Whether a service's tasks should run. `compose stop` and `compose create` change only this.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ServiceLifecycle {
    /// Containers are created but not started.
    Created,
    #[default]
    Running,
    /// Containers are stopped and kept.
    Stopped,
    /// Containers are stopped and removed; the record is deleted after the last one.
    Removed,
}

/// A service that must have reached a certain state before this one starts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceDependency {
    /// The dependency's [`ServiceSpec::name`].
    pub service: String,
    pub condition: DependencyCondition,
    /// When false, a missing or failed dependency only causes a warning.
    pub required: bool,
    /// Whether the dependent service restarts when the dependency is updated or restarted.
    pub restart: bool,
    /// Whether the dependent service waits for it even with `--no-deps`: it is a step that prepares the service, or the
    /// same command starts it.
    #[serde(default)]
    pub own: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DependencyCondition {
    #[default]
    ServiceStarted,
    ServiceHealthy,
    ServiceCompletedSuccessfully,
}

/// When the orchestrator replaces a task that ended (`deploy.restart_policy`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceRestart {
    pub condition: RestartCondition,
    pub delay: Duration,
    /// The maximum number of restarts; `None` means no limit.
    pub max_attempts: Option<u32>,
    /// The period for which attempts count towards `max_attempts`; zero means for ever.
    pub window: Duration,
    /// As with Compose, a container is left alone if a user has stopped or removed it, or if it is slow to become healthy.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub follows_compose: bool,
}

impl Default for ServiceRestart {
    fn default() -> Self {
        Self {
            condition: RestartCondition::Any,
            delay: Duration::from_secs(5),
            max_attempts: None,
            window: Duration::ZERO,
            follows_compose: false,
        }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RestartCondition {
    None,
    OnFailure,
    #[default]
    Any,
}

/// The nodes on which tasks may run, and those that are preferred.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Placement {
    /// Placement constraints, such as `node.labels.disk==ssd`.
    pub constraints: Vec<String>,
    /// Node attributes to spread over, the most important first.
    pub spread: Vec<String>,
    pub max_replicas_per_node: Option<u32>,
    pub platforms: Vec<String>,
    #[serde(skip_serializing_if = "PlacementStrategy::is_default")]
    pub strategy: PlacementStrategy,
}

/// How one of the suitable nodes is chosen.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PlacementStrategy {
    /// The node with the fewest tasks.
    #[default]
    Spread,
    /// The fullest node that has room, so that other nodes stay free for large tasks.
    Binpack,
}

impl PlacementStrategy {
    /// The service label that sets the placement strategy: `spread` or `binpack`.
    pub const PLACEMENT_LABEL: &str = "hoist.placement";

    /// Reads the strategy from a service's labels.
    ///
    /// # Errors
    /// Fails if the value is neither `spread` nor `binpack`.
    pub fn of_labels(labels: &BTreeMap<String, String>) -> Result<Self, InvalidLabel> {
        match labels.get(Self::PLACEMENT_LABEL).map(String::as_str) {
            None | Some("spread") => Ok(Self::Spread),
            Some("binpack") => Ok(Self::Binpack),
            Some(other) => {
                Err(InvalidLabel { key: Self::PLACEMENT_LABEL, value: other.into(), expected: "spread or binpack" })
            }
        }
    }

    // The default is left out, so that the digests of existing definitions do not change.
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// Whether tasks of a replicated service move to nodes that join or come back.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RebalancePolicy {
    /// Tasks move only when a user requests it.
    #[default]
    OnRequest,
    /// Tasks move automatically, following the service's update settings.
    Auto,
}

impl RebalancePolicy {
    /// The service label that sets the rebalance policy: `auto` or `on-request`.
    pub const REBALANCE_LABEL: &str = "hoist.rebalance";

    /// Reads the setting from a service's labels.
    ///
    /// # Errors
    /// Fails if the value is neither `auto` nor `on-request`.
    pub fn of_labels(labels: &BTreeMap<String, String>) -> Result<Self, InvalidLabel> {
        match labels.get(Self::REBALANCE_LABEL).map(String::as_str) {
            None | Some("on-request") => Ok(Self::OnRequest),
            Some("auto") => Ok(Self::Auto),
            Some(other) => {
                Err(InvalidLabel { key: Self::REBALANCE_LABEL, value: other.into(), expected: "auto or on-request" })
            }
        }
    }
}

/// Whether tasks wait for the node that has their named volumes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum VolumePolicy {
    /// Tasks run on the node that has their data, or wait for it.
    #[default]
    Stay,
    /// Tasks start on another node with empty volumes if necessary: for data that can be recreated, such as caches.
    Anywhere,
}

impl VolumePolicy {
    /// The service label that sets the volume policy: `stay` or `anywhere`.
    pub const VOLUMES_LABEL: &str = "hoist.volumes";

    /// Reads the setting from a service's labels.
    ///
    /// # Errors
    /// Fails if the value is neither `stay` nor `anywhere`.
    pub fn of_labels(labels: &BTreeMap<String, String>) -> Result<Self, InvalidLabel> {
        match labels.get(Self::VOLUMES_LABEL).map(String::as_str) {
            None | Some("stay") => Ok(Self::Stay),
            Some("anywhere") => Ok(Self::Anywhere),
            Some(other) => {
                Err(InvalidLabel { key: Self::VOLUMES_LABEL, value: other.into(), expected: "stay or anywhere" })
            }
        }
    }
}

/// Whether a task has to wait until its predecessor has provably stopped, even if that one's node is unreachable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExclusiveTasks(pub bool);

impl ExclusiveTasks {
    /// The service label that makes tasks exclusive: `true` or `false`.
    pub const EXCLUSIVE_LABEL: &str = "hoist.exclusive";

    /// Reads the setting from a service's labels; `None` if there is no such label.
    ///
    /// # Errors
    /// Fails if the value is neither `true` nor `false`.
    pub fn of_labels(labels: &BTreeMap<String, String>) -> Result<Option<Self>, InvalidLabel> {
        match labels.get(Self::EXCLUSIVE_LABEL).map(String::as_str) {
            None => Ok(None),
            Some("true") => Ok(Some(Self(true))),
            Some("false") => Ok(Some(Self(false))),
            Some(other) => {
                Err(InvalidLabel { key: Self::EXCLUSIVE_LABEL, value: other.into(), expected: "true or false" })
            }
        }
    }
}

/// How tasks are replaced.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct UpdateConfig {
    /// How many tasks are replaced at once; 0 means all.
    pub parallelism: u32,
    pub delay: Duration,
    pub failure_action: FailureAction,
    pub monitor: Duration,
    /// The tolerated fraction of failed tasks, from 0 to 1.
    pub max_failure_ratio: f32,
    pub order: UpdateOrder,
}

impl UpdateConfig {
    /// Returns the default of a service that has a route.
    pub fn for_routes() -> Self {
        Self { order: UpdateOrder::StartFirst, failure_action: FailureAction::Rollback, ..Self::default() }
    }

    /// Like [`Self::for_routes`], for the return to a release that has proved itself before.
    pub fn rollback_for_routes() -> Self {
        Self { order: UpdateOrder::StartFirst, monitor: Duration::ZERO, ..Self::default() }
    }
}

impl Default for UpdateConfig {
    fn default() -> Self {
        Self {
            parallelism: 1,
            delay: Duration::ZERO,
            failure_action: FailureAction::Pause,
            monitor: Duration::from_secs(5),
            max_failure_ratio: 0.0,
            order: UpdateOrder::StopFirst,
        }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FailureAction {
    #[default]
    Pause,
    Continue,
    Rollback,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum UpdateOrder {
    #[default]
    StopFirst,
    StartFirst,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum EndpointMode {
    #[default]
    Vip,
    Dnsrr,
}

/// The progress of an update.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateStatus {
    pub state: UpdateState,
    pub started: Timestamp,
    pub completed: Option<Timestamp>,
    pub message: String,
}

impl UpdateStatus {
    const ROLLBACK_COMPLETED: &str = "rollback completed";

    /// Returns the message of a completed rollback, with the failure that has caused it unless a user asked for it.
    pub fn rollback_message(failure: Option<&str>) -> String {
        match failure {
            Some(failure) => format!("{}: {failure}", Self::ROLLBACK_COMPLETED),
            None => Self::ROLLBACK_COMPLETED.to_owned(),
        }
    }

    /// Returns the failure in a [`Self::rollback_message`]. Docker's API has no other field for it.
    pub fn failure_in_rollback_message(message: &str) -> Option<&str> {
        message.strip_prefix(Self::ROLLBACK_COMPLETED)?.strip_prefix(": ")
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UpdateState {
    Updating,
    Paused,
    Completed,
    RollbackStarted,
    RollbackPaused,
    RollbackCompleted,
}

/// A label that configures a service has a value that Hoist does not know.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid label {key}={value:?}: expected {expected}")]
pub struct InvalidLabel {
    pub(super) key: &'static str,
    pub(super) value: String,
    pub(super) expected: &'static str,
}
