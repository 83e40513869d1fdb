//! Ensures that a build leaves no processes or files behind, even if it is killed.
//!
//! Each script of a definition runs below a [`guard`], a process that adopts and terminates the processes that the
//! script leaves running. Another process, the [`cleaner`], removes the build's directories.

use std::ffi::OsString;
use std::io::{Read, Write};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{ChildStdin, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::sys::signal::{SigSet, Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;

use crate::container::{not_started, own_program, supervise};
use crate::failure::{ApptainerError, ErrorContext, Result};
use crate::image::cache;

/// The hidden commands that start these processes.
pub(crate) const GUARD_SUBCOMMAND: &str = "build-guard";
pub(crate) const CLEANER_SUBCOMMAND: &str = "build-cleaner";

/// How long processes may take to exit after a signal that they can handle.
const TERMINATION_GRACE_PERIOD: Duration = Duration::from_secs(2);
/// When to give up killing processes, which may belong to another user, or removing files that keep changing.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs a command below a guard, and waits until all its processes have exited.
pub(super) fn run(command: &Command) -> Result<ExitStatus> {
    let mut guarded = own_program()?;
    guarded.arg(GUARD_SUBCOMMAND).arg("--").arg(command.get_program()).args(command.get_args());
    guarded.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    supervise::set_parent_death_signal(&mut guarded, rustix::process::Signal::TERM);
    Ok(guarded.status()?)
}

/// Runs as a guard: starts a program, and terminates all its descendants once it exits or the build is killed.
pub(crate) fn guard(words: &[OsString]) -> Result<u8> {
    let (program, arguments) = words.split_first().ok_or_else(|| ApptainerError::new("the program is missing"))?;
    rustix::process::set_child_subreaper(Some(rustix::process::getpid()))?;
    let mut command = Command::new(program);
    command.args(arguments);
    // This binary may have another file name, which would select a different CLI.
    if std::env::current_exe().is_ok_and(|own| own == Path::new(program)) {
        command.arg0("hoist");
    }
    let child = supervise::start(&mut command).map_err(|error| not_started(&command, &error))?;
    // The kernel sends SIGTERM when the build ends. Its script may ignore that signal.
    let code = supervise::supervise_with(&child, |signal| match signal {
        Signal::SIGTERM => Signal::SIGKILL,
        other => other,
    });
    end_children();
    code
}

/// Kills all descendants of this process. When one exits, its children are reparented to this process.
fn end_children() {
    let begin = Instant::now();
    while begin.elapsed() < CLEANUP_TIMEOUT {
        match waitpid(None, Some(WaitPidFlag::WNOHANG)) {
            Err(Errno::ECHILD) => return,
            Ok(WaitStatus::StillAlive) => {}
            _ => continue,
        }
        let signal = if begin.elapsed() < TERMINATION_GRACE_PERIOD { Signal::SIGTERM } else { Signal::SIGKILL };
        for child in children() {
            let _ = kill(child, signal);
        }
        std::thread::sleep(Duration::from_millis(20));
    }
}

fn children() -> Vec<Pid> {
    let own = std::process::id();
    let processes = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let numbers = processes.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
    let is_child = |pid: &i32| {
        let text = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        // The program's name is in brackets and may contain anything; the state and the parent follow.
        let parent = text.rsplit_once(')').and_then(|(_, rest)| rest.split_whitespace().nth(1)?.parse().ok());
        parent == Some(own)
    };
    numbers.filter(is_child).map(Pid::from_raw).collect()
}

/// A process that removes directories after this process has exited.
pub(super) struct BuildCleanerProcess(ChildStdin);

impl BuildCleanerProcess {
    pub fn start() -> Result<Self> {
        let mut command = own_program()?;
        command.arg(CLEANER_SUBCOMMAND).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut child = command.spawn().doing(|| "cannot re-execute this binary".into())?;
        child.stdin.take().map(Self).ok_or_else(|| ApptainerError::new("the cleanup process has no stdin"))
    }

    /// Registers `path` for removal when the build ends.
    pub fn add(&mut self, path: &Path) -> Result<()> {
        let path = std::path::absolute(path)?;
        Ok(self.0.write_all(&[path.as_os_str().as_bytes(), b"\0"].concat())?)
    }
}

/// Runs as the cleaner: EOF on standard input means that the build has ended.
pub(crate) fn cleaner() -> Result<u8> {
    // Block all signals, because those from the terminal are meant for the build.
    SigSet::all().thread_block()?;
    let _ = rustix::process::setsid();
    std::env::set_current_dir("/")?;
    let mut paths = Vec::new();
    std::io::stdin().read_to_end(&mut paths)?;
    let begin = Instant::now();
    for path in paths.split(|byte| *byte == 0).filter(|path| !path.is_empty()) {
        let path = PathBuf::from(OsString::from_vec(path.to_vec()));
        // Processes of the build may still be exiting.
        while std::fs::symlink_metadata(&path).is_ok()
            && cache::remove(&path).is_err()
            && begin.elapsed() < CLEANUP_TIMEOUT
        {
            std::thread::sleep(Duration::from_millis(50));
        }
    }
    Ok(0)
}
