//! The interface between a task's loop and the engine.

use std::sync::Arc;

use hoist_proto::{
    clock::Timestamp,
    spec::{Claim, ClusterNetwork, ClusterVolume, OtherWriter, Task, TaskCheckpoint, TaskState, TaskStatus},
};
use tokio::sync::{Notify, watch};

/// The containers of a node's tasks. Implemented by the engine, and by the simulation, whose containers have no
/// processes.
///
/// Errors are user-facing messages.
#[hoist_toolbox::boxed]
pub trait Containers: Send + Sync + 'static {
    /// Finds the task's container: the one with the known id, otherwise the one with the task's name and service.
    async fn find(&self, task: &Task, id: Option<&str>) -> Option<TaskContainer>;

    /// Creates the task's container, and everything that it needs before it can start. An existing container of the same
    /// definition is used again.
    async fn prepare(&self, order: PrepareRequest) -> Result<TaskContainer, PrepareError>;

    /// Returns the claim that a container's start would record, if it would record one.
    async fn intended_claim(&self, id: &str) -> Option<Claim> {
        let _ = id;
        None
    }

    /// Returns the running and the starting containers of services that can write to one of this container's sources.
    fn other_writers(&self, id: &str, is_starting: &dyn Fn(&str) -> bool) -> Vec<OtherWriter> {
        let _ = (id, is_starting);
        Vec::new()
    }

    /// Makes a container start without its published ports, or gives them to it.
    async fn withhold_ports(&self, id: &str, withholds: bool) -> Result<(), String> {
        let _ = (id, withholds);
        Ok(())
    }

    /// Gives a container the name that its task has now.
    async fn rename(&self, id: &str, task: &Task) -> Result<(), String> {
        let _ = (id, task);
        Ok(())
    }

    /// Lets a container that is waiting for its restart have it now.
    fn skip_restart_delay(&self, id: &str) {
        let _ = id;
    }

    /// Waits until a start, stop or removal of a container has ended, if one is under way.
    async fn await_operation(&self, id: &str) {
        let _ = id;
    }

    /// Starts a container; succeeds if it is already running.
    async fn start(&self, id: &str) -> Result<(), ContainerStartError>;

    /// Inspects a container; `None` if it does not exist. Values that the container does not determine are taken from
    /// `before`.
    async fn look(&self, id: &str, before: &TaskStatus) -> Option<ObservedContainer>;

    /// Sends a signal to a container's first process.
    async fn signal(&self, id: &str, signal: &str) -> Result<(), String>;

    /// Freezes the processes of a running container, or thaws them.
    async fn set_frozen(&self, id: &str, frozen: bool) -> Result<(), String> {
        let _ = (id, frozen);
        Err("this machine cannot freeze containers".into())
    }

    /// Stops a container; succeeds if it is not running or does not exist.
    async fn stop(&self, id: &str, task: &Task) -> Result<(), String>;

    /// Removes a container; succeeds if it does not exist.
    async fn remove(&self, id: &str, task: &Task) -> Result<(), String>;

    /// Checkpoints a running container, and terminates its processes.
    async fn checkpoint(&self, id: &str, wish: &TaskCheckpoint) -> Result<(), String>;

    /// Starts a prepared container with the processes that the checkpoint `name` has saved, and removes the checkpoint.
    async fn restore(&self, id: &str, wish: &TaskCheckpoint, name: &str) -> Result<(), String>;
}

/// A task's container.
#[derive(Debug)]
pub struct TaskContainer {
    pub id: String,
    news: Arc<Notify>,
}

impl TaskContainer {
    /// Creates a container whose owner notifies `news` when something happens to it.
    pub fn new(id: String, news: Arc<Notify>) -> Self {
        Self { id, news }
    }

    /// Waits until something has happened to the container since the last call. Cancel-safe.
    pub async fn wait(&self) {
        self.news.notified().await;
    }
}

/// A task to prepare, with the records of its dependencies.
#[derive(Debug)]
pub struct PrepareRequest {
    pub task: Task,
    pub networks: Vec<ClusterNetwork>,
    pub volumes: Vec<ClusterVolume>,
    /// The manager's latest version of the task.
    pub wanted: watch::Receiver<Task>,
}

impl PrepareRequest {
    /// Returns an error if the task should no longer run.
    pub fn check(&self) -> Result<(), PrepareError> {
        if self.wanted.borrow().desired > TaskState::Running { Err(PrepareError::Unwanted) } else { Ok(()) }
    }
}

/// Why a task has no container.
#[derive(Debug)]
pub enum PrepareError {
    /// The task should no longer run.
    Unwanted,
    /// Its image or its mounted files cannot be fetched.
    NoImage(String),
    Failed {
        why: String,
        /// Whether the node could not provide the task's devices.
        lacks_devices: bool,
    },
}

impl From<String> for PrepareError {
    fn from(why: String) -> Self {
        Self::Failed { why, lacks_devices: false }
    }
}

/// Why a container could not be started.
#[derive(Debug)]
pub enum ContainerStartError {
    NotStarted {
        why: String,
        exit_code: Option<i32>,
        /// Whether the node could not provide the container's devices.
        lacks_devices: bool,
    },
    /// The container has started, but a `post_start` hook has failed.
    Hook(String),
}

/// A snapshot of a container's state.
#[derive(Debug)]
pub struct ObservedContainer {
    /// The status of the container's task.
    pub status: TaskStatus,
    /// Whether the container is running, or will be restarted without the agent's help.
    pub is_up: bool,
    pub exit_code: Option<i32>,
    /// When the container was last started.
    pub started: Option<Timestamp>,
    /// When the container last exited.
    pub finished: Option<Timestamp>,
    /// Why the container is unhealthy; empty otherwise.
    pub unhealthy: String,
}
