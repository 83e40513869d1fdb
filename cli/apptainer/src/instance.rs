//! Instances, which are named containers in the background.
//!
//! The init process of an instance runs until the instance is stopped, even if the start script exits earlier. It stays
//! in the cgroup in which it was started, and a batch job's instances stop when the job ends.

use std::ffi::OsString;
use std::io::{Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use fs_err as fs;
use hoist_toolbox::json;
use nix::errno::Errno;
use nix::sys::signal::{SigSet, Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};

use crate::args::ContainerFlags;
use crate::container::{self, ContainerAction, ContainerLaunchPlan, EnvironmentRequest, namespace, supervise};
use crate::failure::{ApptainerError, ErrorContext, Result};
use crate::{console, job};

/// The message that an instance sends once it has started.
const READY_MESSAGE: &[u8] = b"ready";

/// An instance, as stored in the home directory.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct InstanceRecord {
    name: String,
    pid: u32,
    /// The start time of the process in clock ticks, because its PID may have been reused.
    started: u64,
    image: String,
    home: PathBuf,
    as_root: bool,
    out: PathBuf,
    err: PathBuf,
}

/// Returns the directory for this machine's instances.
fn directory() -> Result<PathBuf> {
    let home = std::env::var_os("HOME").ok_or_else(|| ApptainerError::new("the variable HOME is not set"))?;
    Ok(PathBuf::from(home).join(".apptainer/instances").join(hoist_toolbox::host_name()))
}

/// Returns the start time of a process, or `None` if it has exited.
fn process_start_time(pid: u32) -> Option<u64> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The program's name is in brackets and may contain anything.
    let fields: Vec<&str> = text.rsplit_once(')')?.1.split_whitespace().collect();
    (fields.first() != Some(&"Z")).then(|| fields.get(19)?.parse().ok()).flatten()
}

/// Returns the running instances whose names match the pattern, or all for `None`.
fn instances(pattern: Option<&str>) -> Result<Vec<InstanceRecord>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(directory()?).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.extension().is_none_or(|end| end != "json") {
            continue;
        }
        let Ok(record) = json::from_slice::<InstanceRecord>(&fs::read(&path)?) else { continue };
        if process_start_time(record.pid) != Some(record.started) {
            let _ = fs::remove_file(&path);
        } else if pattern.is_none_or(|pattern| hoist_toolbox::path_match(pattern, &record.name) == Some(true)) {
            found.push(record);
        }
    }
    found.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(found)
}

fn one(name: &str) -> Result<InstanceRecord> {
    let mut found = instances(Some(name))?;
    found.retain(|record| record.name == name);
    found.pop().ok_or_else(|| ApptainerError::new(format!("instance {name:?} not found; see: apptainer instance list")))
}

/// Starts an instance. `line` is the full command line, with which this binary is re-executed as the instance's init
/// process.
pub(crate) fn start(
    plan: ContainerLaunchPlan,
    name: &str,
    image: &str,
    pid_file: Option<&Path>,
    line: &[OsString],
) -> Result<u8> {
    if container::inherited_root().is_some() {
        return run_instance_init(plan);
    }
    if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.')) {
        return Err(ApptainerError::new(format!(
            "invalid name {name:?}: expected letters, digits, \"_\", \"-\" and \".\""
        )));
    }
    if instances(None)?.iter().any(|record| record.name == name) {
        return Err(ApptainerError::new(format!("there is already an instance {name:?}")));
    }
    let directory = directory()?;
    fs::create_dir_all(&directory)?;
    // Use the same log paths as Apptainer, because scripts read the logs from there.
    let user = container::account::CallerAccount::of_caller(false).name;
    let logs = directory.with_file_name("logs").join(hoist_toolbox::host_name()).join(user);
    fs::create_dir_all(&logs)?;
    let [out, err] = ["out", "err"].map(|end| logs.join(format!("{name}.{end}")));
    let pid_file = pid_file.map(fs::File::create).transpose()?;
    let logs = (fs::File::create(&out)?.into_file(), fs::File::create(&err)?.into_file());

    let job = job::find();
    namespace::enter(plan.separate, plan.as_root)?;
    namespace::keep_capabilities()?;
    let (mut ours, theirs) = UnixStream::pair()?;
    job::send(&ours, job.as_ref())?;
    let mut command = container::reexec_command(line, &plan.image)?;
    command.stdin(Stdio::from(OwnedFd::from(theirs))).stdout(logs.0).stderr(logs.1);
    let child = command.spawn().doing(|| "cannot start the instance".into())?;
    // The command holds the other end of the socket.
    drop(command);
    let mut answer = Vec::new();
    ours.read_to_end(&mut answer)?;
    if answer != READY_MESSAGE {
        let text = fs::read_to_string(&err)?;
        let reason = text.trim().trim_start_matches("FATAL:").trim_start().to_owned();
        return Err(ApptainerError::new(format!("the instance did not start: {reason}")));
    }
    let pid = child.id();
    let started = process_start_time(pid)
        .ok_or_else(|| ApptainerError::new(format!("the instance exited immediately; see {}", err.display())))?;
    let record = InstanceRecord {
        name: name.to_owned(),
        pid,
        started,
        image: image.to_owned(),
        home: plan.home,
        as_root: plan.as_root,
        out,
        err,
    };
    let path = directory.join(format!("{name}.json"));
    hoist_toolbox::AtomicWrite::PRIVATE.durable(false).write(&path, json::to_string_pretty(&record)?.as_bytes())?;
    if let Some(mut file) = pid_file {
        writeln!(file, "{pid}")?;
    }
    console::info(format!("instance {name} has started"));
    Ok(0)
}

/// Runs as an instance's first process: starts the script, reaps processes, and stops all of them on a signal.
fn run_instance_init(plan: ContainerLaunchPlan) -> Result<u8> {
    rustix::process::setsid()?;
    let job = job::receive(std::io::stdin())?;
    namespace::enter_mounts()?;
    let nothing = fs::File::open("/dev/null")?;
    let script = plan.enter()?;
    if let Some(mut script) = script {
        script.stdin(nothing.file().try_clone()?).spawn().map_err(|error| container::not_started(&script, &error))?;
    }
    let answer = std::io::stdin();
    let mut answer = std::fs::File::from(rustix::io::dup(&answer)?);
    answer.write_all(READY_MESSAGE)?;
    drop(answer);
    // The process that started the instance waits until this descriptor is closed too.
    rustix::stdio::dup2_stdin(nothing.file())?;

    let all = SigSet::all();
    all.thread_block()?;
    if let Some(job) = job {
        job::stop_when_job_ends(job);
    }
    let mut stopping = false;
    loop {
        loop {
            match waitpid(None, Some(WaitPidFlag::WNOHANG)) {
                Ok(WaitStatus::StillAlive) => break,
                Err(Errno::ECHILD) if stopping => return Ok(0),
                Err(Errno::ECHILD) => break,
                Ok(_) | Err(Errno::EINTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        let signal = all.wait()?;
        if signal != Signal::SIGCHLD {
            stopping |= matches!(signal, Signal::SIGTERM | Signal::SIGINT | Signal::SIGQUIT | Signal::SIGHUP);
            // Send the signal to all other processes, if there are any.
            let _ = kill(Pid::from_raw(-1), signal);
        }
    }
}

/// Runs a program in an instance.
pub(crate) fn join(
    name: &str,
    flags: &ContainerFlags,
    action: &ContainerAction,
    arguments: Vec<OsString>,
) -> Result<u8> {
    let record = one(name)?;
    let mut request = EnvironmentRequest::new(flags)?;
    request.home.clone_from(&record.home);
    request.describe("CONTAINER", &record.image);
    request.describe("NAME", record.image.rsplit('/').next().unwrap_or_default());
    request.describe("INSTANCE", &record.name);
    request.describe("COMMAND", action.name());
    let host = container::working_directory();
    namespace::join(record.pid)?;
    let directory = (flags.cwd.as_deref(), host.as_path());
    let mut program = container::program_in(request, action, arguments, directory, record.as_root)?;
    match &mut program {
        Some(program) => {
            let child = supervise::start(program).map_err(|error| container::not_started(program, &error))?;
            supervise::supervise(&child)
        }
        None => Ok(0),
    }
}

/// Prints the instances as a table or as JSON.
pub(crate) fn list(pattern: Option<&str>, json: bool, logs: bool) -> Result<u8> {
    let found = instances(pattern)?;
    if json {
        let entry = |record: &InstanceRecord| {
            serde_json::json!({
                "instance": record.name, "pid": record.pid, "img": record.image, "ip": "",
                "logErrPath": record.err, "logOutPath": record.out,
            })
        };
        let entries: Vec<_> = found.iter().map(entry).collect();
        console::print(&format!("{}\n", json::to_string_pretty(&serde_json::json!({ "instances": entries }))?))?;
        return Ok(0);
    }
    let head = if logs { "LOGS" } else { "IP    IMAGE" };
    let mut text = format!("{:<16} {:<10} {head}\n", "INSTANCE NAME", "PID");
    for record in found {
        let more = if logs {
            format!("{}\n{:<28}{}", record.err.display(), "", record.out.display())
        } else {
            format!("      {}", record.image)
        };
        text.push_str(&format!("{:<16} {:<10} {more}\n", record.name, record.pid));
    }
    console::print(&text)?;
    Ok(0)
}

/// Stops instances, and kills those that do not exit in time.
pub(crate) fn stop(pattern: Option<&str>, signal: Option<&str>, patience: Duration) -> Result<u8> {
    let signal = match signal {
        None => Signal::SIGINT,
        Some(text) => signal_of(text)
            .ok_or_else(|| ApptainerError::new(format!("invalid --signal {text:?}: expected a name or a number")))?,
    };
    let found = instances(pattern)?;
    if found.is_empty() {
        return Err(ApptainerError::new(match pattern {
            Some(pattern) => format!("instance {pattern:?} not found; see: apptainer instance list"),
            None => "there are no instances".into(),
        })
        .code(ApptainerError::USAGE));
    }
    let directory = directory()?;
    for record in found {
        console::info(format!("Stopping {} instance of {} (PID={})", record.name, record.image, record.pid));
        let pid = Pid::from_raw(record.pid.cast_signed());
        let runs = || process_start_time(record.pid) == Some(record.started);
        let begin = Instant::now();
        // Ignore errors, because the instance may exit on its own at any time.
        let _ = kill(pid, signal);
        while runs() && begin.elapsed() < patience {
            std::thread::sleep(Duration::from_millis(20));
        }
        if runs() {
            let _ = kill(pid, Signal::SIGKILL);
            while runs() && begin.elapsed() < patience + Duration::from_secs(10) {
                std::thread::sleep(Duration::from_millis(20));
            }
        }
        remove(&directory.join(format!("{}.json", record.name)))?;
    }
    Ok(0)
}

fn remove(path: &Path) -> Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error.into()),
        _ => Ok(()),
    }
}

fn signal_of(text: &str) -> Option<Signal> {
    if let Ok(number) = text.parse::<i32>() {
        return Signal::try_from(number).ok();
    }
    let name = text.to_ascii_uppercase();
    format!("SIG{}", name.trim_start_matches("SIG")).parse().ok()
}

#[cfg(test)]
mod tests {
    #[test]
    fn frozen_records_open_whole() {
        hoist_frozen::check::<super::InstanceRecord>("apptainer-instance");
    }
}
