//! Tests the driver on a machine with a single fake container.

mod writers;

use std::{
    io,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use hoist_proto::{
    clock::{Timestamp, system},
    id::NodeId,
    protocol::Protocol,
    spec::{NodeDescription, NodeTls, Task, TaskCheckpoint, TaskFreeze, TaskState, TaskStatus},
    wire::SessionMessage,
};
use tonic::Status;

use super::{ContainerStartError, Containers, ObservedContainer, PrepareError, PrepareRequest, TaskContainer};
use crate::{Agent, Dispatchers, Machine, ManagerConnection, NodeConfig, records::SavedAssignments, testing::task};

const CONTAINER_ID: &str = "c1";

struct FakeMachine {
    state: Mutex<TaskState>,
    started: Timestamp,
    exit_code: Option<i32>,
    starts: AtomicUsize,
    /// The requests to freeze, thaw and stop the container, in their order.
    requests: Mutex<Vec<&'static str>>,
    saved: Mutex<Vec<u8>>,
}

#[hoist_toolbox::boxed]
impl Containers for FakeMachine {
    async fn find(&self, _: &Task, id: Option<&str>) -> Option<TaskContainer> {
        assert_eq!(id, Some(CONTAINER_ID));
        Some(TaskContainer::new(CONTAINER_ID.into(), Arc::default()))
    }

    async fn prepare(&self, _: PrepareRequest) -> Result<TaskContainer, PrepareError> {
        panic!("the container was prepared before the agent's restart")
    }

    fn skip_restart_delay(&self, _: &str) {
        self.starts.fetch_add(1, Ordering::SeqCst);
    }

    async fn start(&self, _: &str) -> Result<(), ContainerStartError> {
        self.starts.fetch_add(1, Ordering::SeqCst);
        *self.state.lock().unwrap() = TaskState::Running;
        Ok(())
    }

    async fn look(&self, _: &str, before: &TaskStatus) -> Option<ObservedContainer> {
        let state = *self.state.lock().unwrap();
        let status = TaskStatus { state, exit_code: self.exit_code, ..before.clone() };
        let is_up = state == TaskState::Running && !status.is_restarting();
        let started = Some(self.started);
        Some(ObservedContainer { status, is_up, exit_code: None, started, finished: None, unhealthy: String::new() })
    }

    async fn signal(&self, _: &str, _: &str) -> Result<(), String> {
        Ok(())
    }

    async fn set_frozen(&self, _: &str, frozen: bool) -> Result<(), String> {
        self.requests.lock().unwrap().push(if frozen { "freeze" } else { "thaw" });
        Ok(())
    }

    async fn stop(&self, _: &str, _: &Task) -> Result<(), String> {
        self.requests.lock().unwrap().push("stop");
        Ok(())
    }

    async fn remove(&self, _: &str, _: &Task) -> Result<(), String> {
        Ok(())
    }

    async fn checkpoint(&self, _: &str, _: &TaskCheckpoint) -> Result<(), String> {
        Ok(())
    }

    async fn restore(&self, _: &str, _: &TaskCheckpoint, _: &str) -> Result<(), String> {
        Ok(())
    }
}

#[hoist_toolbox::boxed]
impl Machine for FakeMachine {
    async fn describe(&self) -> NodeDescription {
        NodeDescription::default()
    }

    async fn load(&self) -> io::Result<Option<Vec<u8>>> {
        Ok(Some(self.saved.lock().unwrap().clone()))
    }

    async fn save(&self, assignments: Vec<u8>) -> io::Result<()> {
        *self.saved.lock().unwrap() = assignments;
        Ok(())
    }
}

/// Dispatchers that never respond.
struct UnreachableDispatchers;

impl Dispatchers for UnreachableDispatchers {
    fn next(&self) -> ManagerConnection {
        ManagerConnection::new(tower::service_fn(|_| async { Err(Status::unavailable("nobody")) }))
    }

    fn ended(&self, _: &Status) -> bool {
        false
    }

    fn heard(&self, _: SessionMessage) {}

    fn tls(&self) -> Option<NodeTls> {
        None
    }

    fn changed(&self) -> std::pin::Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(std::future::pending())
    }
}

/// When the last agent was about to start the container.
const START_REQUESTED_AT: Timestamp = Timestamp::constant(1_000, 0);
const LONG_BEFORE_REQUEST: Timestamp = Timestamp::constant(10, 0);
const JUST_AFTER_REQUEST: Timestamp = Timestamp::constant(1_001, 0);

/// Starts an agent whose predecessor exited while starting a container. Returns how often the container is started now,
/// and the task's next state.
async fn go_on(container: TaskState, started: Timestamp, project: Option<&str>) -> (usize, TaskState) {
    go_on_from(TaskState::Starting, container, None, started, project).await
}

async fn go_on_from(
    state: TaskState,
    container: TaskState,
    exit_code: Option<i32>,
    started: Timestamp,
    project: Option<&str>,
) -> (usize, TaskState) {
    let status =
        TaskStatus { state, at: START_REQUESTED_AT, container_id: Some(CONTAINER_ID.into()), ..TaskStatus::default() };
    let task = Task { status, project: project.map(Into::into), ..task() };
    let id = task.id.clone();
    let (agent, machine) = start_agent(task, container, exit_code, started).await;
    tokio::time::sleep(Duration::from_secs(4)).await;
    assert_eq!(machine.starts.load(Ordering::SeqCst), 0, "the managers could still say that the task has moved");

    tokio::time::sleep(Duration::from_secs(5)).await;
    agent.stop().await;
    let saved: SavedAssignments = serde_json::from_slice(&machine.saved.lock().unwrap()).unwrap();
    (machine.starts.load(Ordering::SeqCst), saved.tasks[&id].status.state)
}

/// Starts an agent whose predecessor has saved this task.
async fn start_agent(
    task: Task,
    container: TaskState,
    exit_code: Option<i32>,
    started: Timestamp,
) -> (Agent, Arc<FakeMachine>) {
    let tasks = [(task.id.clone(), task)].into();
    let assigned = SavedAssignments { format: 1, tasks, ..SavedAssignments::default() };
    let machine = Arc::new(FakeMachine {
        state: Mutex::new(container),
        started,
        exit_code,
        starts: AtomicUsize::new(0),
        requests: Mutex::default(),
        saved: Mutex::new(serde_json::to_vec(&assigned).unwrap()),
    });

    let config = NodeConfig {
        node: NodeId::random(),
        clock: system(),
        protocol: Protocol::NEWEST,
        dispatchers: Arc::new(UnreachableDispatchers),
    };
    (Agent::start_on_machine(machine.clone(), config).await, machine)
}

#[tokio::test(start_paused = true)]
async fn suspended_task_is_thawed_before_it_is_stopped_or_removed() {
    for desired in [TaskState::Shutdown, TaskState::Remove] {
        let container_id = Some(CONTAINER_ID.into());
        let status = TaskStatus { state: TaskState::Running, container_id, ..TaskStatus::default() };
        let task = Task { status, desired, freeze: Some(TaskFreeze::Frozen), ..task() };

        let (agent, machine) = start_agent(task, TaskState::Running, None, JUST_AFTER_REQUEST).await;
        tokio::time::sleep(Duration::from_secs(9)).await;
        agent.stop().await;

        assert_eq!(*machine.requests.lock().unwrap(), ["thaw", "stop"], "{desired:?}");
    }
}

/// The manager's restart policy decides whether a finished task is replaced. The agent must not restart it, or a job
/// would do its work twice.
#[tokio::test(start_paused = true)]
async fn exited_container_is_not_restarted_after_agent_restart() {
    assert_eq!(go_on(TaskState::Complete, JUST_AFTER_REQUEST, None).await, (0, TaskState::Complete));
    assert_eq!(go_on(TaskState::Failed, JUST_AFTER_REQUEST, None).await, (0, TaskState::Failed));
    assert_eq!(go_on(TaskState::Running, JUST_AFTER_REQUEST, None).await, (0, TaskState::Running));
    assert_eq!(go_on(TaskState::Complete, JUST_AFTER_REQUEST, Some("shop")).await, (0, TaskState::Complete));
    // The container was created, but the agent exited before starting it.
    assert_eq!(go_on(TaskState::Starting, LONG_BEFORE_REQUEST, None).await, (1, TaskState::Running));
    // Tasks of a compose project reuse their predecessor's container, which exited earlier.
    assert_eq!(go_on(TaskState::Complete, LONG_BEFORE_REQUEST, Some("shop")).await, (1, TaskState::Running));
}

#[tokio::test(start_paused = true)]
async fn a_task_that_was_saved_before_its_start_waits_for_the_managers() {
    for saved in [TaskState::Ready, TaskState::Starting] {
        assert_eq!(
            go_on_from(saved, TaskState::Starting, None, LONG_BEFORE_REQUEST, None).await,
            (1, TaskState::Running)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_restart_that_was_due_waits_only_for_the_managers() {
    let outcome = go_on_from(TaskState::Running, TaskState::Running, Some(1), JUST_AFTER_REQUEST, None).await;
    assert_eq!(outcome, (1, TaskState::Running));
}
