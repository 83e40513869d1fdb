//! The lines that tell a job's owner, in its output file, why the job was stopped or its programs were killed.

use std::{
    sync::Once,
    time::{SystemTime, UNIX_EPOCH},
};

use super::{output::OutputCapture, variable};

/// The signals of the queue's `StopCause`, with the words for each. Tools search for Slurm's.
const CAUSES: [(i32, &str); 4] = [
    (50, "STOPPED DUE TO PREEMPTION"),
    (51, "STOPPED DUE TO JOB REQUEUE"),
    (TIME_LIMIT, "CANCELLED DUE TO TIME LIMIT"),
    (53, "STOPPED DUE TO NODE FAILURE"),
];
const TIME_LIMIT: i32 = 52;

/// The files with the number of processes that the kernel has killed for lack of memory, in cgroup v2 and v1.
const OOM_FILES: [&str; 2] = ["/sys/fs/cgroup/memory.events", "/sys/fs/cgroup/memory/memory.oom_control"];
/// The range of seconds after the job's end time in which a stop is put down to the time limit. The clocks of nodes and
/// managers may differ a little.
const TIME_LIMIT_WINDOW: std::ops::RangeInclusive<i64> = -1..=60;

pub fn is_cause(signal: i32) -> bool {
    CAUSES.iter().any(|(number, _)| *number == signal)
}

/// Writes why the job is being stopped, unless that has been done. `cause` is the signal that names it, if one has arrived.
pub fn write_stop(capture: &OutputCapture, cause: Option<i32>) {
    static WRITTEN: Once = Once::new();

    WRITTEN.call_once(|| {
        let cause = cause.or_else(pending_cause).or_else(|| is_at_time_limit().then_some(TIME_LIMIT));
        let words = CAUSES.iter().find(|(signal, _)| Some(*signal) == cause).map_or("CANCELLED", |(_, words)| words);
        let [job, node] = ["HOIST_JOB_ID", "SLURMD_NODENAME"].map(|name| variable(name).unwrap_or_default());
        capture.write_to_file(&format!("hoist-batch: *** JOB {job} ON {node} {words} ***"));
    });
}

/// The kernel delivers SIGTERM before a waiting signal with a higher number, even if that was sent first.
fn pending_cause() -> Option<i32> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let mask = status.lines().find_map(|line| line.strip_prefix("ShdPnd:"))?;
    let mask = u64::from_str_radix(mask.trim(), 16).ok()?;
    CAUSES.iter().map(|(signal, _)| *signal).find(|signal| mask & (1 << (signal - 1)) != 0)
}

/// Older managers name no cause.
fn is_at_time_limit() -> bool {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |now| now.as_secs().cast_signed());
    let end = variable("SLURM_JOB_END_TIME").and_then(|end| end.parse::<i64>().ok());
    end.is_some_and(|end| TIME_LIMIT_WINDOW.contains(&(now - end)))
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
