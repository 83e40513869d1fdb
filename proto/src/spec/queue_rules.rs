//! The rules of the job queue: partitions, quotas and reservations.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{Hours, Minutes};

/// The queue's rules, as set by its admins.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct QueueSpec {
    /// The first partition is the default; an empty list means one partition of all nodes.
    pub partitions: Vec<PartitionSpec>,
    pub users: BTreeMap<String, AccountSpec>,
    pub projects: BTreeMap<String, AccountSpec>,
    pub reservations: Vec<ReservationSpec>,
    /// The half-life of recorded usage, in hours.
    pub half_life_hours: Hours,
    /// The period of all `device_hours`; `None` means a month.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub budget_period: Option<super::BudgetPeriod>,
    /// A waiting job gains one step of priority per this many hours; 0 means never.
    pub aging_hours: Hours,
    /// Ended jobs are removed after this many hours.
    pub keep_hours: Hours,
    /// How long a job's node may be down before the job's other tasks are stopped; `None` means five minutes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_grace_seconds: Option<u32>,
    /// Users with all rights, in addition to root.
    pub admins: Vec<String>,
    /// The highest priority that users who are not admins can give their jobs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_priority: Option<i32>,
    /// Maximum number of jobs in an array, and of tasks in a job; `None` means the cluster's limits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_array: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_tasks: Option<u32>,
    /// Users on workers can use the queue like those on managers. The managers trust a worker to say which user is
    /// asking.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub workers: bool,
    /// Unprivileged users can submit jobs, which run with their own rights.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unprivileged: bool,
    /// Unprivileged users see whose jobs wait and run, and with which resources.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub public_queue: bool,
}

impl Default for QueueSpec {
    fn default() -> Self {
        Self {
            partitions: Vec::new(),
            users: BTreeMap::new(),
            projects: BTreeMap::new(),
            reservations: Vec::new(),
            half_life_hours: Hours::new(7 * 24),
            budget_period: None,
            aging_hours: Hours::new(24),
            keep_hours: Hours::new(7 * 24),
            node_grace_seconds: None,
            admins: Vec::new(),
            max_priority: None,
            max_array: None,
            max_tasks: None,
            workers: false,
            unprivileged: false,
            public_queue: false,
        }
    }
}

impl QueueSpec {
    /// The name of the entry in `users` or `projects` whose settings apply to all that do not have their own.
    pub const EVERYONE: &str = "*";

    /// Returns the settings that apply to a user. An entry named `default` means the same as [`Self::EVERYONE`].
    pub fn user(&self, name: &str) -> AccountSpec {
        let defaults = self.users.get(Self::EVERYONE).or_else(|| self.users.get("default"));
        AccountSpec::combine(self.users.get(name), defaults)
    }

    /// Does the same for a user whom several entries can name. For each setting, the first entry that has it counts.
    pub fn user_by_names(&self, names: &[String]) -> AccountSpec {
        let entries = names.iter().filter_map(|name| self.users.get(name));
        entries.rfold(self.user(Self::EVERYONE), |defaults, entry| AccountSpec::combine(Some(entry), Some(&defaults)))
    }

    /// Returns the Unix groups that the rules name, without the `@`.
    pub fn groups(&self) -> impl Iterator<Item = &str> {
        let members = self.projects.values().flat_map(|project| project.members.iter().flatten());
        let admitted = self.partitions.iter().flat_map(|partition| &partition.users);
        let booked = self.reservations.iter().flat_map(|reservation| &reservation.users);

        let names = self.users.keys().chain(&self.admins).chain(members).chain(admitted).chain(booked);
        names.filter_map(|name| name.strip_prefix('@'))
    }

    /// Returns the settings that apply to a project.
    pub fn project(&self, name: &str) -> AccountSpec {
        AccountSpec::combine(self.projects.get(name), self.projects.get(Self::EVERYONE))
    }

    /// Returns whether any time is not a whole number of its unit.
    pub fn has_fractional_times(&self) -> bool {
        let general = [self.half_life_hours, self.aging_hours, self.keep_hours];
        let hours = self.partitions.iter().flat_map(|one| [one.default_time_hours, one.max_time_hours]);
        let minutes =
            self.partitions.iter().flat_map(|one| [one.min_run_minutes, one.idle_minutes, one.idle_grace_minutes]);

        hours.flatten().chain(general).any(Hours::has_fraction) || minutes.flatten().any(Minutes::has_fraction)
    }

    /// Returns the partition with this name; without a name, the default one.
    pub fn partition(&self, name: Option<&str>) -> Option<&PartitionSpec> {
        self.partitions.iter().find(|partition| name.is_none_or(|name| partition.name == name))
    }
}

/// A group of nodes with separate rules.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PartitionSpec {
    pub name: String,
    /// The partition contains the nodes that meet all of these constraints; an empty list means every node.
    pub constraints: Vec<String>,
    pub default_time_hours: Option<Hours>,
    pub max_time_hours: Option<Hours>,
    /// Running jobs are preempted and requeued for jobs of higher priority.
    pub preempt: bool,
    /// A job is not preempted before it has run this long.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_run_minutes: Option<Minutes>,
    /// A job is warned if its devices are busy less than this percentage of the time for `idle_minutes`.
    pub idle_percent: Option<u32>,
    pub idle_minutes: Option<Minutes>,
    /// Minutes that a job has after the idle warning to start using its devices.
    pub idle_grace_minutes: Option<Minutes>,
    /// The action for a job that is still idle after the grace period.
    pub idle_action: IdleAction,
    /// Users and projects that can use the partition; if both lists are empty, everyone can.
    pub users: Vec<String>,
    pub projects: Vec<String>,
    /// The image of scripts that name none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// Scripts may run on the node's own files, and do so unless they or the partition name an image.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub node_files: bool,
    /// Directories of the node that every job gets: `SOURCE[:TARGET][:ro]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub mounts: Vec<String>,
    /// Variables of every job that does not set them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub environment: BTreeMap<String, String>,
    /// Jobs of Slurm's commands get `RANK`, `WORLD_SIZE` and the like, as those of `hoist job` do.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub rank_variables: bool,
    /// The network of Slurm scripts that choose none; `None` is the node's for a script on one node or on the node's
    /// files, and a private one for others.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub network: Option<ScriptNetwork>,
    /// The memory of jobs that request none, such as `4g`: for each GPU if they have any, otherwise for each CPU.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_per_cpu: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_per_gpu: Option<String>,
    /// The CPUs of jobs that request GPUs but no CPUs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpus_per_gpu: Option<u32>,
    /// Shell commands that run on a node as the daemon's user: before each task, after it, and at an interval.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prolog: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub epilog: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health_check: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health_check_interval_seconds: Option<u32>,
    /// The time limit of each of these commands.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub script_timeout_seconds: Option<u32>,
    /// No node is set aside for lacking a directory of the partition's jobs.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub skip_directory_checks: bool,
    /// The scratch space of jobs that request none, and the most that they can request, such as `100g`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default_scratch: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_scratch: Option<String>,
    /// Files in `/tmp` and `/var/tmp` outlive their jobs. On the node's files, all jobs share these directories.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keep_tmp: bool,
    /// Jobs must leave `cpus_per_gpu` and `memory_per_gpu` for each GPU of a node that they do not hold.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub reserve_for_gpus: bool,
    /// Its jobs come before those of partitions with a lower priority; `None` means 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<i32>,
    /// Whether all or none of its jobs are preemptible; `None` leaves that to each job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub preemptible: Option<bool>,
    /// The limits for all of its jobs together, and for those of each user.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quota: Option<super::PartitionQuota>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user_quota: Option<super::PartitionQuota>,
}

/// The network in which a Slurm script runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ScriptNetwork {
    /// The node's own, with its host name and addresses.
    Host,
    /// One that only the job's containers share.
    Private,
}

/// The consequence for a job that does not use its devices.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum IdleAction {
    #[default]
    End,
    /// The job goes back into the queue.
    Requeue,
    /// The job is only warned.
    Warn,
}

/// Fair share and limits of a user or project.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AccountSpec {
    /// Weight in the fair share; `None` means 1.
    pub share: Option<u32>,
    pub devices: Option<u32>,
    pub jobs: Option<u32>,
    pub device_hours: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpus: Option<u32>,
    /// A size such as `256g`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory: Option<String>,
    /// For a user: the project of jobs that name none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
    /// For a user: replaces the queue's `max_priority`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_priority: Option<i32>,
    /// For a user: the maximum number of sessions, including stopped ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sessions: Option<u32>,
    /// For a user: the maximum size of the files that their sessions keep, such as `50g`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session_files: Option<String>,
    /// For a user: the longest time for which their sessions may be idle, such as `4h`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session_idle: Option<String>,
    /// For a user: the maximum size of the files that they send with a job, such as `5g`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub send_size: Option<String>,
    /// For a project: the users who may charge it; `None` means everyone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub members: Option<Vec<String>>,
}

impl AccountSpec {
    fn combine(own: Option<&Self>, defaults: Option<&Self>) -> Self {
        let (own, defaults) = (own.cloned().unwrap_or_default(), defaults.cloned().unwrap_or_default());
        Self {
            share: own.share.or(defaults.share),
            devices: own.devices.or(defaults.devices),
            jobs: own.jobs.or(defaults.jobs),
            device_hours: own.device_hours.or(defaults.device_hours),
            cpus: own.cpus.or(defaults.cpus),
            memory: own.memory.or(defaults.memory),
            project: own.project.or(defaults.project),
            max_priority: own.max_priority.or(defaults.max_priority),
            sessions: own.sessions.or(defaults.sessions),
            session_idle: own.session_idle.or(defaults.session_idle),
            session_files: own.session_files.or(defaults.session_files),
            send_size: own.send_size.or(defaults.send_size),
            members: own.members,
        }
    }

    /// Returns whether a user may charge this project.
    pub fn admits(&self, user: &str) -> bool {
        self.members.as_ref().is_none_or(|members| members.iter().any(|member| member == user))
    }
}

/// Nodes that are reserved for some time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReservationSpec {
    pub name: String,
    /// The reservation contains the nodes that meet all of these constraints.
    pub constraints: Vec<String>,
    pub from: Timestamp,
    pub until: Timestamp,
    #[serde(default)]
    pub users: Vec<String>,
    #[serde(default)]
    pub projects: Vec<String>,
}
