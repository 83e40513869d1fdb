//! Runs restic, and notices whether it gets on.

use std::{
    io,
    process::{ExitStatus, Stdio},
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use hoist_toolbox::json;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt, AsyncRead, AsyncWriteExt, BufReader},
    process::{Child, Command},
};

use crate::{BackupError, session::Progress};

const MAX_ERROR_LINES: usize = 3;
const TRAFFIC_INTERVAL: Duration = Duration::from_millis(500);
/// A restic that only waits also reads and writes a few bytes.
const MIN_TRAFFIC_BYTES: u64 = 32 << 10;
/// How long an interrupted restic may take to remove its lock.
const INTERRUPT_TIMEOUT: Duration = Duration::from_secs(5);
const ENOENT: i64 = 2;

/// Returns the first two numbers of restic's version.
pub(crate) async fn version() -> Option<(u32, u32)> {
    let output = Command::new("restic").arg("version").kill_on_drop(true).output().await.ok()?;
    let text = String::from_utf8_lossy(&output.stdout);
    let mut numbers = text.split_whitespace().nth(1)?.split('.').map(|number| number.parse().ok());
    Some((numbers.next()??, numbers.next()??))
}

pub async fn is_installed() -> bool {
    version().await.is_some()
}

/// What restic has written to its standard error.
#[derive(Debug, Default)]
pub(crate) struct Complaints {
    lines: Vec<String>,
    /// How many files were removed between the listing of their directory and their turn.
    pub(crate) vanished_files: usize,
    pub(crate) unreadable_files: usize,
}

impl Complaints {
    fn add(&mut self, line: &str) {
        let message: Value = json::from_str(line).unwrap_or_default();
        let error = &message["error"];
        let why = error["message"].as_str().map_or_else(|| error.to_string(), str::to_owned);

        let text = match message["item"].as_str() {
            Some(_) if error["Err"] == ENOENT || why.ends_with("no such file or directory") => {
                self.vanished_files += 1;
                return;
            }
            Some(item) => {
                self.unreadable_files += 1;
                format!("{item}: {why}")
            }
            None => message["message"].as_str().unwrap_or(line).trim().replace('\n', " "),
        };

        // Retries come first, and the reason for giving up last.
        if text.starts_with("Fatal") {
            self.lines.truncate(MAX_ERROR_LINES - 1);
        }
        if !text.is_empty() && self.lines.len() < MAX_ERROR_LINES {
            self.lines.push(text);
        }
    }
}

#[derive(Debug)]
pub(crate) struct ResticExit {
    pub(crate) status: ExitStatus,
    pub(crate) complaints: Complaints,
}

impl ResticExit {
    pub(crate) fn failure(&self) -> Option<String> {
        let lines = &self.complaints.lines;
        (!self.status.success()).then(|| if lines.is_empty() { self.status.to_string() } else { lines.join(" ") })
    }

    pub(crate) fn check(&self, command: &str) -> Result<(), BackupError> {
        self.failure().map_or(Ok(()), |why| Err(BackupError::Restic { command: command.to_owned(), why }))
    }
}

/// Ends restic if it still runs when this is dropped.
struct RunningRestic(Option<Child>);

impl Drop for RunningRestic {
    fn drop(&mut self) {
        if let Some((restic, runtime)) = self.0.take().zip(tokio::runtime::Handle::try_current().ok()) {
            runtime.spawn(interrupt(restic));
        }
    }
}

async fn interrupt(mut restic: Child) {
    let Some(pid) = restic.id().and_then(|id| Pid::from_raw(id.cast_signed())) else { return };
    // An ssh whose server is silent would outlive it.
    let open = |child| rustix::process::pidfd_open(child, rustix::process::PidfdFlags::empty()).ok();
    let helpers: Vec<_> = children_of(pid).into_iter().filter_map(open).collect();

    // Any of these processes may have exited by itself.
    let _ = kill_process(pid, Signal::INT);
    if tokio::time::timeout(INTERRUPT_TIMEOUT, restic.wait()).await.is_err() {
        let _ = restic.kill().await;
    }
    helpers.iter().for_each(|helper| _ = rustix::process::pidfd_send_signal(helper, Signal::KILL));
}

fn children_of(pid: Pid) -> Vec<Pid> {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let lists: String =
        threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("children")).ok()).collect();
    lists.split_whitespace().filter_map(|child| Pid::from_raw(child.parse().ok()?)).collect()
}

/// Runs restic with the repository's key as its input.
pub(crate) async fn run(
    mut command: Command,
    key: &str,
    progress: &Progress,
    on_line: impl FnMut(&str),
) -> Result<ResticExit, BackupError> {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut running = RunningRestic(None);
    let restic = match command.spawn() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(BackupError::NotInstalled),
        spawned => running.0.insert(spawned?),
    };
    let (Some(pid), Some(mut input), Some(output), Some(errors)) =
        (restic.id(), restic.stdin.take(), restic.stdout.take(), restic.stderr.take())
    else {
        return Err(io::Error::other("restic has no pipes").into());
    };

    // If it has exited early, its status says why.
    let _ = input.write_all(key.as_bytes()).await;
    drop(input);

    let printed = AtomicU64::new(0);
    let mut complaints = Complaints::default();
    let exited = async {
        let complaining = read_lines(errors, &printed, |line| complaints.add(line));
        tokio::try_join!(restic.wait(), read_lines(output, &printed, on_line), complaining)
    };
    let (status, (), ()) = tokio::select! {
        exited = exited => exited?,
        never = watch_traffic(pid, &printed, progress) => match never {},
    };
    Ok(ResticExit { status, complaints })
}

/// A task of its own keeps the pipe open: a restic that is interrupted would otherwise die before it removes its lock.
async fn read_lines(
    pipe: impl AsyncRead + Unpin + Send + 'static,
    printed: &AtomicU64,
    mut on_line: impl FnMut(&str),
) -> io::Result<()> {
    let (sender, mut receiver) = tokio::sync::mpsc::channel(1);
    let reader = tokio::spawn(async move {
        let mut lines = BufReader::new(pipe).split(b'\n');
        while let Some(line) = lines.next_segment().await? {
            let _ = sender.send(line).await;
        }
        Ok(())
    });

    while let Some(line) = receiver.recv().await {
        printed.fetch_add(line.len() as u64 + 1, Ordering::Relaxed);
        on_line(&String::from_utf8_lossy(&line));
    }
    reader.await?
}

/// Most of restic's commands report no progress, and the others also print while they hang. So the kernel is asked.
async fn watch_traffic(pid: u32, printed: &AtomicU64, progress: &Progress) -> ! {
    let mut noted = 0;
    loop {
        tokio::time::sleep(TRAFFIC_INTERVAL).await;
        let traffic = traffic_of(pid).map(|bytes| bytes.saturating_sub(printed.load(Ordering::Relaxed)));
        if traffic.is_none_or(|bytes| bytes >= noted + MIN_TRAFFIC_BYTES) {
            noted = traffic.unwrap_or_default();
            progress.note_activity();
        }
    }
}

/// Returns the bytes that a process has read and written, if this kernel counts them.
fn traffic_of(pid: u32) -> Option<u64> {
    let counters = std::fs::read_to_string(format!("/proc/{pid}/io")).ok()?;
    let counter = |name| counters.lines().find_map(|line| line.strip_prefix(name)?.parse::<u64>().ok());
    Some(counter("rchar: ")? + counter("wchar: ")?)
}
