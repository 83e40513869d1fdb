//! The fields of a job in the output of Slurm's commands, by Slurm's names.

use hoist_proto::{
    clock::Timestamp,
    spec::{EndCause, Job, JobCharge, JobCondition, JobState, RunReport, WaitCause},
};

use super::super::{ls::whole_seconds, start_time};

/// Fields of Slurm that have no equivalent, and are shown as empty.
const UNSUPPORTED_FIELDS: &[&str] = &[
    "admincomment",
    "allocsid",
    "associd",
    "blockid",
    "burstbuffer",
    "clusterfeature",
    "comment",
    "constraints",
    "consumedenergy",
    "consumedenergyraw",
    "container",
    "contiguous",
    "cores",
    "corespec",
    "dbindex",
    "deadline",
    "excnodes",
    "extra",
    "failednode",
    "feature",
    "features",
    "flags",
    "gid",
    "group",
    "groupid",
    "groupname",
    "layout",
    "licenses",
    "mcslabel",
    "mintmpdisk",
    "network",
    "nice",
    "oversubscribe",
    "preemptable",
    "profile",
    "qosraw",
    "qosreq",
    "reboot",
    "requeue",
    "reservation",
    "reservationid",
    "schednodes",
    "sct",
    "sluid",
    "sockets",
    "stderr",
    "stdin",
    "stdout",
    "submitline",
    "systemcomment",
    "systemcpu",
    "threads",
    "totalcpu",
    "usercpu",
];
/// Name prefixes of other Slurm fields that have no equivalent.
const UNSUPPORTED_FIELD_PREFIXES: &[&str] =
    &["ave", "max", "min", "plannedcpu", "reqcpufreq", "resvcpu", "tresusage", "tres-per", "wckey", "mem-per"];

/// A job, or all waiting jobs of an array, which share a line.
#[derive(Debug, Clone, Copy)]
pub struct SlurmJobRow<'a> {
    pub job: &'a Job,
    /// The indices of the array's waiting jobs, as a list.
    pub waiting: Option<&'a str>,
    pub now: Timestamp,
}

/// Returns the state in Slurm's terms: the long form, and the one with two letters.
pub fn state(job: &Job) -> (&'static str, &'static str) {
    // Of the waiting jobs, only the records of earlier attempts have an end.
    let was_requeued = job.status.state == JobState::Pending && job.status.ended.is_some();
    let cause = job.status.end_cause.filter(|_| was_requeued || job.status.state == JobState::Failed);

    match job.status.state {
        _ if cause == Some(EndCause::Preempted) => ("PREEMPTED", "PR"),
        _ if cause == Some(EndCause::NodeFailure) => ("NODE_FAIL", "NF"),
        JobState::Pending if was_requeued => ("REQUEUED", "RQ"),
        JobState::Pending => ("PENDING", "PD"),
        JobState::Running if job.is_suspended() => ("SUSPENDED", "S"),
        JobState::Running if job.status.leaving.is_some() => ("COMPLETING", "CG"),
        JobState::Running => ("RUNNING", "R"),
        JobState::Completed | JobState::Failed if ran_out_of_memory(job) => ("OUT_OF_MEMORY", "OOM"),
        JobState::Completed => ("COMPLETED", "CD"),
        JobState::Failed => ("FAILED", "F"),
        JobState::Cancelled => ("CANCELLED", "CA"),
        JobState::TimedOut if job.status.started.is_none() => ("DEADLINE", "DL"),
        JobState::TimedOut => ("TIMEOUT", "TO"),
    }
}

/// Returns a job's partition. The managers name it, unless the rules have none.
pub fn partition(job: &Job) -> &str {
    job.spec.partition.as_deref().unwrap_or("default")
}

fn ran_out_of_memory(job: &Job) -> bool {
    job.status.report.as_ref().is_some_and(|report| report.out_of_memory)
}

/// Returns a job's exit code and the signal that ended it; at most one of them is not zero.
pub fn exit_code_and_signal(job: &Job) -> (i32, i32) {
    /// What Slurm shows in place of a signal for a job that ran out of memory.
    const OUT_OF_MEMORY_SIGNAL: i32 = 125;
    let (status, code) = (&job.status, job.status.exit_code.unwrap_or(0));
    // The first process of a script's container survives the script, and exits with 128 plus the signal.
    let was_stopped = matches!(status.state, JobState::Cancelled | JobState::TimedOut) && (129..=192).contains(&code);
    match status.report.as_ref().and_then(|report| report.signal) {
        _ if state(job).1 == "OOM" => (0, OUT_OF_MEMORY_SIGNAL),
        Some(signal) => (0, signal),
        None if was_stopped => (0, code - 128),
        None => (code, 0),
    }
}

/// Formats a time as `SLURM_TIME_FORMAT` says, if that is a format of `strftime`.
pub fn local(at: Timestamp) -> String {
    let format = std::env::var("SLURM_TIME_FORMAT").ok().filter(|format| format.contains('%'));
    let zoned = at.to_zoned_datetime(jiff::tz::TimeZone::system());
    format.and_then(|format| jiff::fmt::strtime::format(format, &zoned).ok()).unwrap_or_else(|| start_time::local(at))
}

/// Formats CPU time as `sacct` does: with milliseconds if it is below an hour.
fn format_cpu_time(millis: u64) -> String {
    let seconds = millis / 1000;
    if seconds >= 3600 {
        format_slurm_duration(seconds, true)
    } else {
        format!("{:02}:{:02}.{:03}", seconds / 60, seconds % 60, millis % 1000)
    }
}

/// Returns the value of a field about what a job has used; `None` for other fields, and if it was not measured.
fn usage_field(report: &RunReport, field: &str) -> Option<String> {
    Some(match field {
        "maxrss" => format!("{}K", report.peak_memory? >> 10),
        "totalcpu" => format_cpu_time(report.cpu_millis()),
        "usercpu" => format_cpu_time(report.user_millis),
        "systemcpu" => format_cpu_time(report.system_millis),
        "tresusageinmax" => {
            let devices = || report.devices.iter();
            let busy =
                devices().filter_map(|device| device.used.idle_percent()).map(|idle| (100.0 - idle).round() as u64);
            let parts = [
                Some(format!("cpu={}", format_slurm_duration(report.cpu_millis() / 1000, true))),
                devices()
                    .filter_map(|device| device.peak_memory)
                    .max()
                    .map(|peak| format!("gres/gpumem={}M", peak >> 20)),
                busy.max().map(|busy| format!("gres/gpuutil={busy}")),
                report.peak_memory.map(|peak| format!("mem={}K", peak >> 10)),
            ];
            parts.into_iter().flatten().collect::<Vec<_>>().join(",")
        }
        _ => return None,
    })
}

/// Returns whether a word in a list of states matches this job.
pub fn is_in_state(job: &Job, word: &str) -> bool {
    let (long, short) = state(job);
    word.eq_ignore_ascii_case("all") || word.eq_ignore_ascii_case(long) || word.eq_ignore_ascii_case(short)
}

/// Formats a duration as `1-02:03:04`. With `long`, hours are shown even if they are zero.
pub fn format_slurm_duration(seconds: u64, long: bool) -> String {
    let (days, hours, minutes, seconds) = (seconds / 86_400, seconds / 3600 % 24, seconds / 60 % 60, seconds % 60);
    match (days, hours) {
        (0, 0) if !long => format!("{minutes}:{seconds:02}"),
        (0, hours) if !long => format!("{hours}:{minutes:02}:{seconds:02}"),
        (0, hours) => format!("{hours:02}:{minutes:02}:{seconds:02}"),
        (days, hours) => format!("{days}-{hours:02}:{minutes:02}:{seconds:02}"),
    }
}

impl SlurmJobRow<'_> {
    pub fn id(&self) -> String {
        match self.waiting {
            Some(indices) => format!("{}_[{indices}]", self.job.number),
            None => self.job.label(),
        }
    }

    pub fn seconds(&self) -> u64 {
        self.job.run_time(self.now).as_secs()
    }

    /// Returns what the job keeps from others, if it has started and that is more than its request.
    fn charge(&self) -> Option<&JobCharge> {
        self.job.status.started.and(self.job.status.charge.as_deref())
    }

    pub fn cpus(&self) -> u64 {
        self.charge().map_or(0, |charge| charge.nano_cpus.div_ceil(1_000_000_000)).max(self.requested_cpus())
    }

    fn requested_cpus(&self) -> u64 {
        let each = self.job.spec.each.nano_cpus.div_ceil(1_000_000_000).max(1);
        each * u64::from(self.job.spec.tasks.max(1))
    }

    /// Returns the reason for waiting in Slurm's terms.
    fn reason(&self) -> &'static str {
        let status = &self.job.status;
        match status.state {
            JobState::Failed if status.end_cause == Some(EndCause::NodeFailure) => "NodeDown",
            JobState::Failed if status.end_cause == Some(EndCause::Preempted) => "None",
            JobState::Pending if status.ended.is_some() => "None",
            JobState::Pending if status.held && status.held_by_admin => "JobHeldAdmin",
            JobState::Pending if status.held => "JobHeldUser",
            JobState::Pending => match status.wait_cause {
                Some(WaitCause::BeginTime) => "BeginTime",
                Some(WaitCause::Dependency) => "Dependency",
                Some(WaitCause::Priority) => "Priority",
                Some(WaitCause::ArrayLimit) => "JobArrayTaskLimit",
                Some(WaitCause::Quota) => "AssociationResourceLimit",
                Some(WaitCause::Owner) => "InvalidAccount",
                _ => "Resources",
            },
            JobState::TimedOut => "TimeLimit",
            JobState::Completed | JobState::Failed if ran_out_of_memory(self.job) => "OutOfMemory",
            JobState::Failed => "NonZeroExitCode",
            _ => "None",
        }
    }

    /// Lists what the job has requested, or what it is charged.
    fn resources(&self, charge: Option<&JobCharge>) -> String {
        let each = &self.job.spec.each;
        let tasks = u64::from(self.job.spec.tasks.max(1));
        let requested: i64 = each.all_requests().iter().filter_map(|request| request.count).sum();

        let cpus = charge.map_or(self.requested_cpus(), |_| self.cpus());
        let megabytes = charge.map_or((each.memory >> 20) * tasks, |charge| charge.memory >> 20);
        let gpus = charge.map_or(requested.max(0).unsigned_abs() * tasks, |charge| charge.devices.ceil() as u64);

        let mut parts = vec![format!("cpu={cpus}")];
        parts.extend((megabytes > 0).then(|| format!("mem={megabytes}M")));
        parts.push(format!("node={tasks}"));
        parts.extend((gpus > 0).then(|| format!("gres/gpu={gpus}")));
        parts.join(",")
    }

    /// Returns the dependencies that the job waits for, in the syntax of `--dependency`.
    fn dependencies(&self) -> String {
        let spec = &self.job.spec;
        let of_jobs = spec.depends.iter().map(|needed| {
            let kind = match needed.when {
                JobCondition::Success => "afterok",
                JobCondition::Failure => "afternotok",
                JobCondition::End => "afterany",
                JobCondition::Start => "after",
                JobCondition::Same => "aftercorr",
            };
            format!("{kind}:{}{}", needed.job, needed.index.map(|index| format!("_{index}")).unwrap_or_default())
        });
        let all = of_jobs.chain(spec.singleton.then(|| "singleton".to_owned())).map(|one| one + "(unfulfilled)");
        all.collect::<Vec<_>>().join(if spec.depends_on_any { "?" } else { "," })
    }

    /// Returns the GPUs of each node.
    fn gres(&self) -> String {
        let requests = self.job.spec.each.all_requests();
        let counted = requests.iter().filter_map(|request| {
            let model = request.options.get("model").map(|model| format!("{model}:")).unwrap_or_default();
            Some(format!("gres/gpu:{model}{}", request.count?))
        });
        Some(counted.collect::<Vec<_>>().join(",")).filter(|text| !text.is_empty()).unwrap_or_else(|| "N/A".to_owned())
    }

    /// Returns the nodes that the job has asked for by name.
    fn requested_nodes(&self) -> String {
        let alternatives = self.job.spec.constraints.iter().flat_map(|text| text.split("||"));
        alternatives.filter_map(|text| text.strip_prefix("node.hostname==")).collect::<Vec<_>>().join(",")
    }

    /// Returns the value of a field, or `None` for an unknown one. `long` selects the format of times in `sacct`.
    pub fn get(&self, field: &str, long: bool) -> Option<String> {
        let (job, status, spec) = (self.job, &self.job.status, &self.job.spec);
        let none = if long { "Unknown" } else { "N/A" };
        let at = |at: Option<Timestamp>| at.map_or_else(|| none.to_owned(), local);
        let limit = spec.time_limit.map(|limit| limit.as_secs());
        let unlimited = || "UNLIMITED".to_owned();
        let nodes = || status.node_names.join(",");
        let field = field.to_lowercase();
        if let Some(used) = status.report.as_ref().and_then(|report| usage_field(report, &field)) {
            return Some(used);
        }
        let text = match field.as_str() {
            "jobidraw" if self.waiting.is_some() => job.number.to_string(),
            "jobidraw" => job.slurm_id(),
            "jobid" | "jobarrayid" | "id" => self.id(),
            "requestednodes" => self.requested_nodes(),
            "tres-per-node" | "gres" => self.gres(),
            "arrayjobid" => job.number.to_string(),
            "arraytaskid" => match (self.waiting, &job.array) {
                (Some(indices), _) => indices.to_owned(),
                (None, Some(array)) => array.index.to_string(),
                (None, None) => "N/A".to_owned(),
            },
            "jobname" | "name" => spec.name.clone(),
            "user" | "username" => job.user.clone(),
            "uid" | "userid" => job.uid.map(|uid| uid.to_string()).unwrap_or_default(),
            "account" => spec.project.clone().unwrap_or_else(|| if long { String::new() } else { "(null)".into() }),
            "partition" => partition(job).to_owned(),
            "state" => state(job).0.to_owned(),
            "statecompact" => state(job).1.to_owned(),
            "elapsed" | "timeused" => format_slurm_duration(self.seconds(), long),
            "elapsedraw" => self.seconds().to_string(),
            "cputime" => format_slurm_duration(self.seconds() * self.cpus(), long),
            "cputimeraw" => (self.seconds() * self.cpus()).to_string(),
            "timelimit" => limit.map_or_else(unlimited, |limit| format_slurm_duration(limit, long)),
            "timelimitraw" => limit.map_or_else(unlimited, |limit| (limit / 60).to_string()),
            "timeleft" => {
                limit.map_or_else(unlimited, |limit| format_slurm_duration(limit.saturating_sub(self.seconds()), long))
            }
            "submit" | "submittime" => local(job.meta.created),
            "eligible" | "eligibletime" => at(spec.begin.or(Some(job.meta.created))),
            "start" | "starttime" => at(status.started.or(status.expected)),
            "end" | "endtime" => match (status.ended, status.state) {
                (None, JobState::Running) => at(job.ends_by()),
                (ended, _) => at(ended),
            },
            "nnodes" | "numnodes" | "reqnodes" | "allocnodes" => spec.tasks.to_string(),
            "reqcpus" => self.requested_cpus().to_string(),
            "ncpus" | "numcpus" | "alloccpus" => self.cpus().to_string(),
            "ntasks" | "numtasks" => {
                let steps = spec.batch.as_ref().map_or(0, |batch| batch.tasks);
                if steps > 0 { steps } else { spec.tasks }.to_string()
            }
            "reqmem" | "minmemory" => format!("{}M", spec.each.memory >> 20),
            "nodelist" => match nodes() {
                nodes if nodes.is_empty() && long => "None assigned".to_owned(),
                nodes => nodes,
            },
            "reason" => self.reason().to_owned(),
            "reasonlist" => match nodes() {
                nodes if nodes.is_empty() => format!("({})", self.reason()),
                nodes => nodes,
            },
            "priority" | "prioritylong" => spec.priority.to_string(),
            "exitcode" | "exit_code" | "derivedexitcode" => {
                let (code, signal) = exit_code_and_signal(job);
                format!("{code}:{signal}")
            }
            "restarts" | "restartcnt" => {
                status.attempts.saturating_sub(1 + status.refused_attempts.unwrap_or(0)).to_string()
            }
            "command" => super::scontrol::command(job),
            "workdir" => super::scontrol::submit_dir(job),
            "reqtres" => self.resources(None),
            "tres" | "alloctres" | "tres-alloc" => self.resources(self.charge()),
            "dependency" if status.wait_cause == Some(WaitCause::Dependency) => self.dependencies(),
            "dependency" => "(null)".to_owned(),
            "cluster" => "hoist".to_owned(),
            "suspended" => format_slurm_duration(job.suspended_time(self.now).as_secs(), long),
            "qos" if job.is_preemptible() => "preemptible".to_owned(),
            "qos" => "normal".to_owned(),
            "batchhost" => status.node_names.first().cloned().unwrap_or_else(|| "n/a".to_owned()),
            "mincpus" | "cpus-per-task" => spec.each.nano_cpus.div_ceil(1_000_000_000).max(1).to_string(),
            "consumedenergyraw" | "consumedenergy" if status.used.energy_millijoules > 0 => {
                (status.used.energy_millijoules / 1000).to_string()
            }
            "planned" | "reserved" => {
                let waited = status.started.or(status.ended).unwrap_or(self.now).duration_since(job.meta.created);
                format_slurm_duration(whole_seconds(waited).as_secs(), long)
            }
            // Hoist has no values for these fields, but scripts request them together with others.
            other
                if UNSUPPORTED_FIELDS.contains(&other)
                    || UNSUPPORTED_FIELD_PREFIXES.iter().any(|begin| other.starts_with(begin)) =>
            {
                String::new()
            }
            _ => return None,
        };
        Some(text)
    }
}

#[cfg(test)]
mod tests {
    use hoist_proto::{
        id::JobId,
        spec::{JobStatus, RecordMeta},
    };

    use super::*;

    #[test]
    fn end_causes_name_the_state_only_of_attempts_that_they_have_ended() {
        let shown = |job_state, cause, has_ended: bool| {
            let status = JobStatus {
                state: job_state,
                end_cause: Some(cause),
                ended: has_ended.then_some(Timestamp::UNIX_EPOCH),
                ..JobStatus::default()
            };
            let job = Job {
                id: JobId::random(),
                meta: RecordMeta::default(),
                number: 1,
                array: None,
                user: "ann".into(),
                uid: None,
                spec: std::sync::Arc::default(),
                status,
            };
            state(&job).0
        };

        assert_eq!(shown(JobState::Failed, EndCause::NodeFailure, true), "NODE_FAIL");
        assert_eq!(shown(JobState::Failed, EndCause::Preempted, true), "PREEMPTED");
        assert_eq!(shown(JobState::Pending, EndCause::Preempted, true), "PREEMPTED");
        assert_eq!(shown(JobState::Pending, EndCause::Preempted, false), "PENDING");
        assert_eq!(shown(JobState::Cancelled, EndCause::Preempted, true), "CANCELLED");
    }

    #[test]
    fn durations_are_formatted_like_slurm() {
        assert_eq!(
            [5, 3723, 90_061].map(|seconds| format_slurm_duration(seconds, false)),
            ["0:05", "1:02:03", "1-01:01:01"]
        );
        assert_eq!(format_slurm_duration(5, true), "00:00:05");
    }
}
