//! The engine's data types: information about containers, and options that are not part of their spec.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use hoist_proto::clock::Timestamp;
use hoist_proto::id::{ContainerId, ExecId};
use hoist_proto::spec::{ContainerSpec, Healthcheck, MountKind, PublishedPort, Resources, RestartPolicy};
pub use hoist_runtime::launch::TerminalSize;
use serde::{Deserialize, Serialize};

/// The empty file by which programs such as systemd detect that they run in a container.
pub(crate) const MARKER_FILE: &str = "/.dockerenv";
/// The table of mounts that `df`, package managers and others read.
pub(crate) const MOUNT_TABLE_FILE: &str = "/etc/mtab";
/// Files that the engine adds. They count neither as a container's changes, nor as part of an image that is made from it.
pub(crate) const STANDARD_FILES: [&str; 2] = [MARKER_FILE, MOUNT_TABLE_FILE];

/// The result of [`Engine::create`](crate::Engine::create).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreatedContainer {
    pub id: ContainerId,
    /// Warnings for the user, for example about limits that this host cannot enforce.
    pub warnings: Vec<String>,
}

/// A container's status.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ContainerStatus {
    /// Never started.
    #[default]
    Created,
    Running,
    Paused,
    /// Exited, and waiting to be restarted by its restart policy.
    Restarting,
    /// Being removed.
    Removing,
    Exited,
    /// Could not be removed completely.
    Dead,
}

impl ContainerStatus {
    /// Returns Docker's name for the status.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Running => "running",
            Self::Paused => "paused",
            Self::Restarting => "restarting",
            Self::Removing => "removing",
            Self::Exited => "exited",
            Self::Dead => "dead",
        }
    }

    /// Returns whether the container has processes.
    pub fn is_up(self) -> bool {
        matches!(self, Self::Running | Self::Paused)
    }
}

/// A container's state.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerRunState {
    pub status: ContainerStatus,
    /// The first process's id on the host, while the container runs.
    pub pid: Option<i32>,
    /// The exit code of the last run.
    pub exit_code: Option<i32>,
    pub oom_killed: bool,
    /// Why the last start failed; empty if it did not.
    pub error: String,
    pub started_at: Option<Timestamp>,
    pub finished_at: Option<Timestamp>,
    /// The number of restarts by the restart policy.
    pub restart_count: u32,
    /// Whether a user has stopped the container, in which case `unless-stopped` does not restart it.
    pub stopped_by_hand: bool,
    /// Whether the container's last run ended because the machine went down.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub interrupted: bool,
    /// Whether the container runs without its published ports, because what it writes may yet be undone.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub withholds_ports: bool,
    /// `None` without a health check.
    pub health: Option<ContainerHealth>,
    /// The devices that the container holds while it runs, or held when it last ran.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<hoist_device::Assigned>,
    /// The empty files that were created in the container to mount the devices' own files there.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub device_places: Vec<String>,
    /// What the last run of a job's container has used.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub report: Option<Box<hoist_proto::spec::RunReport>>,
}

/// The results of a health check.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerHealth {
    pub status: HealthStatus,
    /// Consecutive failures.
    pub failing_streak: u32,
    /// The last five results, the oldest first.
    pub log: Vec<HealthResult>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HealthStatus {
    #[default]
    Starting,
    Healthy,
    Unhealthy,
}

impl HealthStatus {
    /// Returns Docker's name for the status.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Healthy => "healthy",
            Self::Unhealthy => "unhealthy",
        }
    }
}

/// One run of a health check.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct HealthResult {
    pub start: Timestamp,
    pub end: Timestamp,
    /// 0 means healthy; -1 that the check could not be run or took too long.
    pub exit_code: i32,
    /// The beginning of the output (4 KiB).
    pub output: String,
}

/// The settings that actually apply: the spec combined with the image.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct EffectiveConfig {
    pub entrypoint: Vec<String>,
    pub command: Vec<String>,
    /// The environment, with each variable once.
    pub env: Vec<String>,
    /// The variables from the spec and the image, without those that every container is given; a name without a value
    /// unsets the variable. `None` in records of earlier versions.
    pub own_env: Option<Vec<String>>,
    /// Whether the daemon gave containers an init process by default when this one was created.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub default_init: bool,
    pub working_dir: String,
    pub user: String,
    pub hostname: String,
    pub labels: BTreeMap<String, String>,
    /// `port/protocol`.
    pub exposed_ports: Vec<String>,
    /// Paths for which the image declares volumes.
    pub volumes: Vec<String>,
    pub healthcheck: Option<Healthcheck>,
    pub stop_signal: String,
    pub stop_timeout: Option<Duration>,
    pub shell: Vec<String>,
    pub on_build: Vec<String>,
}

impl EffectiveConfig {
    /// Returns whether the labels match `key` or `key=value`.
    pub(crate) fn has_label(&self, wanted: &str) -> bool {
        match wanted.split_once('=') {
            Some((key, value)) => self.labels.get(key).is_some_and(|v| v == value),
            None => self.labels.contains_key(wanted),
        }
    }
}

/// A mount as it was actually set up.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MountPoint {
    pub kind: MountKind,
    /// The volume's name.
    pub name: Option<String>,
    /// The path on the host; empty for tmpfs.
    pub source: String,
    pub target: String,
    pub driver: Option<String>,
    pub read_write: bool,
    pub propagation: String,
    /// Whether the volume was created for this container and is removed with it (`remove` with `volumes`).
    pub anonymous: bool,
}

/// The full details of a container.
#[derive(Debug, Clone)]
pub struct Container {
    pub id: ContainerId,
    /// The name without a slash.
    pub name: String,
    pub created: Timestamp,
    /// The spec as requested (without the contents of secrets), with later updates.
    pub spec: ContainerSpec,
    /// `sha256:…`
    pub image_id: String,
    /// The images that it mounts, with the names by which they were requested.
    pub mounted_images: Vec<(hoist_image::ImageId, String)>,
    pub effective: EffectiveConfig,
    pub state: ContainerRunState,
    pub mounts: Vec<MountPoint>,
    /// The network connections, in order; empty if the container does not run.
    pub endpoints: Vec<hoist_network::Endpoint>,
    pub ports: Vec<PublishedPort>,
    /// The pinned network namespace.
    pub sandbox: Option<PathBuf>,
    /// The paths of `hosts`, `hostname`, `resolv.conf` and the log.
    pub paths: ContainerPaths,
    /// Execs that run, or whose results are still remembered.
    pub execs: Vec<ExecId>,
    /// The operating system.
    pub platform: String,
    pub selinux: SelinuxLabels,
}

/// A container's SELinux labels; one that it does not have is empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SelinuxLabels {
    pub process: String,
    /// The label of the container's files.
    pub mount: String,
}

impl Container {
    /// Returns the entrypoint followed by the command.
    pub fn argv(&self) -> Vec<String> {
        self.effective.entrypoint.iter().chain(&self.effective.command).cloned().collect()
    }
}

/// Files on the host.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ContainerPaths {
    /// Empty if the logging driver does not keep a log.
    pub log: PathBuf,
    pub hostname: PathBuf,
    pub hosts: PathBuf,
    pub resolv_conf: PathBuf,
}

/// Filters for listing containers. An empty set matches all containers.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ContainerListOptions {
    /// Also lists containers that do not run.
    pub all: bool,
    /// `key` or `key=value`; all must match.
    pub labels: Vec<String>,
}

/// How to stop a container; `None` uses the container's own setting.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StopOptions {
    pub signal: Option<String>,
    pub timeout: Option<StopTimeout>,
    pub hooks: HookRunner,
}

/// Who runs a container's `post_start` and `pre_stop` hooks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum HookRunner {
    #[default]
    Engine,
    Caller,
}

/// How long a stop waits before it kills the container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopTimeout {
    After(Duration),
    Never,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ContainerRemoveOptions {
    /// Removes the container even if it runs.
    pub force: bool,
    /// Also removes its anonymous volumes.
    pub volumes: bool,
}

/// The event to wait for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum WaitCondition {
    /// Returns at once for a container that does not run.
    #[default]
    NotRunning,
    NextExit,
    Removed,
}

/// The result of waiting for a container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WaitResult {
    pub exit_code: i32,
    /// Why the container could not be started; empty if it was.
    pub error: String,
}

/// Changes to a container; `None` leaves a setting unchanged.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct UpdateOptions {
    /// Only changes the limits that are set.
    pub resources: Resources,
    pub restart: Option<RestartPolicy>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AttachOptions {
    pub stdin: bool,
    pub stdout: bool,
    pub stderr: bool,
}

/// How a client joins a container that may already have started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct JoinOptions {
    /// Fails instead of waiting for the start of a container that does not run.
    pub must_run: bool,
    /// Whether the client reads the log first.
    pub continues_log: bool,
}

/// An additional process for a running container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ExecSpec {
    /// Whether all processes that it has started are terminated when it exits.
    pub is_contained: bool,
    /// Whether its output lasts until the processes that it has started have closed it too.
    pub waits_for_output: bool,
    pub command: Vec<String>,
    pub env: Vec<String>,
    pub user: Option<String>,
    pub working_dir: Option<String>,
    pub tty: bool,
    pub privileged: bool,
    pub attach: AttachOptions,
    /// The detach key sequence, which is only stored for inspection.
    pub detach_keys: String,
    /// The size of the exec's terminal, unless the start request specifies another.
    pub size: Option<TerminalSize>,
}

/// Information about an exec.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExecInfo {
    pub id: ExecId,
    pub container: ContainerId,
    pub spec: ExecSpec,
    pub running: bool,
    pub pid: Option<i32>,
    pub exit_code: Option<i32>,
}

/// The requested lines of a log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogOptions {
    pub stdout: bool,
    pub stderr: bool,
    /// Continues with new lines until the container stops.
    pub follow: bool,
    pub since: Option<Timestamp>,
    pub until: Option<Timestamp>,
    /// The number of lines from the end; `None` means all.
    pub tail: Option<usize>,
}

/// A container's resource usage at one moment.
#[derive(Debug, Clone, PartialEq)]
pub struct ContainerStats {
    pub read: Timestamp,
    pub cgroup: hoist_runtime::cgroup::CgroupStats,
    /// CPU time of the whole machine, in nanoseconds.
    pub system_cpu: u64,
    pub online_cpus: u32,
    /// Memory of the whole machine in bytes, which is the limit for containers without one.
    pub machine_memory: u64,
    /// Traffic by interface, under its name in the container.
    pub networks: BTreeMap<String, NetworkStats>,
}

/// Traffic of an interface, from the container's side.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NetworkStats {
    pub rx_bytes: u64,
    pub rx_packets: u64,
    pub rx_errors: u64,
    pub rx_dropped: u64,
    pub tx_bytes: u64,
    pub tx_packets: u64,
    pub tx_errors: u64,
    pub tx_dropped: u64,
}

/// The processes of a container, as `ps` shows them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ProcessTable {
    pub titles: Vec<String>,
    pub processes: Vec<Vec<String>>,
}

/// A file in a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PathStat {
    pub name: String,
    pub size: u64,
    /// Type and permission bits, as in `stat(2)`.
    pub mode: u32,
    pub modified: Timestamp,
    /// Where a symbolic link points, as a path in the container.
    pub link_target: String,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CopyOptions {
    /// Refuses to replace a file by a directory, or a directory by a file.
    pub no_overwrite_dir_non_dir: bool,
    pub owner: CopyOwner,
}

/// Who owns the files that are copied into a container.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum CopyOwner {
    /// The owners that the archive names.
    #[default]
    Archive,
    Root,
    /// The container's user; the archive's owners if it has none.
    ContainerUser,
}

/// The conditions of a prune, which removes stopped containers that match all of them.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct PruneOptions {
    /// Created before this time.
    pub until: Option<Timestamp>,
    /// `key` or `key=value`.
    pub labels: Vec<String>,
    pub without_labels: Vec<String>,
}

impl PruneOptions {
    /// Returns whether a stopped container with these labels of its own is open to this prune.
    ///
    /// The containers of sessions and jobs hold the files and logs of their users. Only its owner removes a session, and a
    /// job's container is only pruned by a filter for the label of jobs.
    pub fn may_remove(&self, labels: &std::collections::BTreeMap<String, String>) -> bool {
        use hoist_proto::label;

        let selects_jobs = self.labels.iter().any(|filter| filter.split('=').next() == Some(label::JOB));
        !labels.contains_key(label::SESSION) && (selects_jobs || !labels.contains_key(label::JOB))
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PruneReport {
    pub removed: Vec<ContainerId>,
    /// The number of bytes that were freed.
    pub reclaimed: u64,
}

/// How to save the processes; see [`Engine::checkpoint`](crate::Engine::checkpoint).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CheckpointOptions {
    /// The checkpoint's name.
    pub name: String,
    /// An absolute path below which the checkpoint is created. By default it is stored, and removed, with the
    /// container.
    pub dir: Option<std::path::PathBuf>,
    /// Whether the container continues to run.
    pub leave_running: bool,
}
