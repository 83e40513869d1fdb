//! Jobs, which wait until they can run; and the queue that they wait in.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{
    ContainerSpec, DeviceRequest, DeviceUsageTotals, JobBatch, QueueSpec, RecordMeta, RegistryAuth, RunAs, RunReport,
    TaskImage,
};
use crate::id::{ClusterId, JobId, NodeId, ServiceId};

/// One job. An array consists of several jobs, each with a different [`ArrayIndex`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Job {
    pub id: JobId,
    pub meta: RecordMeta,
    /// The number by which users refer to the job: counted up from 1 in the cluster; all jobs of an array share one.
    pub number: u64,
    pub array: Option<ArrayIndex>,
    /// The user that the job belongs to: an admin can submit jobs for others.
    pub user: String,
    pub uid: Option<u32>,
    /// Jobs of one array share one spec.
    #[serde(default, skip_serializing_if = "is_left_out")]
    pub spec: Arc<JobSpec>,
    pub status: JobStatus,
}

/// Returns whether the record leaves out the job's spec, because it is known from elsewhere.
fn is_left_out(spec: &Arc<JobSpec>) -> bool {
    spec.container.image.is_empty() && **spec == JobSpec::default()
}

impl Job {
    /// Returns when the job reaches its time limit, if it is running and has one. While it is suspended, that is unknown.
    pub fn ends_by(&self) -> Option<Timestamp> {
        let suspended = self.status.suspension.unwrap_or_default().earlier;
        let started = self.status.started.filter(|_| !self.is_suspended())?;

        started.checked_add(self.spec.time_limit?.saturating_add(suspended)).ok()
    }

    /// Returns the number that only this job has. Jobs of arrays that an earlier release created have none.
    pub fn unique_number(&self) -> Option<u64> {
        self.array.map_or(Some(self.number), |array| array.number)
    }

    /// Returns the job's id in Slurm's variables and commands: its unique number, or else its label.
    pub fn slurm_id(&self) -> String {
        self.unique_number().map_or_else(|| self.label(), |number| number.to_string())
    }

    /// Returns the job's label: `12`, or `12_3` in an array.
    pub fn label(&self) -> String {
        JobLabel::of(self).to_string()
    }
}

/// What users call a job: its number, and its index if it belongs to an array.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct JobLabel {
    pub number: u64,
    pub index: Option<u32>,
}

impl JobLabel {
    pub fn of(job: &Job) -> Self {
        Self { number: job.number, index: job.array.map(|array| array.index) }
    }
}

impl std::fmt::Display for JobLabel {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.index {
            Some(index) => write!(f, "{}_{index}", self.number),
            None => write!(f, "{}", self.number),
        }
    }
}

/// A job's index in its array.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArrayIndex {
    pub index: u32,
    /// Maximum number of the array's jobs that run at once; 0 means no limit.
    pub at_once: u32,
    /// A number that no other job has, for scripts that compute with a job's id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub number: Option<u64>,
}

impl ArrayIndex {
    /// The numbers of the jobs in arrays are counted up from here, far above those that the queue gives to submissions.
    pub const FIRST_NUMBER: u64 = 1_000_000_001;
}

/// A user's request for a job.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct JobSpec {
    pub name: String,
    pub project: Option<String>,
    /// The partition; `None` means the default one.
    pub partition: Option<String>,
    /// Jobs with higher priority start first.
    pub priority: i32,
    pub container: ContainerSpec,
    /// Number of tasks; they start together or not at all.
    pub tasks: u32,
    /// Resources of each task.
    pub each: JobResources,
    pub layout: JobLayout,
    /// No two tasks run on the same node.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub separate_nodes: bool,
    /// Placement constraints, in the same syntax as a service's; each may have alternatives, separated by `||`.
    pub constraints: Vec<String>,
    /// The job is terminated after this time; `None` is the partition's default. In a request, zero means the
    /// partition's maximum.
    pub time_limit: Option<Duration>,
    /// A signal that is sent before the time limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<JobWarning>,
    /// Time that the job's containers have to stop.
    pub grace: Option<Duration>,
    /// Maximum number of restarts after a failure.
    pub retries: u32,
    /// If set, the job's processes are checkpointed when it is requeued, and resume from there.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<JobCheckpoint>,
    pub depends: Vec<JobDependency>,
    /// One met dependency is enough; otherwise all must be met.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub depends_on_any: bool,
    /// The job starts only once all earlier jobs with its name and user have ended.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub singleton: bool,
    /// The job does not start before this time.
    pub begin: Option<Timestamp>,
    /// The job is terminated if it has not started by this time.
    pub deadline: Option<Timestamp>,
    pub labels: BTreeMap<String, String>,
    /// The exact image, if a node of the cluster had it when the job was submitted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<TaskImage>,
    /// Credentials for the image's registry. Only the nodes that run the job receive them; they are never shown to
    /// callers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub registry_auth: Option<RegistryAuth>,
    /// Set if the job runs a Slurm script.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub batch: Option<JobBatch>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mail: Option<super::JobMail>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session: Option<super::SessionSpec>,
    /// Set if the job holds resources for a replica of a service. Only the queue creates such jobs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replica: Option<super::ReplicaSlot>,
    /// The job may run beyond its quotas, and then gives way to jobs that are within theirs.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub preemptible: bool,
    /// The size of each task's scratch space in bytes; `None` is the partition's default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scratch: Option<u64>,
    /// The least scratch space that each task needs, in bytes. It raises a lower default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_scratch: Option<u64>,
    /// Each task gets all memory of its node.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub all_memory: bool,
    /// Only the queue sets this. The jobs of root and of earlier releases have none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub login: Option<super::JobLogin>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<Box<super::JobCode>>,
}

/// Where a job's checkpoints are stored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JobCheckpoint {
    /// A directory that the nodes share. `None` is a local directory on each node; the job can then continue only if it
    /// returns to the same node.
    pub dir: Option<String>,
}

/// A signal that each of a job's tasks receives some time before the time limit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobWarning {
    /// `USR1`, `SIGUSR1` or a number.
    pub signal: String,
    pub before: Duration,
}

/// CPUs, memory and devices.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JobResources {
    /// Billionths of a CPU.
    pub nano_cpus: u64,
    /// Memory, in bytes.
    pub memory: u64,
    /// Number of devices by kind.
    pub devices: BTreeMap<String, u32>,
    /// Requests for more than a number of devices: a certain model, a share of a device, or particular devices.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub requests: Vec<DeviceRequest>,
}

impl JobResources {
    /// Returns all requests for a node's devices.
    pub fn all_requests(&self) -> Vec<DeviceRequest> {
        let counted = self.devices.iter().filter(|(_, count)| **count > 0).map(|(kind, count)| DeviceRequest {
            count: Some(i64::from(*count)),
            capabilities: vec![vec![kind.clone()]],
            ..DeviceRequest::default()
        });
        counted.chain(self.requests.iter().cloned()).collect()
    }
}

/// The distribution of a job's tasks over nodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum JobLayout {
    /// As few nodes as possible.
    #[default]
    Packed,
    OneNode,
    /// Each task has a node to itself.
    WholeNodes,
}

/// A dependency on another job.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobDependency {
    /// The other job's number; in an array, `index` selects one job, otherwise all of them count.
    pub job: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub index: Option<u32>,
    pub when: JobCondition,
    /// Minimum time since the other job's start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delay: Option<Duration>,
}

/// The event that a dependency waits for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum JobCondition {
    #[default]
    Success,
    Failure,
    End,
    /// The other job has started; it need not have ended.
    Start,
    /// The job with the same index in the other array has succeeded.
    Same,
}

/// The state of a job.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct JobStatus {
    pub state: JobState,
    /// Why the job is pending or how it ended, as shown to users.
    pub reason: String,
    /// The kind of `reason` while the job waits or is warned, for code that depends on it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait_cause: Option<WaitCause>,
    /// The job does not start until it is released.
    pub held: bool,
    /// Only an admin can release the job.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub held_by_admin: bool,
    /// The job's expected start time, as of the last scheduling pass.
    pub expected: Option<Timestamp>,
    pub started: Option<Timestamp>,
    pub ended: Option<Timestamp>,
    pub exit_code: Option<i32>,
    /// Number of times that the job was started.
    pub attempts: u32,
    /// Why the previous attempt ended, as shown to users.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub before: String,
    /// The last few attempts before the latest one, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub earlier: Vec<super::EarlierAttempt>,
    /// Set once the latest attempt has been suspended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub suspension: Option<super::JobSuspension>,
    /// The service that the job's tasks belong to, while it runs and afterwards.
    pub service: Option<ServiceId>,
    /// The node of each task, by rank.
    pub nodes: Vec<NodeId>,
    /// The names of these nodes, without duplicates. Only set in answers to callers, never stored.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub node_names: Vec<String>,
    /// Whether the job's tasks have received the signal that precedes the time limit.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub warned: bool,
    /// The state that the job changes to once its containers have stopped.
    pub leaving: Option<JobState>,
    /// When the containers of a job that has been told to give way are stopped; until then they run on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stops_at: Option<Timestamp>,
    /// How many of the attempts their nodes could not start. They do not count as retries.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refused_attempts: Option<u32>,
    /// What ends or has ended the latest attempt, if the state does not tell.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end_cause: Option<EndCause>,
    /// The checkpoint from which the job continues when it starts again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<String>,
    /// The only node that has the checkpoint: the job starts there if it fits, but does not wait longer for this node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checkpoint_node: Option<NodeId>,
    /// The result of the last checkpoint, as shown to users.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub checkpoint_said: String,
    /// Device milliseconds that the recorded usage already contains.
    pub counted: u64,
    /// What the latest attempt is charged, if that is more than the job has requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub charge: Option<Box<super::JobCharge>>,
    /// Whether the latest attempt is preemptible, and runs beyond a quota.
    #[serde(skip_serializing_if = "super::JobStanding::is_regular")]
    pub standing: super::JobStanding,
    /// Since when the job's device utilisation has been below the partition's threshold.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub idle_since: Option<Timestamp>,
    /// When the job was warned about idle devices.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub idle_warned: Option<Timestamp>,
    /// Device use of the job's attempts that have ended.
    pub used: DeviceUsageTotals,
    /// What the tasks of the last attempt used together, once it has ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub report: Option<RunReport>,
    /// The attempts in a row that their nodes could not start.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed_starts: Option<FailedStarts>,
    /// The id of the user who cancelled the job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cancelled_by: Option<u32>,
    /// Where the files of a session are, once it has run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub files: Option<Box<super::SessionFiles>>,
    /// What the job of a replica holds while it runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allocation: Option<Box<super::ReplicaAllocation>>,
}

/// What has ended an attempt of a job from outside.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EndCause {
    Preempted,
    /// Its node went down, or could not start it.
    NodeFailure,
    /// A cause that only a later release knows.
    #[serde(other)]
    Unknown,
}

/// Attempts that failed before the job ran.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedStarts {
    pub count: u32,
    /// The earliest time of the next attempt.
    pub retry_at: Timestamp,
}

/// What a job is waiting for, other than free resources.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WaitCause {
    BeginTime,
    Dependency,
    /// Jobs that are ahead of it in the queue.
    Priority,
    /// The limit on the running jobs of its array.
    ArrayLimit,
    /// The quota of its user or project.
    Quota,
    /// The job is running, but its node is down.
    NodeDown,
    /// Its owner cannot be looked up, or may no longer run it.
    Owner,
    /// The job is a running session, and stops soon unless it is used.
    SessionIdle,
    /// The job is a running session, and stops soon unless files are deleted.
    SessionTooLarge,
    /// A cause that only a later release knows.
    #[serde(other)]
    Unknown,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobState {
    #[default]
    Pending,
    Running,
    Completed,
    Failed,
    Cancelled,
    /// The job's time limit or deadline has passed.
    TimedOut,
}

impl JobState {
    /// Returns whether the job has ended; it runs again only if a user requeues it.
    pub fn is_final(self) -> bool {
        self >= Self::Completed
    }
}

impl std::fmt::Display for JobState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Pending => "pending",
            Self::Running => "running",
            Self::Completed => "completed",
            Self::Failed => "failed",
            Self::Cancelled => "cancelled",
            Self::TimedOut => "timed out",
        })
    }
}

/// The queue's rules and the recorded usage. There is one queue per cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Queue {
    pub id: ClusterId,
    pub meta: RecordMeta,
    pub spec: QueueSpec,
    /// The number of the last job.
    pub last: u64,
    /// How many jobs of arrays have got a number of their own.
    #[serde(default)]
    pub array_jobs: u64,
    /// The host keys of sessions are derived from this. It is never shown to callers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_key_secret: Option<String>,
    /// Usage of each account, one row per day.
    pub used: Vec<UsageRow>,
    /// Usage that counts against fair share: device milliseconds that decay over time, by user and project.
    pub fading: Vec<FairShareRecord>,
    /// Recurring jobs, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub crons: BTreeMap<String, RecurringJob>,
    /// The users of the queue, by the names that their jobs have.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub owners: BTreeMap<String, super::KnownUser>,
}

/// A recurring job.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RecurringJob {
    pub spec: CronSpec,
    pub user: String,
    pub uid: Option<u32>,
    pub paused: bool,
    /// Only an admin can resume it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub paused_by_admin: bool,
    pub created: Timestamp,
    /// The next time at which a job is created; `None` while paused.
    pub next: Option<Timestamp>,
    /// The time and number of the last job that was created.
    pub last: Option<Timestamp>,
    pub last_job: Option<u64>,
    /// Number of scheduled runs that were skipped: there was no leader, or the previous job had not finished.
    pub missed: u64,
    /// Why the last skipped run was skipped.
    pub problem: String,
}

/// A schedule, and the job that it creates.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct CronSpec {
    /// Five cron fields, or a word such as `@daily`.
    pub schedule: String,
    /// The schedule's time zone, such as `Europe/Berlin`; empty means UTC.
    pub zone: String,
    /// No job is created while the previous one is pending or running.
    pub no_overlap: bool,
    /// One job is created to make up for the runs that were missed while there was no leader.
    pub catch_up: bool,
    pub request: JobRequest,
}

/// An account's usage on one day.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageRow {
    /// The UTC date on which the job ended, such as `2026-11-28`.
    pub day: String,
    pub user: String,
    pub project: Option<String>,
    pub jobs: u64,
    pub device_millis: u64,
    pub cpu_millis: u64,
    /// The part of `device_millis` that budgets leave out: that of preemptible jobs, and that of an earlier period.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exempt_millis: Option<u64>,
    /// The model of the jobs' devices.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub model: Option<String>,
    /// The time that the jobs waited for their last start.
    #[serde(default)]
    pub wait_millis: u64,
    /// The measured use of the devices.
    #[serde(default)]
    pub used: DeviceUsageTotals,
}

/// Usage that counts against an account's fair share.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FairShareRecord {
    pub user: String,
    pub project: Option<String>,
    pub amount: f64,
    /// Milliseconds since the Unix epoch.
    pub at: u64,
}

/// A job, or an array of jobs, to be submitted.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct JobRequest {
    pub spec: JobSpec,
    pub array: Option<ArrayRequest>,
    /// Whether the job is held: it does not start until it is released.
    pub hold: bool,
    /// The user that the job is for, if not the caller.
    pub user: Option<String>,
}

/// Changes to a job in the queue; `None` leaves a setting as it is.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct JobChange {
    pub priority: Option<i32>,
    pub time_limit: Option<Duration>,
    pub partition: Option<String>,
    pub project: Option<String>,
    pub begin: Option<Timestamp>,
    pub deadline: Option<Timestamp>,
    pub retries: Option<u32>,
    /// Seconds to add to each job's time limit, or to take from it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_shift: Option<i64>,
    /// Maximum number of the array's jobs that run at once; 0 means no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at_once: Option<u32>,
}

impl JobChange {
    /// Applies the changes to a job's spec.
    pub fn apply(&self, to: &mut JobSpec) {
        to.priority = self.priority.unwrap_or(to.priority);
        to.time_limit = self.time_limit.or(to.time_limit);
        to.partition = self.partition.clone().or(to.partition.take());
        to.project = self.project.clone().or(to.project.take());
        to.begin = self.begin.or(to.begin);
        to.deadline = self.deadline.or(to.deadline);
        to.retries = self.retries.unwrap_or(to.retries);
    }
}

/// An array of jobs with the same spec, each with an index.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArrayRequest {
    pub indices: Vec<u32>,
    /// Maximum number of jobs that run at once; 0 means no limit.
    #[serde(default)]
    pub at_once: u32,
}

/// The result of submitting a job or an array.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubmittedJob {
    pub number: u64,
    pub jobs: Vec<JobId>,
}

/// The user who makes a request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct QueueCaller {
    pub user: String,
    /// The user's ID, if the host knows it.
    pub uid: Option<u32>,
    /// Set if the caller may only use the queue, and only as themselves.
    pub run_as: Option<RunAs>,
    /// The job that makes the request for its owner.
    pub job: Option<JobId>,
    pub account: super::CallerAccount,
    /// What the caller's jobs record about their submission.
    pub login: Option<super::JobLogin>,
}

/// The maximum number of jobs in an array.
pub const MAX_ARRAY_JOBS: u32 = 100_000;

/// The progress of a job's start.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JobStartProgress {
    pub state: JobState,
    pub reason: String,
    /// The container of the job's first task.
    pub container: Option<String>,
    /// How often the job has been started.
    pub attempt: Option<u32>,
}
