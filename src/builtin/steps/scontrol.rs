//! `scontrol` inside a job: the requests that need no connection to the queue.

use std::ffi::OsString;

use super::{batch, names::hosts, sys};

/// Runs one command.
pub fn main(arguments: &[OsString]) -> Result<u8, String> {
    let words: Vec<String> = arguments.iter().map(|word| word.to_string_lossy().into_owned()).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    match words.as_slice() {
        ["show", "hostnames" | "hostname", rest @ ..] => {
            let own =
                || super::variable("SLURM_JOB_NODELIST").ok_or("SLURM_JOB_NODELIST is not set: pass a list of hosts");
            let list = match rest {
                [] => own()?,
                lists => lists.join(","),
            };
            hosts(&list)?.iter().for_each(|host| println!("{host}"));
            Ok(0)
        }
        ["requeue", jobs @ ..] if !jobs.is_empty() => {
            let own: Vec<String> =
                ["SLURM_JOB_ID", "SLURM_JOBID"].iter().filter_map(|name| super::variable(name)).collect();
            if let Some(other) = jobs.iter().find(|job| !own.iter().any(|own| own == *job)) {
                return Err(format!("cannot requeue job {other}: a job can only requeue itself"));
            }
            let pid = super::number("HOIST_BATCH_PID").and_then(|pid| i32::try_from(pid).ok());
            let pid = pid.ok_or("cannot requeue the job: only its script and programs that the script starts on the first node can do that")?;
            // Every process of the job now gets SIGTERM. This one must still exit with 0, which its caller checks.
            sys::block_signals();
            sys::send(pid, batch::REQUEUE_SIGNAL);
            Ok(0)
        }
        [] => Err("missing command: expected show hostnames [LIST] or requeue JOB".to_owned()),
        other => Err(format!(
            "{:?} is not available inside a job: expected show hostnames [LIST] or requeue JOB; use other commands where the \
             job was submitted",
            other.join(" ")
        )),
    }
}
