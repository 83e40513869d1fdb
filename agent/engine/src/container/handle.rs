//! A container in memory.

use std::io;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use hoist_proto::id::{ContainerId, ExecId};
use hoist_runtime::launch::TerminalSize;
use hoist_runtime::supervisor::AttachedStreamSet;
use hoist_toolbox::blocking;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::persist::{sync_written_file, write_json};
use super::state_file::{StateFile, lasting_part};
use crate::events::EventActor;
use crate::model::{ContainerPaths, ContainerRunState, ContainerStatus};
use crate::record::{ContainerRecord, links};
use crate::{EngineError, Result};

pub(super) const RECORD_FILE: &str = "container.json";
/// How long a finished job's out-of-memory kills and use of devices are still reported.
const REPORTED_AFTER_EXIT: Duration = Duration::from_mins(5);

/// A container. Operations that change it lock `op` first, so that they run one after the other. They change `cell`,
/// whose lock is never held across an await.
pub(crate) struct ContainerHandle {
    pub id: ContainerId,
    /// The directory below the data root.
    pub dir: PathBuf,
    /// The directory below the run root; created by each start.
    pub run_dir: PathBuf,
    pub op: tokio::sync::Mutex<()>,
    /// Held during a restart, and locked after `op`.
    pub restart: tokio::sync::Mutex<()>,
    cell: Mutex<ContainerCell>,
    /// Held from a change until it is written, so that the disk always has the latest state.
    disk: Mutex<()>,
    state_file: Arc<StateFile>,
    /// The task that syncs the record of a new container to the disk.
    settling: tokio::sync::Mutex<Option<tokio::task::JoinHandle<io::Result<()>>>>,
    changed: watch::Sender<u64>,
}

pub(crate) struct ContainerCell {
    pub record: Arc<ContainerRecord>,
    pub state: ContainerRunState,
    /// The number of times that the container has exited.
    pub exits: u64,
    /// When this daemon last saw the container exit.
    pub exited: Option<Instant>,
    /// The out-of-memory kills in all runs that this daemon has seen.
    pub oom_events: u64,
    /// Whether the container's removal has begun.
    pub removed: bool,
    /// Whether the removal is complete: nothing of the container is left, and it can no longer be found.
    pub gone: bool,
    /// Whether a call is stopping the container, so that its exit is not a failure.
    pub stopping: bool,
    /// Whether the call that is stopping the container will start it again.
    pub stops_to_restart: bool,
    /// Whether a failed probe is ending the current run, after which the container restarts whatever its policy is.
    pub failed_probe: bool,
    /// Whether the timeline already shows that this run has been out of memory.
    pub has_recorded_oom: bool,
    /// Whether a checkpoint is ending the current run, and needs its temporary files.
    pub is_checkpointed: bool,
    /// Clients that wait for the container to start.
    pub attached: Vec<(OwnedFd, AttachedStreamSet)>,
    /// The size of the terminal, kept for the next start.
    pub size: Option<TerminalSize>,
    /// Cancels the tasks of the current run: health checks, a pending restart.
    pub care: CancellationToken,
    /// The number of restarts since the container last ran for a while; determines the next restart delay.
    pub quick_restarts: u32,
    pub execs: Vec<ExecId>,
    /// The networks that the running container is connected to, as events name them.
    pub connected: Vec<EventActor>,
}

pub(super) fn is_recent_exit(exited: Option<Instant>) -> bool {
    exited.is_some_and(|exited| exited.elapsed() < REPORTED_AFTER_EXIT)
}

impl ContainerCell {
    /// Returns whether this is the exited container of a job that is not a session.
    pub(crate) fn is_finished_job(&self) -> bool {
        self.state.status == ContainerStatus::Exited && self.record.is_batch_job()
    }

    /// Returns whether metrics and reports include the container.
    pub(crate) fn is_reported(&self) -> bool {
        !self.is_finished_job() || is_recent_exit(self.exited)
    }

    /// Returns whether the engine needs nothing of the container until a call names it.
    fn is_dormant(&self) -> bool {
        let has_oom_to_report = self.oom_events > 0 && self.is_reported();
        let has_links = links(&self.record.spec).next().is_some();
        let is_removed = self.removed || self.record.spec.auto_remove;
        self.is_finished_job() && self.attached.is_empty() && !has_oom_to_report && !has_links && !is_removed
    }
}

impl ContainerHandle {
    /// Creates a handle with the state from the disk, or with a newer one from the run root.
    pub(crate) fn new(
        dir: PathBuf,
        run_dir: PathBuf,
        states_dir: &std::path::Path,
        record: ContainerRecord,
        state: ContainerRunState,
    ) -> Self {
        let (state_file, later) = StateFile::open(&dir, states_dir.join(record.id.as_str()), state);
        Self {
            id: record.id.clone(),
            dir,
            run_dir,
            op: tokio::sync::Mutex::new(()),
            restart: tokio::sync::Mutex::new(()),
            cell: Mutex::new(ContainerCell {
                record: Arc::new(record),
                state: later,
                exits: 0,
                exited: None,
                oom_events: 0,
                removed: false,
                gone: false,
                stopping: false,
                stops_to_restart: false,
                failed_probe: false,
                has_recorded_oom: false,
                is_checkpointed: false,
                attached: Vec::new(),
                size: None,
                care: CancellationToken::new(),
                quick_restarts: 0,
                execs: Vec::new(),
                connected: Vec::new(),
            }),
            disk: Mutex::new(()),
            state_file,
            settling: tokio::sync::Mutex::new(None),
            changed: watch::Sender::new(0),
        }
    }

    /// Locks `op`, unless the container was removed while the call waited.
    pub(crate) async fn lock_operation(&self) -> Result<tokio::sync::MutexGuard<'_, ()>> {
        let op = self.op.lock().await;
        if self.cell().removed { Err(EngineError::NoSuchContainer(self.id.to_string())) } else { Ok(op) }
    }

    pub(crate) fn cell(&self) -> MutexGuard<'_, ContainerCell> {
        self.cell.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn record(&self) -> Arc<ContainerRecord> {
        self.cell().record.clone()
    }

    pub(crate) fn status(&self) -> ContainerStatus {
        self.cell().state.status
    }

    /// Changes the state, saves it and notifies waiting calls.
    ///
    /// The state records what has already happened, so it changes even if the disk accepts no writes.
    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut ContainerCell) -> T) -> T {
        let _in_order = self.disk();
        let mut cell = self.cell();
        // Nothing is written once the removal has begun.
        let is_removed = cell.removed;
        let before = lasting_part(&cell.state);

        let result = change(&mut cell);
        let state = cell.state.clone();
        let is_temporary = cell.record.spec.auto_remove;
        drop(cell);

        if !is_removed {
            let must_last = lasting_part(&state) != before;
            self.state_file.write(state, must_last, is_temporary);
        }
        self.notify_waiters();
        result
    }

    /// Changes the state in memory only, and notifies waiting calls. Used for a container that is about to be removed,
    /// whose state need not be written to disk.
    pub(crate) fn change_in_memory<T>(&self, change: impl FnOnce(&mut ContainerCell) -> T) -> T {
        // Wait for a write in progress, which belongs to an earlier state.
        let _disk = self.disk();
        let result = change(&mut self.cell());
        self.notify_waiters();
        result
    }

    /// Waits until the state would survive a power failure.
    pub(crate) async fn sync_state(&self) {
        let file = self.state_file.clone();
        blocking(move || file.sync()).await;
    }

    /// Writes the state to the disk if an earlier attempt failed. Blocks.
    pub(crate) fn retry_state_write(&self) {
        self.state_file.sync();
    }

    /// Writes what a finished job's container has only in memory and in the run root, so that it can be shelved. Blocks.
    pub(crate) fn flush_if_dormant(&self) {
        let _no_change = self.disk();
        let cell = self.cell();
        if !cell.is_dormant() {
            return;
        }

        let state = cell.state.clone();
        drop(cell);
        self.state_file.flush(state);
    }

    /// Returns whether the container can be dropped from memory, if nothing holds this handle.
    pub(super) fn can_be_shelved(&self) -> bool {
        self.state_file.is_flushed() && self.cell().is_dormant()
    }

    fn disk(&self) -> MutexGuard<'_, ()> {
        self.disk.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notifies calls that wait for a change.
    pub(crate) fn notify_waiters(&self) {
        self.changed.send_modify(|count| *count += 1);
    }

    /// Waits until `test` returns a value for the container.
    pub(crate) async fn wait_until<T>(&self, mut test: impl FnMut(&ContainerCell) -> Option<T>) -> T {
        let mut changes = self.changed.subscribe();
        loop {
            changes.borrow_and_update();
            if let Some(found) = test(&self.cell()) {
                return found;
            }
            // The sender lives as long as `self`.
            let _ = changes.changed().await;
        }
    }

    /// Replaces the record, first on the disk and then in memory.
    pub(crate) fn rewrite(&self, record: ContainerRecord) -> Result<()> {
        write_json(&self.record_path(), &record, true)?;
        self.cell().record = Arc::new(record);
        self.notify_waiters();
        Ok(())
    }

    /// Starts syncing the record of a new container, which is already written, to the disk.
    pub(crate) async fn begin_record_sync(&self) {
        let path = self.record_path();
        *self.settling.lock().await = Some(tokio::task::spawn_blocking(move || sync_written_file(&path)));
    }

    /// Waits for the sync that [`begin_record_sync`](Self::begin_record_sync) started.
    pub(crate) async fn wait_record_synced(&self) -> Result<()> {
        let mut settling = self.settling.lock().await;
        match settling.as_mut() {
            Some(task) => {
                let result = task.await;
                *settling = None;
                Ok(result.map_err(|error| EngineError::Internal(error.to_string()))??)
            }
            None => Ok(()),
        }
    }

    /// Removes the record for good, after which the rest of the directory counts as a leftover.
    pub(crate) async fn remove_record(&self) {
        let file = self.state_file.clone();
        let record = self.record_path();
        let dir = self.dir.clone();
        let removed = blocking(move || {
            file.discard();
            fs_err::remove_file(record).and_then(|()| fs_err::File::open(dir)?.sync_all())
        });
        if let Some(error) = removed.await.err().filter(|error| error.kind() != io::ErrorKind::NotFound) {
            tracing::warn!(container = %self.id, %error, "cannot remove a container's record");
        }
    }

    pub(crate) fn record_path(&self) -> PathBuf {
        self.dir.join(RECORD_FILE)
    }

    pub(crate) fn paths(&self) -> ContainerPaths {
        let log = match self.record().spec.logging.driver.as_deref() {
            Some("none") => PathBuf::new(),
            Some("syslog" | "journald" | "gelf" | "fluentd")
                if !crate::logging::caches(&self.record().spec.logging) =>
            {
                PathBuf::new()
            }
            _ => self.dir.join(format!("{}-json.log", self.id)),
        };
        ContainerPaths {
            log,
            hostname: self.dir.join("hostname"),
            hosts: self.dir.join("hosts"),
            resolv_conf: self.dir.join("resolv.conf"),
        }
    }
}
