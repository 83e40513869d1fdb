//! The lines that tell a job's owner, in its output file, why the job was stopped or its programs were killed.

use std::time::{SystemTime, UNIX_EPOCH};

use super::variable;

/// The files with the number of processes that the kernel has killed for lack of memory, in cgroup v2 and v1.
const OOM_FILES: [&str; 2] = ["/sys/fs/cgroup/memory.events", "/sys/fs/cgroup/memory/memory.oom_control"];
/// The range of seconds after the job's end time in which a stop is put down to the time limit. The clocks of nodes and
/// managers may differ a little.
const TIME_LIMIT_WINDOW: std::ops::RangeInclusive<i64> = -1..=60;

/// Returns the line for a job that is being stopped. Tools search for Slurm's words in it.
pub fn stopped() -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |now| now.as_secs().cast_signed());
    let end = variable("SLURM_JOB_END_TIME").and_then(|end| end.parse::<i64>().ok());
    let is_timeout = end.is_some_and(|end| TIME_LIMIT_WINDOW.contains(&(now - end)));
    let [job, node] = ["HOIST_JOB_ID", "SLURMD_NODENAME"].map(|name| variable(name).unwrap_or_default());
    let cause = if is_timeout { " DUE TO TIME LIMIT" } else { "" };
    format!("hoist-batch: *** JOB {job} ON {node} CANCELLED{cause} ***")
}

/// Returns the line for a job in which the kernel has killed processes for lack of memory.
pub fn out_of_memory() -> Option<String> {
    let text = OOM_FILES.iter().find_map(|file| std::fs::read_to_string(file).ok())?;
    let kills = text.lines().find_map(|line| line.strip_prefix("oom_kill ")).filter(|kills| *kills != "0")?;
    let limit = variable("SLURM_MEM_PER_NODE").map(|limit| format!(" (its limit is {limit} MiB)")).unwrap_or_default();
    Some(format!(
        "hoist-batch: error: {kills} oom_kill event(s): the job ran out of memory{limit}; request more with --mem"
    ))
}
