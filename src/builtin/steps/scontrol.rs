//! `scontrol` inside a job: answers the requests that need no connection to the queue, and passes on the others.

use std::ffi::OsString;

use super::{batch, names::hosts, queue, sys};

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
            super::print(&hosts(&list)?.iter().map(|host| format!("{host}\n")).collect::<String>())
        }
        ["requeue", job] if is_this_job(job) => {
            let pid = super::number("HOIST_BATCH_PID").and_then(|pid| i32::try_from(pid).ok());
            let pid = pid.ok_or("cannot requeue the job: only its script and programs that the script starts on the first node can do that")?;
            // Every process of the job now gets SIGTERM. This one must still exit with 0, which its caller checks.
            sys::block_signals();
            sys::send(pid, batch::REQUEUE_SIGNAL);
            Ok(0)
        }
        _ => queue::run("scontrol", arguments),
    }
}

fn is_this_job(job: &str) -> bool {
    ["SLURM_JOB_ID", "SLURM_JOBID", "HOIST_JOB_ID"].iter().any(|name| super::variable(name).as_deref() == Some(job))
}
