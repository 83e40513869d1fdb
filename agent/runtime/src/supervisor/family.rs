//! Finds and kills everything that an additional process has started in its container.

use std::collections::HashMap;

use crate::cgroup::{Cgroup, CgroupPath};

/// The maximum number of rounds, more than any well-behaved command needs. A command that forks forever is killed with
/// its container.
const MAX_KILL_ROUNDS: usize = 100;

/// Kills everything that the process `leader` has started: its whole session and all its descendants. `leader` may
/// already have exited; the kernel does not reuse its pid while a process is in its session.
pub(super) fn kill(leader: i32, cgroup: &CgroupPath) {
    let Ok(cgroup) = Cgroup::open(cgroup) else { return };
    let mut killed = Vec::new();
    for _ in 0..MAX_KILL_ROUNDS {
        // Rootless containers may have no cgroup; parent and session ids then distinguish its processes from all
        // others.
        let all = if cgroup.is_absent() { crate::procfs::processes() } else { cgroup.procs().unwrap_or_default() };
        let found: Vec<ProcessAncestry> = all.into_iter().filter_map(ProcessAncestry::of).collect();
        let new: Vec<i32> = members(leader, &found).into_iter().filter(|pid| !killed.contains(pid)).collect();
        // A process that was sent this signal no longer forks, so a round without new processes is the last.
        if new.is_empty() {
            return;
        }
        for pid in new {
            // The process may have exited in the meantime.
            let _ = crate::sys::kill(pid, libc::SIGKILL);
            killed.push(pid);
        }
    }
}

/// A process with its parent and its session.
#[derive(Debug, Clone, Copy)]
struct ProcessAncestry {
    pid: i32,
    parent: i32,
    session: i32,
}

impl ProcessAncestry {
    fn of(pid: i32) -> Option<Self> {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        // The name in parentheses may contain anything, even parentheses.
        let mut fields = stat.rsplit_once(')')?.1.split_whitespace();
        let (parent, session) = (fields.nth(1)?.parse().ok()?, fields.nth(1)?.parse().ok()?);
        Some(Self { pid, parent, session })
    }
}

/// Returns the processes that belong to `leader`, including itself while it lives.
fn members(leader: i32, all: &[ProcessAncestry]) -> Vec<i32> {
    let by_pid: HashMap<i32, ProcessAncestry> = all.iter().map(|relation| (relation.pid, *relation)).collect();
    let belongs = |relation: &&ProcessAncestry| {
        let mut here = **relation;
        // No chain of parents is longer than the list; one that changed while it was read may contain a loop.
        for _ in 0..=all.len() {
            if here.pid == leader || here.session == leader || here.parent == leader {
                return true;
            }
            match by_pid.get(&here.parent) {
                Some(parent) => here = *parent,
                None => return false,
            }
        }
        false
    };
    all.iter().filter(belongs).map(|relation| relation.pid).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_include_session_and_descendants() {
        let all = [
            (1, 0, 1),
            (10, 0, 10),
            // Still in the leader's session, although its parent has exited.
            (11, 1, 10),
            // A descendant in its own session, which has a child.
            (12, 10, 12),
            (13, 12, 12),
            (20, 1, 20),
            (21, 20, 20),
        ]
        .map(|(pid, parent, session)| ProcessAncestry { pid, parent, session });
        assert_eq!(members(10, &all), [10, 11, 12, 13]);
        assert_eq!(members(99, &all), [] as [i32; 0]);
        let ring = [(2, 3, 2), (3, 2, 3)].map(|(pid, parent, session)| ProcessAncestry { pid, parent, session });
        assert_eq!(members(10, &ring), [] as [i32; 0]);
    }

    #[test]
    fn parent_and_session_ids_match_proc_status() {
        // The kernel shows the same numbers by name in another file. Both may be 0: a container's first process has a
        // parent and a session that it cannot see.
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        let number = |name: &str| -> i32 {
            let line = status.lines().find_map(|line| line.strip_prefix(name)).unwrap();
            line.split_whitespace().next().unwrap().parse().unwrap()
        };
        let own = ProcessAncestry::of(std::process::id().cast_signed()).unwrap();
        assert_eq!((own.parent, own.session), (number("PPid:"), number("NSsid:")));
    }
}
