//! Stops, kills, restarts and pauses containers.

use std::sync::Arc;
use std::time::Duration;

use hoist_runtime::cgroup::{Cgroup, CgroupError, CgroupPath};
use hoist_runtime::supervisor::SupervisorRequest;
use hoist_toolbox::blocking;

use crate::container::ContainerHandle;
use crate::inner::EngineInner;
use crate::io::request_supervisor;
use crate::model::{ContainerStatus, HookRunner, StopOptions, StopTimeout};
use crate::record::{ContainerRecord, signal_number, stop_signal};
use crate::{EngineError, Result};

const DEFAULT_STOP_TIMEOUT: Duration = Duration::from_secs(10);
const SIGKILL_NUMBER: i32 = 9;
/// How long to wait for the exit after SIGKILL, as Docker does.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

impl EngineInner {
    pub(crate) async fn stop(self: &Arc<Self>, name: &str, options: &StopOptions) -> Result<()> {
        let handle = self.registry.find(name)?;
        let _withdrawal = self.drain(&handle, options).await;
        let _op = self.lock_to_stop(&handle, options.timeout).await?;
        if handle.status() == ContainerStatus::Restarting {
            handle.cell().state.stopped_by_hand = true;
            self.cancel_restart(&handle);
            self.publish(&handle, "stop", &[]);
            handle.sync_state().await;
            return Ok(());
        }
        if !handle.status().is_up() {
            return Err(EngineError::NotModified(name.to_owned()));
        }
        handle.cell().state.stopped_by_hand = true;
        self.stop_locked(&handle, options).await?;
        self.publish(&handle, "stop", &[]);
        handle.sync_state().await;
        Ok(())
    }

    /// Lets a container that has a route finish its requests. It gets no new ones until the result is dropped.
    async fn drain(&self, handle: &ContainerHandle, options: &StopOptions) -> Option<Box<dyn Send>> {
        let timeout = match options.timeout {
            Some(StopTimeout::After(timeout)) => Some(timeout),
            Some(StopTimeout::Never) | None => None,
        };
        let cluster = self.cluster_data().filter(|_| handle.status() == ContainerStatus::Running)?;
        cluster.drain(handle.id.as_str(), timeout).await
    }

    /// Takes `op`. An earlier stop holds it for its whole grace period, which a shorter `timeout` ends.
    pub(super) async fn lock_to_stop<'h>(
        &self,
        handle: &'h ContainerHandle,
        timeout: Option<StopTimeout>,
    ) -> Result<tokio::sync::MutexGuard<'h, ()>> {
        let mut lock = std::pin::pin!(handle.op.lock());
        let Some(StopTimeout::After(grace)) = timeout else { return Ok(lock.await) };
        if let Ok(guard) = tokio::time::timeout(grace, &mut lock).await {
            return Ok(guard);
        }
        let is_stopping = handle.cell().stopping;
        if is_stopping && handle.status() == ContainerStatus::Running {
            self.signal(handle, SIGKILL_NUMBER).await?;
        }
        Ok(lock.await)
    }

    /// Stops a running container and waits for its exit; the caller holds `op`.
    pub(crate) async fn stop_locked(
        self: &Arc<Self>,
        handle: &Arc<ContainerHandle>,
        options: &StopOptions,
    ) -> Result<()> {
        let record = handle.record();
        let signal = match options.signal.as_deref().filter(|signal| !signal.is_empty()) {
            Some(signal) => signal_number(signal)?,
            None => stop_signal(&record.effective)?,
        };
        let mut grace = match options.timeout {
            Some(StopTimeout::Never) => None,
            Some(StopTimeout::After(grace)) => Some(grace),
            None => Some(record.effective.stop_timeout.unwrap_or(DEFAULT_STOP_TIMEOUT)),
        };
        let Some(run) = self.mark_stopping(handle) else { return Ok(()) };
        if handle.status() == ContainerStatus::Paused {
            // A frozen process cannot handle signals.
            self.thaw(handle).await?;
        }
        if options.hooks == HookRunner::Engine
            && let Err(error) = self.run_hooks(handle, &record.spec.pre_stop, "pre_stop").await
        {
            tracing::warn!(container = %handle.id, error = %error.message(), "a pre_stop hook failed");
        }
        if let Err(error) = self.signal(handle, signal).await {
            tracing::warn!(container = %handle.id, error = %error.message(), "killing the container instead");
            grace = Some(Duration::ZERO);
        }
        let ended = handle.wait_until(|cell| (cell.exits > run).then_some(()));
        match grace {
            None => ended.await,
            Some(grace) => {
                if tokio::time::timeout(grace, ended).await.is_err() {
                    self.signal(handle, SIGKILL_NUMBER).await?;
                    handle.wait_until(|cell| (cell.exits > run).then_some(())).await;
                }
            }
        }
        Ok(())
    }

    /// Ends the current run of a container whose probe has failed. It is then restarted, with the usual delays.
    pub(crate) async fn end_for_restart(&self, handle: &ContainerHandle) -> Result<()> {
        let record = handle.record();
        let run = handle.change_in_memory(|cell| {
            cell.failed_probe = cell.state.status.is_up();
            cell.exits
        });
        self.signal(handle, stop_signal(&record.effective)?).await?;
        let ended = handle.wait_until(|cell| (cell.exits > run).then_some(()));
        match tokio::time::timeout(record.effective.stop_timeout.unwrap_or(DEFAULT_STOP_TIMEOUT), ended).await {
            Ok(()) => Ok(()),
            Err(_) => self.signal(handle, SIGKILL_NUMBER).await,
        }
    }

    /// Marks a running container as stopping and returns how many runs have ended before. Returns `None` if it has just
    /// exited by itself, and cancels a restart that was to follow.
    pub(super) fn mark_stopping(&self, handle: &ContainerHandle) -> Option<u64> {
        let run = handle.change(|cell| {
            let is_up = cell.state.status.is_up();
            cell.stopping |= is_up;
            is_up.then_some(cell.exits)
        });

        if run.is_none() {
            self.cancel_restart(handle);
        }
        run
    }

    /// Leaves a container exited that is between two runs, for which it has kept its devices.
    fn cancel_restart(&self, handle: &ContainerHandle) {
        let was_due = handle.change(|cell| {
            let is_due = cell.state.status == ContainerStatus::Restarting;
            if is_due {
                cell.care.cancel();
                cell.state.status = ContainerStatus::Exited;
            }
            is_due
        });

        if was_due {
            self.release_devices(handle);
        }
    }

    /// Sends a signal to the container's first process. It is not an error if that has just exited.
    pub(crate) async fn signal(&self, handle: &ContainerHandle, signal: i32) -> Result<()> {
        let run = handle.cell().exits;
        let sent = request_supervisor(&handle.run_dir, &SupervisorRequest::Signal { signal }, &[]).await;
        self.publish(handle, "kill", &[("signal", signal.to_string())]);
        let Err(error) = sent else { return Ok(()) };
        if was_exiting(handle, run).await {
            return Ok(());
        }
        let name = &handle.record().name;
        Err(EngineError::Internal(format!("cannot send signal {signal} to container {name}: {error}")))
    }

    pub(crate) async fn kill(self: &Arc<Self>, name: &str, signal: Option<&str>) -> Result<()> {
        let handle = self.registry.find(name)?;
        let number = signal.filter(|signal| !signal.is_empty()).map_or(Ok(SIGKILL_NUMBER), signal_number)?;
        let ends = number == SIGKILL_NUMBER || Some(number) == stop_signal(&handle.record().effective).ok();
        let (paused, run) = {
            // Check under a single lock: if the container exited by itself in between, there would be no further exit
            // to wait for.
            let mut cell = handle.cell();
            if !cell.state.status.is_up() {
                return Err(EngineError::Conflict(format!("cannot kill container: {name}: container is not running")));
            }
            if ends {
                cell.stopping = true;
                cell.state.stopped_by_hand = true;
            }
            (cell.state.status == ContainerStatus::Paused, cell.exits)
        };
        if !ends {
            self.update_files(&handle.record()).await;
        }
        self.signal(&handle, number).await?;
        if number != SIGKILL_NUMBER {
            return Ok(());
        }
        if paused {
            self.thaw(&handle).await?;
        }
        // No process survives this signal, so wait for the exit: the next request then finds the container stopped.
        let ended = handle.wait_until(|cell| (cell.exits > run).then_some(()));
        tokio::time::timeout(KILL_TIMEOUT, ended).await.map_err(|_| {
            EngineError::Internal(format!(
                "cannot kill container {name}: it was sent SIGKILL and has not exited after {} seconds; a process that \
                 is blocked on a device or a network file system only exits once that responds",
                KILL_TIMEOUT.as_secs()
            ))
        })?;
        handle.sync_state().await;
        Ok(())
    }

    pub(crate) async fn restart(self: &Arc<Self>, name: &str, options: &StopOptions) -> Result<()> {
        let handle = self.registry.find(name)?;
        let _withdrawal = self.drain(&handle, options).await;
        let _op = self.lock_to_stop(&handle, options.timeout).await?;
        let _restart = handle.restart.lock().await;
        match handle.status() {
            status if status.is_up() => {
                // What could not start again keeps running.
                self.check_data(&handle.record()).await?;
                self.check_devices_for_restart(&handle).await?;

                handle.cell().stops_to_restart = true;
                let stopped = self.stop_locked(&handle, options).await;
                handle.cell().stops_to_restart = false;
                stopped?;
                self.publish(&handle, "stop", &[]);
            }
            ContainerStatus::Restarting => handle.cell().care.cancel(),
            _ => {}
        }
        handle.cell().state.restart_count = 0;
        self.start_locked(&handle, options.hooks).await?;
        self.publish(&handle, "restart", &[]);
        Ok(())
    }

    pub(crate) async fn pause(&self, name: &str) -> Result<()> {
        let handle = self.registry.find(name)?;
        let _op = handle.op.lock().await;
        match handle.status() {
            ContainerStatus::Running => {}
            ContainerStatus::Paused => {
                return Err(EngineError::Conflict(format!("container {name} is already paused")));
            }
            _ => return Err(EngineError::Conflict(format!("container {name} is not running"))),
        }
        self.freeze(&handle).await?;
        self.publish(&handle, "pause", &[]);
        Ok(())
    }

    pub(crate) async fn unpause(&self, name: &str) -> Result<()> {
        let handle = self.registry.find(name)?;
        let _op = handle.op.lock().await;
        if handle.status() != ContainerStatus::Paused {
            return Err(EngineError::Conflict(format!("container {name} is not paused")));
        }
        self.thaw(&handle).await?;
        self.publish(&handle, "unpause", &[]);
        Ok(())
    }

    pub(crate) async fn freeze(&self, handle: &ContainerHandle) -> Result<()> {
        self.set_frozen(handle, true).await
    }

    /// It is not an error if the container has just exited: on cgroup v2, SIGKILL also ends frozen processes.
    pub(crate) async fn thaw(&self, handle: &ContainerHandle) -> Result<()> {
        let run = handle.cell().exits;
        let Err(error) = self.set_frozen(handle, false).await else { return Ok(()) };
        if was_exiting(handle, run).await { Ok(()) } else { Err(error) }
    }

    async fn set_frozen(&self, handle: &ContainerHandle, frozen: bool) -> Result<()> {
        let record: &ContainerRecord = &handle.record();
        if self.other_runtime(record)?.is_some() {
            let asked = request_supervisor(&handle.run_dir, &SupervisorRequest::Freeze { frozen }, &[]).await;
            asked.map_err(|error| EngineError::Conflict(format!("container {}: {error}", record.name)))?;
            note_frozen(handle, frozen);
            return Ok(());
        }
        let path = self.cgroup_path(record);
        let done = blocking(move || {
            let cgroup = Cgroup::open(&CgroupPath::new(path)?)?;
            if frozen { cgroup.freeze() } else { cgroup.thaw() }
        });
        match done.await {
            // The cgroup is removed with its last process, shortly before the engine learns of the exit.
            Err(CgroupError::Io { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => {
                return Err(EngineError::Conflict(format!("container {} is not running", record.name)));
            }
            done => done?,
        }
        note_frozen(handle, frozen);
        Ok(())
    }
}

/// Returns whether a request to a container failed because it was exiting. The error does not show that, so this waits for
/// the report of the exit. `run` is the number of runs that had ended before the request.
async fn was_exiting(handle: &ContainerHandle, run: u64) -> bool {
    let ended = handle.wait_until(|cell| (cell.exits > run || !cell.state.status.is_up()).then_some(()));
    tokio::time::timeout(KILL_TIMEOUT, ended).await.is_ok()
}

fn note_frozen(handle: &ContainerHandle, frozen: bool) {
    handle.change(|cell| {
        if cell.state.status.is_up() {
            cell.state.status = if frozen { ContainerStatus::Paused } else { ContainerStatus::Running };
        }
    });
}
