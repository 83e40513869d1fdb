//! Keeps container names resolvable while no daemon runs: a small process of this program answers the containers' queries
//! with the daemon's last state, until the next daemon ends it.
//!
//! A daemon that stops starts this process and passes it the names. One that was killed cannot, so its zygote becomes the
//! process, and reads them from the run root.

use std::{
    ffi::OsStr,
    io::{self, Read, Write},
    os::{
        fd::OwnedFd,
        unix::{fs::MetadataExt, process::CommandExt},
    },
    path::{Path, PathBuf},
    process::{Command, ExitCode, Stdio},
    time::Duration,
};

use fs_err::os::unix::fs::OpenOptionsExt;
use hoist_network::{DnsOptions, Names};
use hoist_toolbox::json;
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

/// The name under which the program runs as this process.
const NAME: &str = "hoist-names";
/// The file in the run root that is locked while the process of a killed daemon begins, so that the next daemon does not
/// begin at the same time.
const LOCK: &str = "names.lock";
/// The file in the run root with the process's id. The process ends when the file is gone.
const FILE: &str = "names.pid";
/// How often the process checks whether its run root still exists.
const LOOK: Duration = Duration::from_secs(2);
/// How long the exiting daemon waits for the process to start.
const PATIENCE: Duration = Duration::from_secs(10);

/// Starts the process, and waits until it answers. Does nothing if no container looks up names.
pub async fn keep(run_root: &Path) {
    let Some(names) = Names::now() else { return };
    let path = run_root.join(FILE);
    let started = tokio::task::spawn_blocking(move || start(&names, &path));
    match tokio::time::timeout(PATIENCE, started).await {
        Ok(Ok(Ok(()))) => tracing::info!("container names resolve until the next daemon starts"),
        Ok(Ok(Err(error))) => tracing::warn!(%error, "container names do not resolve until the next daemon starts"),
        _ => tracing::warn!("container names may not resolve until the next daemon starts"),
    }
}

fn start(names: &Names, path: &Path) -> io::Result<()> {
    // What the daemon's own caller left open, such as a pipe or a lock, must not stay open for as long as this process runs.
    hoist_runtime::inherit::pass_nothing_on()?;
    let mut child = Command::new("/proc/self/exe")
        .arg0(NAME)
        .arg(path)
        .env_clear()
        .current_dir("/")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .process_group(0)
        .spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        stdin.write_all(&serde_json::to_vec(names)?)?;
    }
    let mut answer = String::new();
    if let Some(mut stdout) = child.stdout.take() {
        stdout.read_to_string(&mut answer)?;
    }
    // The process outlives this one; its new parent reaps it.
    if answer == "ready" { Ok(()) } else { Err(io::Error::other(answer)) }
}

/// Returns what the zygote becomes when this daemon is killed.
pub fn heir(run_root: &Path, options: &DnsOptions) -> Vec<String> {
    // A path that is not UTF-8 cannot be passed on.
    let (Some(run_root), Ok(names)) = (run_root.to_str(), serde_json::to_string(&Names::none(options))) else {
        return Vec::new();
    };
    vec![NAME.into(), run_root.into(), std::process::id().to_string(), names]
}

fn lock(run_root: &Path) -> io::Result<fs_err::File> {
    let mut options = fs_err::OpenOptions::new();
    // Others could hold the lock if they could open the file.
    let file = options.write(true).create(true).truncate(false).mode(0o600).open(run_root.join(LOCK))?;
    file.file().lock()?;
    Ok(file)
}

/// Waits until the process of a killed daemon has begun, if one is about to; no other one begins once this daemon has
/// claimed the run root.
pub fn let_finish(run_root: &Path) -> io::Result<()> {
    lock(run_root).map(drop)
}

/// Opens the process whose id the file contains, if it still answers queries.
fn running(path: &Path) -> Option<(i32, OwnedFd)> {
    let pid: i32 = std::fs::read_to_string(path).ok()?.trim().parse().ok()?;
    let opened = pidfd_open(Pid::from_raw(pid)?, PidfdFlags::empty()).ok()?;
    // The id may be another program's by now.
    let arguments = std::fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    (arguments.split(|byte| *byte == 0).next() == Some(NAME.as_bytes())).then_some((pid, opened))
}

/// Ends the process of an earlier daemon, now that this one answers queries.
pub fn take_over(run_root: &Path) {
    let path = run_root.join(FILE);
    if let Some((pid, opened)) = running(&path)
        && let Err(error) = pidfd_send_signal(&opened, Signal::TERM)
    {
        tracing::warn!(%error, pid, "cannot stop the process that answered name queries while no daemon was running");
    }
    let _ = std::fs::remove_file(path);
}

/// Runs as this process if the program was started under its name. Returns once it is no longer needed.
pub fn run_if_asked() -> Option<ExitCode> {
    let mut arguments = std::env::args_os();
    if arguments.next().as_deref() != Some(OsStr::new(NAME)) {
        return None;
    }
    let path = PathBuf::from(arguments.next()?);
    hoist_runtime::memory::few_arenas();
    let mut stdout = io::stdout();
    let served = match (arguments.next(), arguments.next()) {
        (Some(daemon), Some(names)) => inherit(&path, &daemon.to_string_lossy(), &names.to_string_lossy()),
        _ => io::read_to_string(io::stdin().lock())
            .and_then(|text| Ok(json::from_str(&text)?))
            .and_then(|names| serve(names, &path, || tell_ready(&mut stdout))),
    };
    if let Err(error) = &served {
        let _ = write!(stdout, "{error}");
    }
    Some(if served.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Continues the name service of the daemon with this process id, which was killed.
fn inherit(run_root: &Path, daemon: &str, names: &str) -> io::Result<()> {
    let path = run_root.join(FILE);
    let lock = lock(run_root)?;
    let last = fs_err::read_to_string(run_root.join("daemon.lock"))?;
    // There is a next daemon already, or this one has stopped in an orderly way.
    if last.trim() != daemon || running(&path).is_some() {
        return Ok(());
    }
    let names = json::from_str::<Names>(names)?.left_in(run_root).map_err(io::Error::other)?;
    if names.is_unused() {
        return Ok(());
    }
    serve(names, &path, move || {
        drop(lock);
        Ok(())
    })
}

fn tell_ready(stdout: &mut io::Stdout) -> io::Result<()> {
    write!(stdout, "ready")?;
    stdout.flush()?;
    // The daemon reads to the end.
    let null = fs_err::File::options().write(true).open("/dev/null")?;
    Ok(rustix::stdio::dup2_stdout(&null)?)
}

/// Answers queries as long as the file with this process's id exists.
fn serve(names: Names, path: &Path, ready: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let _serving = names.serve()?;
        fs_err::write(path, format!("{}\n", std::process::id()))?;
        let inode = fs_err::metadata(path)?.ino();
        ready()?;
        // It needs no signal handler, because there is nothing to clean up.
        while std::fs::metadata(path).is_ok_and(|found| found.ino() == inode) {
            tokio::time::sleep(LOOK).await;
        }
        Ok(())
    })
}
