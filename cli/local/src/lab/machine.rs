//! Starts, finds and stops the daemons of machines.

use std::{
    io,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use hoist_cli_base::{
    client::{Autostart, Client, DaemonHost},
    failure::Failure,
};
use hoist_runtime::cgroup::{Cgroup, CgroupPath};
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::Errno,
    process::{Pid, PidfdFlags, Signal, kill_process, pidfd_open},
};

use super::state::{LabMachine, LabPaths};
use crate::autostart::LocalDaemon;

/// How long a daemon may take to shut down.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);

/// Starts a machine's daemon, unless it is running, and returns once it answers.
pub fn start(place: &LabPaths, node: &str) -> Result<(), Failure> {
    let start = LocalDaemon {
        data_root: place.data_root(node),
        run_root: place.run_root(node),
        config_file: Some(place.config(node)),
    };
    let outcome = place.lab().run_in_machine(node, || Ok(start.start()))?;
    outcome.map_err(|error| Failure::new(format!("cannot start machine {node}: {error}")))
}

/// Returns a client for a machine's daemon, with autostart disabled.
pub fn client(place: &LabPaths, node: &str) -> Client {
    Client::new(DaemonHost::from_run_root(&place.run_root(node)))
}

/// Returns the daemon's process if it is running.
pub fn daemon(place: &LabPaths, node: &str) -> io::Result<Option<i32>> {
    let root = place.run_root(node);
    let processes = place.lab().processes(node)?;
    Ok(processes.into_iter().find(|pid| {
        let words = command_line(*pid);
        words.get(1).is_some_and(|word| word == "daemon") && words.iter().any(|word| Path::new(word) == root)
    }))
}

/// Kills all processes of a machine, as in a power failure.
pub fn cut_power(place: &LabPaths, node: &str) -> Result<(), Failure> {
    // No process may see another one die: the daemon would record that as a container's own failure.
    signal(&processes(place, node)?, Signal::STOP)?;
    let mut pids = processes(place, node)?;
    signal(&pids, Signal::KILL)?;

    // A container's process without a supervisor can only be found through its cgroup, and paused processes must be
    // resumed to exit.
    let cgroup = CgroupPath::new(place.cgroup(node)).and_then(|path| Cgroup::open(&path));
    match cgroup.and_then(|cgroup| {
        pids.extend(cgroup.procs()?);
        cgroup.kill_all(Signal::KILL.as_raw())
    }) {
        Err(error) if !error.is_not_found() => return Err(Failure::from_error(&error)),
        _ => {}
    }
    gone(&pids, SHUTDOWN_TIMEOUT)
}

/// Empties a machine's run root, which a real machine keeps in memory. The daemon's log stays.
pub fn clear_run_root(place: &LabPaths, node: &str) -> io::Result<()> {
    let root = place.run_root(node);
    unmount_under(&[&root])?;
    for entry in fs_err::read_dir(&root)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            fs_err::remove_dir_all(entry.path())?;
        } else if entry.file_name() != "daemon.log" {
            fs_err::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// Returns all processes of a machine: those in its network, its helpers, and their children.
fn processes(place: &LabPaths, node: &str) -> io::Result<Vec<i32>> {
    let mut all = place.lab().processes(node)?;
    let roots = [place.data_root(node), place.run_root(node)].map(|root| root.to_string_lossy().into_owned());
    let mut others = Vec::new();
    for entry in fs_err::read_dir("/proc")? {
        let entry = entry?;
        let Some(pid) = entry.file_name().to_str().and_then(|name| name.parse::<i32>().ok()) else { continue };
        if is_helper_in(&command_line(pid), &roots) && !all.contains(&pid) {
            all.push(pid);
        } else if let Some(parent) = parent(pid) {
            others.push((pid, parent));
        }
    }
    // A container's first process is a child of a process in the machine's network.
    let mut found = true;
    while found {
        found = false;
        for (pid, parent) in &others {
            if all.contains(parent) && !all.contains(pid) {
                all.push(*pid);
                found = true;
            }
        }
    }
    let me = i32::try_from(std::process::id()).unwrap_or(0);
    all.retain(|pid| *pid != me && *pid > 1);
    Ok(all)
}

/// Returns whether this is the command line of a daemon's helper with these roots. A user's program that reads the
/// machine's log names them too.
fn is_helper_in(words: &[String], roots: &[String]) -> bool {
    let is_helper = words.first().is_some_and(|program| program.starts_with("hoist-"));
    is_helper && words.iter().any(|word| roots.iter().any(|root| word.contains(&format!("{root}/"))))
}

fn command_line(pid: i32) -> Vec<String> {
    // A process that has exited has no command line.
    let bytes = fs_err::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    bytes.split(|byte| *byte == 0).map(|word| String::from_utf8_lossy(word).into_owned()).collect()
}

fn parent(pid: i32) -> Option<i32> {
    let stat = fs_err::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The name in parentheses can contain any character.
    stat.rsplit_once(')')?.1.split_whitespace().nth(1)?.parse().ok()
}

/// Kills a daemon. Its containers keep running.
pub fn kill_daemon(place: &LabPaths, node: &str) -> Result<(), Failure> {
    let Some(pid) = daemon(place, node)? else { return Ok(()) };
    signal(&[pid], Signal::KILL)?;
    gone(&[pid], SHUTDOWN_TIMEOUT)
}

/// Shuts a daemon down cleanly.
pub fn stop(place: &LabPaths, node: &LabMachine) -> Result<(), Failure> {
    let Some(pid) = daemon(place, &node.name)? else { return Ok(()) };
    signal(&[pid], Signal::TERM)?;
    gone(&[pid], SHUTDOWN_TIMEOUT)
}

fn signal(pids: &[i32], signal: Signal) -> Result<(), Failure> {
    for pid in pids {
        let Some(pid) = Pid::from_raw(*pid) else { continue };
        match kill_process(pid, signal) {
            Ok(()) | Err(Errno::SRCH) => {}
            Err(errno) => {
                return Err(Failure::new(format!("cannot signal process {}: {errno}", pid.as_raw_nonzero())));
            }
        }
    }
    Ok(())
}

/// Waits until processes have exited with all their threads. `/proc` shows a zombie as soon as the first thread has, while
/// the others can still write to files and hold their locks.
fn gone(pids: &[i32], patience: Duration) -> Result<(), Failure> {
    let until = Instant::now() + patience;

    for pid in pids {
        match wait_for_exit(*pid, until) {
            Ok(true) => {}
            Ok(false) => return Err(Failure::new(format!("process {pid} did not exit in time"))),
            Err(errno) => return Err(Failure::new(format!("cannot wait for process {pid}: {errno}"))),
        }
    }
    Ok(())
}

/// Returns whether a process has exited in time.
fn wait_for_exit(pid: i32, until: Instant) -> rustix::io::Result<bool> {
    let Some(pid) = Pid::from_raw(pid) else { return Ok(true) };
    let process = match pidfd_open(pid, PidfdFlags::empty()) {
        Ok(process) => process,
        // Some kernels give the latter errors for a process that is just being reaped.
        Err(Errno::SRCH | Errno::INVAL | Errno::NOENT) => return Ok(true),
        Err(errno) => return Err(errno),
    };

    let ready = rustix::io::retry_on_intr(|| {
        let patience = Timespec::try_from(until.saturating_duration_since(Instant::now())).ok();
        poll(&mut [PollFd::new(&process, PollFlags::IN)], patience.as_ref())
    })?;
    Ok(ready > 0)
}

/// Unmounts everything below these directories. The pinned namespaces are elsewhere and are removed with the lab.
pub(super) fn unmount_under(dirs: &[&PathBuf]) -> io::Result<()> {
    let mut points: Vec<PathBuf> = hoist_toolbox::mount_table::current()?
        .into_iter()
        .map(|mount| mount.mount_point)
        .filter(|point| dirs.iter().any(|dir| point.starts_with(dir)))
        .collect();
    // Unmount in reverse order, because later mounts can be on top of earlier ones.
    points.reverse();
    let mut first = Ok(());
    for point in points {
        let outcome = rustix::mount::unmount(&point, rustix::mount::UnmountFlags::DETACH);
        if let Err(errno) = outcome
            && !matches!(errno, Errno::INVAL | Errno::NOENT)
            && first.is_ok()
        {
            first = Err(errno.into());
        }
    }
    first
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn a_process_is_not_gone_while_one_of_its_threads_lives() {
        let script = "import ctypes, os, threading\n\
                      threading.Thread(target=os.read, args=(0, 1)).start()\n\
                      ctypes.CDLL(None).pthread_exit(None)";
        let mut child = Command::new("python3").args(["-c", script]).stdin(Stdio::piped()).spawn().unwrap();
        let pid = child.id().cast_signed();

        let first_thread_has_exited = (0..3000).any(|_| {
            std::thread::sleep(Duration::from_millis(10));
            fs_err::read_to_string(format!("/proc/{pid}/stat")).unwrap().contains(") Z ")
        });
        assert!(first_thread_has_exited);
        assert!(gone(&[pid], Duration::from_millis(50)).is_err());

        child.kill().unwrap();
        assert!(gone(&[pid], SHUTDOWN_TIMEOUT).is_ok());

        child.wait().unwrap();
        assert!(gone(&[pid], Duration::ZERO).is_ok());
    }
}
