//! Creates, starts and stops the containers of tasks.

use std::sync::{Arc, PoisonError, Weak};

use hoist_engine::{
    Container, ContainerListOptions, ContainerRemoveOptions, EngineError, ErrorKind, StopOptions, StopTimeout,
};
use hoist_proto::{
    label::{SPEC_HASH, TASK_SERVICE},
    spec::{Claim, HealthState, OtherWriter, Task, TaskCheckpoint, TaskState, TaskStatus},
};
use hoist_toolbox::chain;
use tokio::sync::Notify;

use super::{EngineMachine, status};
use crate::task::{ContainerStartError, Containers, ObservedContainer, PrepareError, PrepareRequest, TaskContainer};

#[hoist_toolbox::boxed]
impl Containers for EngineMachine {
    async fn find(&self, task: &Task, id: Option<&str>) -> Option<TaskContainer> {
        let engine = &self.inner.engine;
        let take = |id: String| (!self.inner.records.is_adopted_from(task, &id)).then(|| self.watch(id, task));
        if let Some(id) = id.or(task.adopted.as_deref())
            && let Ok(found) = engine.inspect(id).await
        {
            return take(found.id.to_string());
        }

        let found = self.inspect_namesake(task).await.ok()?;
        // One that was created from another tool's definition must be adopted first.
        let labels = &found.effective.labels;
        let ours = labels.get(TASK_SERVICE).is_some_and(|service| *service == task.service.as_str())
            && labels.contains_key(SPEC_HASH);
        ours.then(|| found.id.to_string()).and_then(take)
    }

    async fn prepare(&self, order: PrepareRequest) -> Result<TaskContainer, PrepareError> {
        self.create(&order).await
    }

    async fn intended_claim(&self, id: &str) -> Option<Claim> {
        self.inner.engine.intended_claim(id).await
    }

    fn other_writers(&self, id: &str, is_starting: &dyn Fn(&str) -> bool) -> Vec<OtherWriter> {
        self.inner.engine.other_writers(id, is_starting)
    }

    async fn withhold_ports(&self, id: &str, withholds: bool) -> Result<(), String> {
        self.inner.engine.withhold_ports(id, withholds).await.map_err(|error| chain(&error))
    }

    async fn rename(&self, id: &str, task: &Task) -> Result<(), String> {
        let engine = &self.inner.engine;
        if let Some(holder) = engine.inspect(&task.name).await.ok().filter(|holder| holder.name == task.name) {
            if holder.id.as_str() == id {
                return Ok(());
            }

            // A predecessor that had failed was only stopped.
            let is_own = holder.spec.labels.get(TASK_SERVICE).is_some_and(|service| *service == task.service.as_str());
            if is_own && !holder.state.status.is_up() {
                self.remove(holder.id.as_str(), task).await?;
            }
        }

        self.inner.handover.forget(task);
        engine.rename(id, &task.name).await.map_err(|error| chain(&error))
    }

    fn skip_restart_delay(&self, id: &str) {
        self.inner.engine.skip_restart_delay(id);
    }

    async fn await_operation(&self, id: &str) {
        self.inner.engine.await_operation(id).await;
    }

    async fn start(&self, id: &str) -> Result<(), ContainerStartError> {
        match self.inner.engine.start(id).await {
            Ok(()) => Ok(()),
            Err(error) if error.kind() == ErrorKind::NotModified => Ok(()),
            Err(EngineError::Hook(why)) => Err(ContainerStartError::Hook(why)),
            Err(EngineError::Start { message, exit_code }) => {
                Err(ContainerStartError::NotStarted { why: message, exit_code: Some(exit_code), lacks_devices: false })
            }
            Err(error) => {
                let lacks_devices = matches!(error, EngineError::Device(_));
                Err(ContainerStartError::NotStarted { why: chain(&error), exit_code: None, lacks_devices })
            }
        }
    }

    async fn look(&self, id: &str, before: &TaskStatus) -> Option<ObservedContainer> {
        // The managers would answer the exit during a restart with a second task.
        let found = self.inner.engine.inspect_settled(id).await.ok()?;
        let mut status = status::from_container(&found, before);
        if status.is_serving() && self.inner.routed.is_withdrawn(id) {
            status.health = HealthState::Starting;
        }

        let unhealthy = if status.health == HealthState::Unhealthy { status::unhealthy(&found) } else { String::new() };
        let state = &found.state;
        let (is_up, exit_code, started) = (state.status.is_up(), state.exit_code, state.started_at);
        Some(ObservedContainer { status, is_up, exit_code, started, finished: state.finished_at, unhealthy })
    }

    async fn signal(&self, id: &str, signal: &str) -> Result<(), String> {
        self.inner.engine.kill(id, Some(signal)).await.map_err(|error| chain(&error))
    }

    async fn set_frozen(&self, id: &str, frozen: bool) -> Result<(), String> {
        let engine = &self.inner.engine;
        let changed = if frozen { engine.pause(id).await } else { engine.unpause(id).await };
        changed.map_err(|error| chain(&error))
    }

    async fn stop(&self, id: &str, task: &Task) -> Result<(), String> {
        let options = StopOptions { timeout: task.spec.stop_timeout.map(StopTimeout::After), ..StopOptions::default() };
        match self.inner.engine.stop(id, options).await {
            Ok(()) => Ok(()),
            Err(error) if matches!(error.kind(), ErrorKind::NotModified | ErrorKind::NotFound) => Ok(()),
            Err(error) => Err(chain(&error)),
        }
    }

    /// Removes a container, remembers its anonymous volumes for its successor, and keeps its log if it is being
    /// replaced.
    async fn remove(&self, id: &str, task: &Task) -> Result<(), String> {
        // A project's volumes go to the trash; the engine would delete them for good.
        let has_claimant = self.inner.engine.claimant(id).is_some();
        let is_foreign = !has_claimant && task.adopted.as_deref() == Some(id);
        let uses_trash = task.spec.remove_volumes && (has_claimant || is_foreign);
        let mut for_trash = Vec::new();
        match self.inner.engine.inspect(id).await {
            Ok(found) if uses_trash => for_trash = self.inner.handover.volumes_of(&found),
            Ok(found) if !task.spec.remove_volumes => self.inner.handover.save(task, &found).await,
            _ => {}
        }

        // The slot's data is in this container's volumes, not in those that an earlier container has claimed.
        if is_foreign && !self.inner.handover.get(task).is_empty() {
            self.give_up_anonymous_volumes(task).await;
        }

        if task.desired <= TaskState::Running
            && let Err(error) = self.inner.engine.keep_log(id).await
        {
            tracing::warn!(
                container = id,
                error = chain(&error),
                "cannot keep the log of a container that is replaced"
            );
        }

        let volumes = task.spec.remove_volumes && !uses_trash;
        match self.inner.engine.remove(id, ContainerRemoveOptions { force: true, volumes }).await {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(chain(&error)),
            _ => self.delete_anonymous_volumes(task, for_trash).await,
        }
        Ok(())
    }

    async fn checkpoint(&self, id: &str, wish: &TaskCheckpoint) -> Result<(), String> {
        self.save_processes(id, wish).await
    }

    async fn restore(&self, id: &str, wish: &TaskCheckpoint, name: &str) -> Result<(), String> {
        self.restore_processes(id, wish, name).await
    }
}

impl EngineMachine {
    /// Inspects the container with a task's name, whose creation or removal the node's last agent may have begun.
    pub(super) async fn inspect_namesake(&self, task: &Task) -> Result<Container, EngineError> {
        self.inner.engine.await_name(&task.name).await;
        self.inner.engine.inspect(&task.name).await
    }

    /// Stops the containers of tasks that the node has no record of.
    pub(super) async fn stop_unassigned(&self) {
        let engine = &self.inner.engine;
        let of_tasks = ContainerListOptions { all: false, labels: vec![TASK_SERVICE.to_owned()] };

        for container in engine.list(of_tasks).await.unwrap_or_default() {
            if self.inner.records.lock_state().assigned.tasks.values().any(|task| task.name == container.name) {
                continue;
            }
            let stopped = engine.stop(container.id.as_str(), StopOptions::default()).await;
            tracing::warn!(container = container.name, ?stopped, "stopped a container whose task no longer exists");
        }
    }

    /// Starts watching a container for its task. A later task of the slot may take over both.
    pub(super) fn watch(&self, id: String, task: &Task) -> TaskContainer {
        self.inner.usage.assign(&id, task);
        self.inner.routed.assign(&id, task);

        let news = Arc::new(Notify::new());
        let mut watched = self.inner.watched.lock().unwrap_or_else(PoisonError::into_inner);
        watched.insert(id.clone(), Arc::downgrade(&news));
        // An updater replaces a container with a copy of the same name.
        if task.project.is_some() && task.desired <= TaskState::Running {
            watched.insert(task.name.clone(), Arc::downgrade(&news));
        }
        TaskContainer::new(id, news)
    }

    /// Wakes the task that waits for a container; `is_gone` if the container was removed.
    pub(super) fn wake(&self, id: &str, is_gone: bool) {
        let mut watched = self.inner.watched.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(news) = watched.get(id).and_then(Weak::upgrade) {
            news.notify_one();
        }
        if is_gone {
            watched.retain(|key, news| key != id && news.strong_count() > 0);
        }
    }
}
