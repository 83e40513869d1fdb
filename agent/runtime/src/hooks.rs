//! Hooks: programs that the caller supplies to run at points of a container's life, with its state on their standard
//! input.

use std::ffi::{CString, OsStr};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use oci_spec::runtime::{Hook, Hooks, State};

use crate::launch::LaunchError;

/// Why a hook failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub(crate) enum HookError {
    #[error("error running {name}: {source}")]
    Start { name: String, source: io::Error },
    #[error("error running {name}: {status}{output}")]
    Failed { name: String, status: ExitStatus, output: String },
    #[error("error running {name}: still running after {seconds} s, killed")]
    Timeout { name: String, seconds: u64 },
}

/// Checks the specification's requirements for hooks.
pub(crate) fn check(hooks: &Hooks) -> Result<(), LaunchError> {
    let kinds = [
        ("prestart", hooks.prestart_hooks()),
        ("createRuntime", hooks.create_runtime()),
        ("createContainer", hooks.create_container()),
        ("startContainer", hooks.start_container()),
        ("poststart", hooks.poststart()),
        ("poststop", hooks.poststop()),
    ];
    for (kind, list) in kinds {
        for hook in list.iter().flatten() {
            let path = hook.path();
            if !path.is_absolute() {
                return Err(LaunchError::Invalid(format!("hooks.{kind}: {path:?} is not an absolute path")));
            }
            if hook.timeout().is_some_and(|timeout| timeout <= 0) {
                return Err(LaunchError::Invalid(format!("hooks.{kind}: the timeout of {path:?} must be positive")));
            }
            let words = hook.args().iter().flatten().chain(hook.env().iter().flatten());
            if words.into_iter().any(|word| word.contains('\0')) {
                return Err(LaunchError::Invalid(format!("hooks.{kind}: an argument of {path:?} contains a NUL byte")));
            }
        }
    }
    Ok(())
}

/// A trait that confines the use of the deprecated getter to one place.
trait PrestartHooksExt {
    fn prestart_hooks(&self) -> &Option<Vec<Hook>>;
}

impl PrestartHooksExt for Hooks {
    #[allow(deprecated)]
    fn prestart_hooks(&self) -> &Option<Vec<Hook>> {
        self.prestart()
    }
}

/// Returns the prestart hooks, a kind that is deprecated but still in use.
pub(crate) fn prestart(hooks: &Hooks) -> &[Hook] {
    hooks.prestart_hooks().as_deref().unwrap_or_default()
}

/// Runs hooks in order, up to the first failure. A hook without variables of its own gets `env`, or else this process's
/// environment.
pub(crate) fn run(kind: &str, hooks: &[Hook], state: &State, env: Option<&[CString]>) -> Result<(), HookError> {
    if hooks.is_empty() {
        return Ok(());
    }
    let state = as_json(state);
    hooks.iter().enumerate().try_for_each(|(index, hook)| run_one((kind, index), hook, &state, env))
}

/// Runs the poststop hooks. A failing hook does not prevent the others from running.
pub(crate) fn run_poststop(hooks: &Hooks, state: &State) -> Vec<HookError> {
    let state = as_json(state);
    let hooks = hooks.poststop().iter().flatten().enumerate();
    hooks.filter_map(|(index, hook)| run_one(("poststop", index), hook, &state, None).err()).collect()
}

fn as_json(state: &State) -> Vec<u8> {
    serde_json::to_vec(state).expect("the state is plain data")
}

fn run_one((kind, index): (&str, usize), hook: &Hook, state: &[u8], env: Option<&[CString]>) -> Result<(), HookError> {
    let name = format!("{kind} hook #{index}: {}", hook.path().display());
    let start = |source| HookError::Start { name: name.clone(), source };
    let mut command = Command::new(hook.path());
    if let Some((name, args)) = hook.args().as_deref().and_then(<[String]>::split_first) {
        command.arg0(name).args(args);
    }
    let named: Option<Vec<&[u8]>> = match hook.env() {
        Some(own) => Some(own.iter().map(String::as_bytes).collect()),
        None => env.map(|env| env.iter().map(|variable| variable.to_bytes()).collect()),
    };
    if let Some(variables) = named {
        command.env_clear();
        for variable in variables {
            let mut parts = variable.splitn(2, |byte| *byte == b'=');
            if let (Some(key @ [_, ..]), Some(value)) = (parts.next(), parts.next()) {
                command.env(OsStr::from_bytes(key), OsStr::from_bytes(value));
            }
        }
    }
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(start)?;
    if let Some(mut stdin) = child.stdin.take() {
        // A hook may close its input without reading it.
        let _ = stdin.write_all(state);
    }
    let deadline = hook.timeout().and_then(|seconds| u64::try_from(seconds).ok());
    let status = wait(&mut child, deadline.map(Duration::from_secs)).map_err(start)?;
    let Some(status) = status else {
        return Err(HookError::Timeout { name, seconds: deadline.unwrap_or(0) });
    };
    if status.success() {
        return Ok(());
    }
    Err(HookError::Failed { name, status, output: read_stderr(&mut child) })
}

/// Returns the hook's standard error output, truncated. Does not wait for EOF, because a grandchild may hold the pipe
/// open.
fn read_stderr(child: &mut Child) -> String {
    let Some(stderr) = child.stderr.take() else {
        return String::new();
    };
    if rustix::fs::fcntl_setfl(&stderr, rustix::fs::OFlags::NONBLOCK).is_err() {
        return String::new();
    }
    let mut buffer = [0; 1024];
    let length = rustix::io::read(&stderr, &mut buffer).unwrap_or(0);
    match String::from_utf8_lossy(&buffer[..length]).trim() {
        "" => String::new(),
        text => format!(": {text}"),
    }
}

/// Waits for the hook to exit, or kills it after `limit`. Waits for the process and not for the end of its output,
/// which a process that the hook left behind may hold open.
fn wait(child: &mut Child, limit: Option<Duration>) -> io::Result<Option<ExitStatus>> {
    let Some(limit) = limit else {
        return child.wait().map(Some);
    };
    let pid = i32::try_from(child.id()).expect("a process id fits into i32");
    let pidfd = crate::sys::pidfd_open(pid)?;
    let end = Instant::now() + limit;
    loop {
        let left = end.saturating_duration_since(Instant::now());
        let time = rustix::time::Timespec { tv_sec: left.as_secs().cast_signed(), tv_nsec: left.subsec_nanos().into() };
        let mut fds = [rustix::event::PollFd::new(&pidfd, rustix::event::PollFlags::IN)];
        match rustix::event::poll(&mut fds, Some(&time)) {
            Ok(0) => {
                child.kill()?;
                child.wait()?;
                return Ok(None);
            }
            Ok(_) => return child.wait().map(Some),
            Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
}

/// Converts a wait status to an exit code, as shells do.
pub(crate) fn exit_code(status: i32) -> i32 {
    let status = ExitStatus::from_raw(status);
    status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or(0))
}
