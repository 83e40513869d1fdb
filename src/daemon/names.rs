//! Keeps container names resolvable while no daemon runs: a small helper process answers the containers' DNS queries
//! from the daemon's last state, until the next daemon stops it.
//!
//! A daemon that shuts down starts the helper and passes it the names. A daemon that was killed cannot, so its zygote
//! becomes the helper and reads the names from the run root.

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
use hoist_network::{DnsOptions, DnsSnapshot};
use hoist_toolbox::json;
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

/// The process name under which the binary runs as the DNS helper.
const DNS_HELPER_NAME: &str = "hoist-names";
/// The file in the run root that is locked while a killed daemon's helper starts, so that the next daemon does not
/// start at the same time.
const DNS_HELPER_LOCK_FILE: &str = "names.lock";
/// The helper's pid file in the run root. The helper exits when the file is removed.
const DNS_HELPER_PID_FILE: &str = "names.pid";
/// How often the process checks whether its run root still exists.
const RUN_ROOT_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How long the exiting daemon waits for the process to start.
const DNS_HELPER_START_TIMEOUT: Duration = Duration::from_secs(10);

/// Starts the DNS helper, and waits until it responds. Does nothing if no container looks up names.
pub async fn start_dns_helper(run_root: &Path) {
    let Some(names) = DnsSnapshot::capture() else { return };
    let path = run_root.join(DNS_HELPER_PID_FILE);
    let started = tokio::task::spawn_blocking(move || start(&names, &path));
    match tokio::time::timeout(DNS_HELPER_START_TIMEOUT, started).await {
        Ok(Ok(Ok(()))) => tracing::info!("container names will keep resolving until the next daemon starts"),
        Ok(Ok(Err(error))) => tracing::warn!(%error, "container names will not resolve until the next daemon starts"),
        _ => tracing::warn!("container names may not resolve until the next daemon starts"),
    }
}

fn start(names: &DnsSnapshot, path: &Path) -> io::Result<()> {
    // Descriptors inherited from the daemon's caller, such as a pipe or a lock, must not stay open for the lifetime of
    // this process.
    hoist_runtime::inherit::set_inherited_fds_cloexec()?;
    let mut child = Command::new("/proc/self/exe")
        .arg0(DNS_HELPER_NAME)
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
    // The helper outlives this process; its new parent reaps it.
    if answer == "ready" { Ok(()) } else { Err(io::Error::other(answer)) }
}

/// Returns the command line that the zygote runs when this daemon is killed.
pub fn zygote_fallback_args(run_root: &Path, options: &DnsOptions) -> Vec<String> {
    // A path that is not UTF-8 cannot be passed on.
    let (Some(run_root), Ok(names)) = (run_root.to_str(), serde_json::to_string(&DnsSnapshot::none(options))) else {
        return Vec::new();
    };
    vec![DNS_HELPER_NAME.into(), run_root.into(), std::process::id().to_string(), names]
}

fn lock(run_root: &Path) -> io::Result<fs_err::File> {
    let mut options = fs_err::OpenOptions::new();
    // Others could hold the lock if they could open the file.
    let file =
        options.write(true).create(true).truncate(false).mode(0o600).open(run_root.join(DNS_HELPER_LOCK_FILE))?;
    file.file().lock()?;
    Ok(file)
}

/// Waits until a killed daemon's helper has started, if one is starting; no other one starts once this daemon has
/// claimed the run root.
pub fn wait_for_starting_helper(run_root: &Path) -> io::Result<()> {
    lock(run_root).map(drop)
}

/// Opens the process whose id the file contains, if it still answers queries.
fn running(path: &Path) -> Option<(i32, OwnedFd)> {
    let pid: i32 = std::fs::read_to_string(path).ok()?.trim().parse().ok()?;
    let opened = pidfd_open(Pid::from_raw(pid)?, PidfdFlags::empty()).ok()?;
    // The pid may have been reused by another process.
    let arguments = std::fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    (arguments.split(|byte| *byte == 0).next() == Some(DNS_HELPER_NAME.as_bytes())).then_some((pid, opened))
}

/// Stops an earlier daemon's helper, now that this daemon answers queries.
pub fn take_over(run_root: &Path) {
    let path = run_root.join(DNS_HELPER_PID_FILE);
    if let Some((pid, opened)) = running(&path)
        && let Err(error) = pidfd_send_signal(&opened, Signal::TERM)
    {
        tracing::warn!(%error, pid, "cannot stop the process that answered name queries while no daemon was running");
    }
    let _ = std::fs::remove_file(path);
}

/// Runs as the DNS helper if the binary was started under that name. Returns once it is no longer needed.
pub fn run_if_asked() -> Option<ExitCode> {
    let mut arguments = std::env::args_os();
    if arguments.next().as_deref() != Some(OsStr::new(DNS_HELPER_NAME)) {
        return None;
    }
    let path = PathBuf::from(arguments.next()?);
    hoist_runtime::memory::limit_arenas();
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
    let path = run_root.join(DNS_HELPER_PID_FILE);
    let lock = lock(run_root)?;
    let last = fs_err::read_to_string(run_root.join("daemon.lock"))?;
    // A new daemon is already running, or this one shut down cleanly.
    if last.trim() != daemon || running(&path).is_some() {
        return Ok(());
    }
    let names = json::from_str::<DnsSnapshot>(names)?.with_saved_containers(run_root).map_err(io::Error::other)?;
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
    // The daemon reads until EOF.
    let null = fs_err::File::options().write(true).open("/dev/null")?;
    Ok(rustix::stdio::dup2_stdout(&null)?)
}

/// Answers queries as long as the file with this process's id exists.
fn serve(names: DnsSnapshot, path: &Path, ready: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let _serving = names.serve()?;
        fs_err::write(path, format!("{}\n", std::process::id()))?;
        let inode = fs_err::metadata(path)?.ino();
        ready()?;
        // The helper needs no signal handler, because there is nothing to clean up.
        while std::fs::metadata(path).is_ok_and(|found| found.ino() == inode) {
            tokio::time::sleep(RUN_ROOT_POLL_INTERVAL).await;
        }
        Ok(())
    })
}
