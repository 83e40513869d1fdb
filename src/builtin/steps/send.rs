//! `hoist-batch --send SIGNAL script|all`, which the node runs in a job's container for `scancel --batch` and `--full`.

use std::{ffi::OsString, fs};

use super::sys::{self, SIGCONT, SIGHUP, SIGINT, SIGQUIT, SIGTERM};

const SIGTSTP: i32 = 20;
/// Signals that also mean something to a program without a handler.
const FOR_EVERY_PROCESS: [i32; 6] = [SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGCONT, SIGTSTP];
/// The number of fields between the parent and the start time in `/proc/PID/stat`.
const FIELDS_BEFORE_START_TIME: usize = 17;

struct ProcessEntry {
    pid: i32,
    parent: i32,
    name: String,
    started: u64,
}

/// Sends the signal.
pub fn main(arguments: &[OsString]) -> Result<u8, String> {
    let [signal, whom] = arguments else { return Err("usage: hoist-batch --send SIGNAL script|all".to_owned()) };
    let signal: i32 = signal.to_string_lossy().parse().map_err(|_| "the signal is not a number")?;

    let all = oldest_first();
    let supervisor = all.iter().find(|process| process.name == "hoist-batch" && is_in_this_container(process.pid));
    let supervisor = supervisor.ok_or("the job has not started yet")?.pid;

    let targets = if whom == "script" {
        // Its other children are orphans of the script, and therefore younger.
        let script = all.iter().find(|process| process.parent == supervisor);
        vec![script.ok_or("the job's script is not running")?.pid]
    } else {
        recipients(programs_below(&all, supervisor), signal)
    };

    targets.into_iter().for_each(|pid| sys::send(pid, signal));
    Ok(0)
}

/// Spares a `tee` or a `sleep` that would die of a signal which is meant for the program beside it.
fn recipients(programs: Vec<i32>, signal: i32) -> Vec<i32> {
    let handlers: Vec<i32> = programs.iter().copied().filter(|pid| sys::has_signal_handler(*pid, signal)).collect();
    if handlers.is_empty() || FOR_EVERY_PROCESS.contains(&signal) { programs } else { handlers }
}

/// Returns the descendants of a process, except for `srun`, which would pass the signal on to tasks that have it already.
fn programs_below(all: &[ProcessEntry], root: i32) -> Vec<i32> {
    let mut programs = Vec::new();
    let mut parents = vec![root];

    while let Some(parent) = parents.pop() {
        for child in all.iter().filter(|process| process.parent == parent) {
            parents.push(child.pid);
            programs.extend((child.name != "srun").then_some(child.pid));
        }
    }
    programs
}

/// A job may see the processes of its whole node.
fn is_in_this_container(pid: i32) -> bool {
    let own = fs::read_link("/proc/self/ns/mnt").ok();
    own.is_some() && own == fs::read_link(format!("/proc/{pid}/ns/mnt")).ok()
}

fn oldest_first() -> Vec<ProcessEntry> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let mut all: Vec<_> = entries.filter_map(|entry| read(entry.file_name().to_str()?.parse().ok()?)).collect();

    all.sort_by_key(|process| (process.started, process.pid));
    all
}

fn read(pid: i32) -> Option<ProcessEntry> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let (name, rest) = stat.split_once('(')?.1.rsplit_once(')')?;

    let mut fields = rest.split_whitespace();
    let parent = fields.nth(1)?.parse().ok()?;
    let started = fields.nth(FIELDS_BEFORE_START_TIME)?.parse().ok()?;

    Some(ProcessEntry { pid, parent, name: name.to_owned(), started })
}
