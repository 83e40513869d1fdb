//! Handles the end of a run: releases its resources and applies the restart policy.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use hoist_proto::spec::RestartPolicy;
use hoist_runtime::supervisor::{ProcessExit, SupervisorReply, read_exit};

use super::durability::LayerDurability;
use crate::container::{ContainerCell, ContainerHandle, sync_log};
use crate::inner::{EngineInner, actor};
use crate::io::SupervisorChannel;
use crate::model::{ContainerRemoveOptions, ContainerRunState, ContainerStatus, HookRunner};
use crate::record::ContainerRecord;
use crate::{EngineError, Result};

/// The delay before the first restart; it doubles with each further restart.
const INITIAL_RESTART_DELAY: Duration = Duration::from_millis(100);
const MAX_RESTART_DELAY: Duration = Duration::from_secs(60);
/// A run of at least this length resets the restart delay.
const BACKOFF_RESET_UPTIME: Duration = Duration::from_secs(10);
/// How long a new engine leaves the containers of tasks to the agent.
pub(super) const AGENT_TIMEOUT: Duration = Duration::from_secs(15);

impl EngineInner {
    /// Monitors a running container until it exits.
    pub(crate) fn spawn_exit_monitor(self: &Arc<Self>, handle: &Arc<ContainerHandle>, channel: SupervisorChannel) {
        self.check_health(handle);
        self.run_probes(handle);
        self.follow_files(handle);
        self.watch_scratch(handle);
        let (engine, handle) = (self.clone(), handle.clone());
        self.tasks.spawn(async move {
            let exit = engine.watch(&handle, &channel).await;
            if let Some(exit) = exit
                && let Err(error) = engine.handle_exit(&handle, exit).await
            {
                tracing::error!(container = %handle.id, %error, "failed to handle a container's exit");
            }
        });
    }

    /// Waits for the exit; `None` when the engine closes.
    async fn watch(&self, handle: &ContainerHandle, channel: &SupervisorChannel) -> Option<ProcessExit> {
        let earlier_oom_events = handle.cell().oom_events;
        loop {
            let heard = tokio::select! {
                heard = channel.receive_reply() => heard,
                () = self.closing.cancelled() => return None,
            };
            match heard {
                Ok(Some(received)) => match received.message {
                    SupervisorReply::Exited(exit) => {
                        // The exit can overtake the report of its cause.
                        let mut cell = handle.cell();
                        cell.oom_events = cell.oom_events.max(earlier_oom_events + u64::from(exit.oom_killed));
                        return Some(exit);
                    }
                    SupervisorReply::Oom => {
                        handle.cell().oom_events += 1;
                        self.record_out_of_memory(handle);
                        self.publish(handle, "oom", &[]);
                    }
                    _ => {}
                },
                Ok(None) | Err(_) => return Some(self.exit_of(handle).await),
            }
        }
    }

    /// Returns the exit of a container whose supervisor is gone.
    pub(crate) async fn exit_of(&self, handle: &ContainerHandle) -> ProcessExit {
        if let Ok(Some(exit)) = read_exit(&handle.run_dir) {
            return exit;
        }
        // The supervisor was killed, or the machine went down. Processes that still run have lost their streams.
        let path = self.cgroup_path(&handle.record());
        let killed = tokio::task::spawn_blocking(move || {
            let cgroup = hoist_runtime::cgroup::Cgroup::open(&hoist_runtime::cgroup::CgroupPath::new(path)?)?;
            cgroup.kill_all(libc::SIGKILL)
        });
        let _ = killed.await;
        let now = self.options.clock.now();
        let started_at = handle.cell().state.started_at.unwrap_or(now);
        ProcessExit { code: 255, signal: None, oom_killed: false, started_at, finished_at: now }
    }

    /// Writes a job's files and its log to the disk, before anyone hears that it has finished.
    async fn sync_results(&self, handle: &ContainerHandle, record: &ContainerRecord) {
        if LayerDurability::of(&record.spec) == LayerDurability::AtExit
            && let Err(error) = self.options.images.sync_snapshot(handle.id.as_str()).await
        {
            tracing::warn!(container = %handle.id, %error, "cannot write the container's files to the disk");
        }

        let log = handle.paths().log;
        if record.is_batch_job()
            && let Err(error) = hoist_toolbox::blocking(move || sync_log(&log)).await
        {
            tracing::warn!(container = %handle.id, %error, "cannot write the container's log to the disk");
        }
    }

    /// Handles a container's exit.
    pub(crate) async fn handle_exit(self: &Arc<Self>, handle: &Arc<ContainerHandle>, exit: ProcessExit) -> Result<()> {
        let record = handle.record();
        handle.cell().care.cancel();
        // Before the clean-up, during which a stop may be requested.
        if !self.going_down.load(Ordering::SeqCst) {
            self.record_exit(handle, &exit);
        }

        let report = self.run_report(&record, &exit).await;
        let vanishes = record.spec.auto_remove
            && record.spec.restart == RestartPolicy::No
            && !self.closing.is_cancelled()
            && !self.going_down.load(Ordering::SeqCst)
            && self.other_runtime(&record).is_ok_and(|other| other.is_none());
        let parting = match vanishes {
            // The remaining cleanup can wait until callers that wait for the removal have been notified.
            true => self.release_shared_resources(handle, &record).await,
            false => self.clean_up(handle, &record).await,
        };
        self.close_scratch(handle).await;
        self.sync_results(handle, &record).await;
        if self.going_down.load(Ordering::SeqCst) {
            handle.cell().exits += 1;
            handle.notify_waiters();
            return Ok(());
        }
        let ran = exit.finished_at.duration_since(exit.started_at).as_secs().max(0);
        let mut died = actor(handle, &[("exitCode", exit.code.to_string()), ("execDuration", ran.to_string())]);
        let end = |cell: &mut ContainerCell| {
            let policy =
                if std::mem::take(&mut cell.failed_probe) { RestartPolicy::Always } else { record.spec.restart };
            let next = next_restart_delay(cell, policy, &exit);
            let state = &mut cell.state;
            state.pid = None;
            state.exit_code = Some(exit.code);
            state.oom_killed = exit.oom_killed;
            state.report = report;
            state.finished_at = Some(exit.finished_at);
            state.status = if next.is_some() { ContainerStatus::Restarting } else { ContainerStatus::Exited };
            state.restart_count += u32::from(next.is_some());
            cell.execs.clear();
            cell.exited = Some(Instant::now());
            cell.exits += 1;
            if next.is_some() {
                cell.care = tokio_util::sync::CancellationToken::new();
            }
            if (next.is_some() || cell.stops_to_restart) && !self.closing.is_cancelled() {
                died.attributes.insert("restarting".to_owned(), "true".to_owned());
            }
            // Publish the event before callers that wait for the exit can cause further events.
            self.events.publish("container", "die", died);
            for (kind, action, actor) in parting {
                self.events.publish(kind, action, actor);
            }
            next
        };
        if vanishes {
            handle.change_in_memory(end);
            return self.auto_remove_exited(handle, &record).await;
        }
        let next = handle.change(end);
        // The container keeps its devices between two runs.
        if next.is_none() {
            self.release_devices(handle);
        }
        match next {
            Some(pause) => self.restart_later(handle, pause.max(wait_for_agent(handle))),
            None if record.spec.auto_remove && !self.closing.is_cancelled() => {
                // Boxed because a removal may, several calls down, wait for another exit.
                let options = ContainerRemoveOptions { force: false, volumes: true };
                Box::pin(self.remove_handle(handle, options)).await?;
            }
            None => {}
        }
        Ok(())
    }

    /// Restarts the container after a pause, unless it is stopped, started or removed first.
    pub(crate) fn restart_later(self: &Arc<Self>, handle: &Arc<ContainerHandle>, pause: Duration) {
        let (engine, handle) = (self.clone(), handle.clone());
        let care = handle.cell().care.clone();
        self.tasks.spawn(async move {
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = care.cancelled() => return,
                () = engine.closing.cancelled() => return,
            }
            let _op = handle.op.lock().await;
            if care.is_cancelled() || handle.status() != ContainerStatus::Restarting {
                return;
            }
            match Box::pin(engine.start_locked(&handle, HookRunner::Engine)).await {
                Ok(()) => {}
                // The container is running, and must not be started a second time.
                Err(EngineError::Hook(error)) => tracing::warn!(container = %handle.id, error, "a hook failed"),
                Err(error) => {
                    tracing::warn!(container = %handle.id, error = %error.message(), "cannot restart a container");
                    engine.record_failure(&handle, "could not be restarted", error.message());
                    engine.retry(&handle);
                }
            }
        });
    }

    pub(crate) fn skip_restart_delay(self: &Arc<Self>, handle: &Arc<ContainerHandle>) {
        let mut cell = handle.cell();
        if cell.state.status != ContainerStatus::Restarting {
            return;
        }
        std::mem::take(&mut cell.care).cancel();
        drop(cell);

        self.restart_later(handle, Duration::ZERO);
    }

    /// Schedules another attempt after a failed restart, if the policy allows it.
    fn retry(self: &Arc<Self>, handle: &Arc<ContainerHandle>) {
        let policy = handle.record().spec.restart;
        let now = self.options.clock.now();
        let next = handle.change(|cell| {
            let exit = ProcessExit { code: 125, signal: None, oom_killed: false, started_at: now, finished_at: now };
            let next = next_restart_delay(cell, policy, &exit);
            if next.is_some() {
                cell.state.status = ContainerStatus::Restarting;
                cell.state.restart_count += 1;
                cell.care = tokio_util::sync::CancellationToken::new();
            }
            next
        });
        if let Some(pause) = next {
            self.restart_later(handle, pause);
        }
    }
}

/// Returns how long the restart policy leaves a container to the agent.
///
/// After a reboot, the agent first asks the managers whether a task still belongs on this machine, restores its secrets,
/// and then starts it. The policy takes over if the agent does not.
fn wait_for_agent(handle: &ContainerHandle) -> Duration {
    let is_task = handle.record().belongs_to_task();
    if is_task && handle.cell().state.interrupted { AGENT_TIMEOUT } else { Duration::ZERO }
}

/// Returns the delay before the next restart, or `None` if the policy does not restart the container.
fn next_restart_delay(cell: &mut ContainerCell, policy: RestartPolicy, exit: &ProcessExit) -> Option<Duration> {
    if cell.stopping || cell.removed || !wants_restart(policy, &cell.state, exit.code) {
        return None;
    }
    let ran = exit.finished_at.duration_since(exit.started_at);
    if ran.as_secs() >= BACKOFF_RESET_UPTIME.as_secs().cast_signed() {
        cell.quick_restarts = 0;
    }
    let pause = INITIAL_RESTART_DELAY.saturating_mul(1 << cell.quick_restarts.min(16)).min(MAX_RESTART_DELAY);
    cell.quick_restarts += 1;
    Some(pause)
}

/// Returns whether the policy restarts a container that exited with `code`.
pub(super) fn wants_restart(policy: RestartPolicy, state: &ContainerRunState, code: i32) -> bool {
    match policy {
        RestartPolicy::No => false,
        RestartPolicy::Always => true,
        RestartPolicy::UnlessStopped => !state.stopped_by_hand,
        RestartPolicy::OnFailure { max_retries } => {
            code != 0 && max_retries.is_none_or(|most| most == 0 || state.restart_count < most)
        }
    }
}
