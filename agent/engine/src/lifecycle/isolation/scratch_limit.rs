//! Ends jobs that exceed their scratch space.
//!
//! The space is measured, because few file systems are set up for quotas and a rootless daemon can set none.

use std::collections::HashMap;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::time::Duration;

use hoist_proto::spec::{JobBatch, JobIsolation, NamespaceMode};
use hoist_proto::unit::format_bytes_binary;
use hoist_runtime::cgroup::{Cgroup, CgroupPath};
use hoist_toolbox::{blocking, supervise};
use tokio::time::{Instant, sleep};

use super::scratch;
use crate::Result;
use crate::container::ContainerHandle;
use crate::inner::EngineInner;
use crate::record::stop_signal;

/// The next measurement is due when a job that writes this fast would reach its limit.
const FAST_WRITE_BYTES_PER_SECOND: u64 = 2 << 30;
const MAX_INTERVAL_SECONDS: u64 = 60;
/// The pause after a measurement is at least this many times as long as it took.
const MIN_PAUSE_FACTOR: u32 = 20;
/// Shorter than a job's usual grace period, because it may still be filling the disk.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// Makes the helper binary end its script, and give the reason in the job's output.
const SCRATCH_EXCEEDED_SIGNAL: i32 = 63;
const STAT_BLOCK_BYTES: u64 = 512;

impl EngineInner {
    /// Enforces the limit of a running job until it exits.
    pub(in crate::lifecycle) fn watch_scratch(self: &Arc<Self>, handle: &Arc<ContainerHandle>) {
        let Some(limit) = handle.record().spec.isolation.as_ref().map(|asked| self.scratch_limit(asked)) else {
            return;
        };

        let engine = self.clone();
        let handle = handle.clone();
        let run = handle.cell().care.clone();
        self.tasks.spawn(async move {
            tokio::select! {
                biased;
                () = run.cancelled() => {}
                () = engine.closing.cancelled() => {}
                () = supervise("scratch limit", || engine.enforce_scratch_limit(&handle, limit)) => {}
            }
        });
    }

    /// Checks and empties the scratch space of a job that has exited, unless a checkpoint still needs it.
    pub(in crate::lifecycle) async fn close_scratch(&self, handle: &ContainerHandle) {
        let record = handle.record();
        let Some(isolation) = record.spec.isolation.as_ref().filter(|_| !handle.cell().is_checkpointed) else { return };

        // A job's result must not depend on when it was last measured.
        let has_finished = {
            let cell = handle.cell();
            !cell.stopping && !cell.state.interrupted && cell.state.error.is_empty()
        };
        if isolation.scratch.is_some() && has_finished && !scratch::is_kept(&record.spec) {
            let limit = self.scratch_limit(isolation);
            let used = self.used_scratch(handle).await;
            if used > limit {
                note_excess(handle, used, limit);
            }
        }

        self.discard_scratch(handle).await;
    }

    fn scratch_limit(&self, asked: &JobIsolation) -> u64 {
        let half_of_disk = || {
            let disk = rustix::fs::statvfs(&self.options.data_root).ok()?;
            Some(disk.f_blocks.saturating_mul(disk.f_frsize) / 2).filter(|bytes| *bytes > 0)
        };

        asked.scratch.or_else(half_of_disk).unwrap_or(u64::MAX).max(asked.min_scratch.unwrap_or(0))
    }

    async fn enforce_scratch_limit(&self, handle: &ContainerHandle, mut limit: u64) {
        let mut used = if scratch::is_kept(&handle.record().spec) { self.used_scratch(handle).await } else { 0 };
        if used > limit {
            // The owner of a session must be able to log in and delete files.
            limit = limit.saturating_add(used);
        }

        let mut min_pause = Duration::ZERO;
        while used <= limit {
            let seconds = ((limit - used) / FAST_WRITE_BYTES_PER_SECOND).clamp(1, MAX_INTERVAL_SECONDS);
            sleep(Duration::from_secs(seconds).max(min_pause)).await;

            let began = Instant::now();
            used = self.used_scratch(handle).await;
            min_pause = began.elapsed() * MIN_PAUSE_FACTOR;
        }

        note_excess(handle, used, limit);
        if let Err(error) = self.stop_for_scratch(handle).await {
            tracing::warn!(container = %handle.id, %error, "cannot stop a job that has exceeded its scratch space");
        }
    }

    async fn stop_for_scratch(&self, handle: &ContainerHandle) -> Result<()> {
        let record = handle.record();
        let is_script = super::first_program(&record.effective) == JobBatch::HELPER_NAMES[0];
        let signal = if is_script { SCRATCH_EXCEEDED_SIGNAL } else { stop_signal(&record.effective)? };

        self.signal(handle, signal).await?;
        sleep(STOP_TIMEOUT).await;
        self.signal(handle, libc::SIGKILL).await
    }

    /// Returns 0 if the space cannot be measured now.
    async fn used_scratch(&self, handle: &ContainerHandle) -> u64 {
        let record = handle.record();
        let Ok(snapshot) = self.options.images.snapshot(handle.id.as_str()).await else { return 0 };

        let cgroup = self.cgroup_path(&record);
        let has_own_pids = !matches!(record.spec.namespaces.pid, NamespaceMode::Host | NamespaceMode::Container(_));
        let first_pid = {
            let cell = handle.cell();
            cell.state.pid.filter(|_| !cell.care.is_cancelled() && has_own_pids)
        };
        let measure = move || {
            let dirs = scratch::dirs(&record.spec);
            let listed = dirs.iter().map(|dir| snapshot.disk_usage(dir)).sum::<io::Result<u64>>()?;

            let mounts: Vec<&str> = record.mounts.iter().map(|planned| planned.mount.target.as_str()).collect();
            Ok::<_, io::Error>(listed + deleted_bytes(processes(&cgroup, first_pid), dirs, &mounts))
        };

        blocking(measure).await.unwrap_or_else(|error| {
            tracing::warn!(container = %handle.id, %error, "cannot measure a job's scratch space");
            0
        })
    }
}

/// Records the error with which the job fails, whatever its exit code.
fn note_excess(handle: &ContainerHandle, used: u64, limit: u64) {
    tracing::info!(container = %handle.id, used, limit, "a job has exceeded its scratch space");

    let remedy = if handle.record().spec.labels.contains_key(hoist_proto::label::SESSION) {
        "keep large files elsewhere, or create a session with a larger --scratch"
    } else {
        "request more with --scratch"
    };
    let message = format!(
        "exceeded its scratch space: {} of temporary files, and the limit is {}; {remedy}",
        format_bytes_binary(used),
        format_bytes_binary(limit)
    );
    handle.change(|cell| cell.state.error = message);
}

fn processes(cgroup: &str, first_pid: Option<i32>) -> Vec<i32> {
    match CgroupPath::new(cgroup).and_then(|path| Cgroup::open(&path)) {
        // Without root, a container may have no cgroup.
        Ok(cgroup) if cgroup.is_absent() => first_pid.map(hoist_runtime::pids_in_same_namespace).unwrap_or_default(),
        opened => opened.and_then(|cgroup| cgroup.procs()).unwrap_or_default(),
    }
}

/// Returns the size of the files in `dirs`, outside of `mounts`, that are open but have no name, as those of `tmpfile`.
fn deleted_bytes(pids: Vec<i32>, dirs: &[&str], mounts: &[&str]) -> u64 {
    let descriptors = pids.into_iter().flat_map(|pid| std::fs::read_dir(format!("/proc/{pid}/fd"))).flatten().flatten();

    let mut sizes = HashMap::new();
    for descriptor in descriptors.map(|entry| entry.path()) {
        let Ok(name) = descriptor.read_link() else { continue };
        let is_in = |dirs: &[&str]| dirs.iter().any(|dir| name.starts_with(dir));

        // The name comes first, because a file elsewhere may be on a server that does not answer.
        if is_in(dirs)
            && !is_in(mounts)
            && name.to_string_lossy().ends_with(" (deleted)")
            && let Ok(meta) = descriptor.metadata()
            && meta.nlink() == 0
        {
            sizes.insert((meta.dev(), meta.ino()), meta.blocks() * STAT_BLOCK_BYTES);
        }
    }
    sizes.into_values().sum()
}
