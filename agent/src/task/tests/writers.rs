//! A task with data starts only when nothing else can write in its place.

use std::{
    collections::BTreeMap,
    io,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use hoist_proto::{
    clock::system,
    id::{ContainerId, NodeId, TaskId},
    protocol::Protocol,
    spec::{Claim, ClaimOwner, NodeDescription, OtherWriter, Task, TaskCheckpoint, TaskState, TaskStatus},
    wire::{AssignmentChange, assignment_change::Item, dispatcher_client::DispatcherClient},
};
use serde_json::json;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::UnreachableDispatchers;
use crate::{
    Machine, ManagerConnection, NetworkChanges, NodeConfig,
    claims::ClaimReporter,
    records::SavedAssignments,
    task::{ContainerStartError, Containers, ObservedContainer, PrepareError, PrepareRequest, TaskContainer},
    testing::task,
    worker::Worker,
};

const START_TIME: Duration = Duration::from_secs(2);
const NETWORK_CHANGE_TIME: Duration = Duration::from_millis(10);
const STOP_TIME: Duration = Duration::from_secs(10);

fn claim_of(task: &Task) -> Claim {
    let service = task.service.clone();
    Claim {
        owner: ClaimOwner::of(task),
        service,
        project: None,
        data: Vec::new(),
        earlier: Vec::new(),
        generation: None,
    }
}

/// All its containers write to the same data.
#[derive(Default)]
struct SlowMachine {
    containers: Mutex<BTreeMap<String, Task>>,
    history: Mutex<Vec<String>>,
    network_changes: AtomicUsize,
    saved_assignments: Mutex<Option<Vec<u8>>>,
}

impl SlowMachine {
    fn set(&self, id: &str, state: TaskState) {
        let mut containers = self.containers.lock().unwrap();
        let task = containers.get_mut(id).unwrap();
        task.status.state = state;
        self.history.lock().unwrap().push(format!("{} {state}", task.name));
    }
}

#[hoist_toolbox::boxed]
impl Containers for SlowMachine {
    async fn find(&self, task: &Task, _: Option<&str>) -> Option<TaskContainer> {
        let containers = self.containers.lock().unwrap();
        let (id, _) = containers.iter().find(|(_, owner)| owner.name == task.name)?;
        Some(TaskContainer::new(id.clone(), Arc::default()))
    }

    async fn prepare(&self, order: PrepareRequest) -> Result<TaskContainer, PrepareError> {
        if let Some(existing) = self.find(&order.task, None).await {
            return Ok(existing);
        }

        let id = ContainerId::random().to_string();
        self.containers.lock().unwrap().insert(id.clone(), order.task);
        Ok(TaskContainer::new(id, Arc::default()))
    }

    fn other_writers(&self, own: &str, is_starting: &dyn Fn(&str) -> bool) -> Vec<OtherWriter> {
        let containers = self.containers.lock().unwrap();
        containers
            .iter()
            .filter(|(id, task)| *id != own && (is_starting(id) || task.status.state == TaskState::Running))
            .map(|(id, task)| OtherWriter {
                id: id.parse().unwrap(),
                name: task.name.clone(),
                claimant: claim_of(task),
            })
            .collect()
    }

    async fn start(&self, id: &str) -> Result<(), ContainerStartError> {
        sleep(START_TIME).await;
        self.set(id, TaskState::Running);
        Ok(())
    }

    async fn look(&self, id: &str, before: &TaskStatus) -> Option<ObservedContainer> {
        let status = TaskStatus { state: self.containers.lock().unwrap()[id].status.state, ..before.clone() };
        let is_up = status.state == TaskState::Running;
        Some(ObservedContainer {
            status,
            is_up,
            exit_code: None,
            started: None,
            finished: None,
            unhealthy: String::new(),
        })
    }

    async fn signal(&self, _: &str, _: &str) -> Result<(), String> {
        Ok(())
    }

    async fn stop(&self, id: &str, _: &Task) -> Result<(), String> {
        sleep(STOP_TIME).await;
        self.set(id, TaskState::Shutdown);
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
impl Machine for SlowMachine {
    async fn describe(&self) -> NodeDescription {
        NodeDescription::default()
    }

    async fn load(&self) -> io::Result<Option<Vec<u8>>> {
        Ok(self.saved_assignments.lock().unwrap().clone())
    }

    async fn save(&self, assignments: Vec<u8>) -> io::Result<()> {
        *self.saved_assignments.lock().unwrap() = Some(assignments);
        Ok(())
    }

    async fn change_networks(&self, _: NetworkChanges) {
        sleep(NETWORK_CHANGE_TIME).await;
        self.network_changes.fetch_add(1, Ordering::SeqCst);
    }
}

async fn worker_on(machine: Arc<SlowMachine>) -> Worker {
    let dispatchers = Arc::new(UnreachableDispatchers);
    let config = NodeConfig { node: NodeId::random(), clock: system(), protocol: Protocol::NEWEST, dispatchers };
    Worker::load(machine, &config, Default::default(), Default::default(), CancellationToken::new()).await
}

async fn assign_only(worker: &Worker, tasks: impl IntoIterator<Item = Task>) {
    let change = |task| {
        let item = Some(Item::Task(serde_json::to_vec(&task).unwrap()));
        AssignmentChange { item, ..AssignmentChange::default() }
    };
    worker.assign(tasks.into_iter().map(change).collect(), true).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_successor_waits_for_a_container_that_is_still_starting() {
    for order in [Some(TaskState::Shutdown), Some(TaskState::Remove), None] {
        let machine = Arc::new(SlowMachine::default());
        let worker = worker_on(machine.clone()).await;
        let old = Task { name: "old".into(), ..task() };
        let new = Task { name: "new".into(), service: old.service.clone(), ..task() };

        assign_only(&worker, [old.clone()]).await;
        sleep(START_TIME / 2).await;
        let dismissed = order.map(|desired| Task { desired, ..old });
        assign_only(&worker, dismissed.into_iter().chain([new])).await;

        sleep(STOP_TIME * 3).await;
        assert_eq!(*machine.history.lock().unwrap(), ["old running", "old shutdown", "new running"], "{order:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_task_does_not_stop_the_container_that_its_successor_takes_over() {
    let machine = Arc::new(SlowMachine::default());
    let worker = worker_on(machine.clone()).await;
    let mut old = Task { name: "web".into(), ..task() };
    let mut new = Task { name: "web".into(), service: old.service.clone(), ..task() };
    let expected = ["web running", "web shutdown", "web running"];

    assign_only(&worker, [old.clone()]).await;
    sleep(START_TIME * 2).await;
    old.status = worker.reports().get(&old.id).unwrap();
    old.desired = TaskState::Shutdown;
    assign_only(&worker, [old.clone(), new.clone()]).await;
    sleep(STOP_TIME * 3).await;
    assert_eq!(*machine.history.lock().unwrap(), expected);

    // The next agent gets an outdated status of the old task.
    new.status = worker.reports().get(&new.id).unwrap();
    let next_worker = worker_on(machine.clone()).await;
    assign_only(&next_worker, [old, new]).await;
    sleep(STOP_TIME * 3).await;
    assert_eq!(*machine.history.lock().unwrap(), expected);
}

/// Recovered managers do not know the old task, so one set of assignments both drops it and brings the new one.
#[tokio::test(start_paused = true)]
async fn a_new_task_waits_until_an_unknown_one_has_given_up_their_container() {
    for old_age in [START_TIME / 2, START_TIME * 2] {
        let machine = Arc::new(SlowMachine::default());
        let worker = worker_on(machine.clone()).await;
        let old = Task { name: "web".into(), ..task() };
        let new = Task { name: "web".into(), service: old.service.clone(), ..task() };

        assign_only(&worker, [old]).await;
        sleep(old_age).await;
        assign_only(&worker, [new]).await;

        sleep(STOP_TIME * 3).await;
        assert_eq!(*machine.history.lock().unwrap(), ["web running", "web shutdown", "web running"], "{old_age:?}");
    }
}

/// The managers would take it for a task that has survived their recovery, and not replace it when it ends.
#[tokio::test(start_paused = true)]
async fn an_earlier_task_does_not_run_again_in_the_container_that_an_unknown_one_is_giving_up() {
    let machine = Arc::new(SlowMachine::default());
    let worker = worker_on(machine.clone()).await;
    let earlier = Task { name: "web".into(), ..task() };
    let later = Task { name: "web".into(), service: earlier.service.clone(), ..task() };

    assign_only(&worker, [earlier.clone()]).await;
    sleep(START_TIME * 2).await;
    assign_only(&worker, [Task { desired: TaskState::Shutdown, ..earlier.clone() }, later]).await;
    sleep(STOP_TIME * 2).await;

    assign_only(&worker, [earlier.clone()]).await;
    for _ in 0..4 {
        sleep(STOP_TIME / 2).await;
        assert_eq!(worker.reports().get(&earlier.id).unwrap().state, TaskState::Shutdown);
    }
}

/// Returns a machine that runs `task` in the container `c1`, and whose disk has the tasks `saved`.
fn machine_running(task: &Task, saved: &[Task]) -> Arc<SlowMachine> {
    let machine = SlowMachine::default();
    machine.containers.lock().unwrap().insert("c1".into(), with_status(task, TaskState::Running, Some("c1")));

    let tasks: BTreeMap<_, _> = saved.iter().map(|task| (task.id.clone(), task)).collect();
    *machine.saved_assignments.lock().unwrap() = Some(json!({"format": 1, "tasks": tasks}).to_string().into());
    Arc::new(machine)
}

fn with_status(task: &Task, state: TaskState, container: Option<&str>) -> Task {
    let status = TaskStatus { state, container_id: container.map(str::to_owned), ..task.status.clone() };
    Task { status, ..task.clone() }
}

/// Lets an agent learn that only `kept` are assigned and end at once, as it does when a recovery changes its node's role.
async fn restart_after_assigning(machine: &Arc<SlowMachine>, kept: &[Task]) -> Worker {
    let worker = worker_on(machine.clone()).await;
    let assigning = assign_only(&worker, kept.to_vec());
    let ending = async {
        sleep(NETWORK_CHANGE_TIME / 2).await;
        worker.inner.cancel.cancel();
        worker.run_save_loop().await;
    };
    tokio::join!(assigning, ending);

    worker_on(machine.clone()).await
}

#[tokio::test(start_paused = true)]
async fn the_next_agent_stops_an_unknown_task_whichever_state_was_saved() {
    let states = [(TaskState::Accepted, None), (TaskState::Preparing, None), (TaskState::Starting, Some("c1"))];

    for (state, container) in states {
        let unknown = with_status(&Task { name: "web".into(), ..task() }, state, container);
        let ended =
            Task { name: "web".into(), service: unknown.service.clone(), desired: TaskState::Shutdown, ..task() };
        let history =
            [with_status(&ended, TaskState::Failed, Some("c1")), with_status(&task(), TaskState::Rejected, None)];

        for kept in [&history[..0], &history[..1], &history[1..]] {
            let machine = machine_running(&unknown, &[std::slice::from_ref(&unknown), kept].concat());
            let worker = restart_after_assigning(&machine, kept).await;
            assert!(worker.has_leaving_tasks(), "{state} beside {kept:?}");

            sleep(STOP_TIME * 2).await;
            assert_eq!(machine.containers.lock().unwrap()["c1"].status.state, TaskState::Shutdown, "{state}");
            assert!(!worker.has_leaving_tasks());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_next_agent_leaves_a_container_to_the_task_that_still_has_it() {
    let running = with_status(&Task { name: "web".into(), ..task() }, TaskState::Running, Some("c1"));
    let waiting = Task { name: "web".into(), service: running.service.clone(), ..task() };
    let machine = machine_running(&running, &[]);

    let saved =
        json!({"format": 1, "tasks": {running.id.as_str(): running}, "leaving": {waiting.id.as_str(): waiting}});
    *machine.saved_assignments.lock().unwrap() = Some(saved.to_string().into());
    let worker = worker_on(machine.clone()).await;

    sleep(STOP_TIME * 2).await;
    assert!(machine.history.lock().unwrap().is_empty());
    assert!(!worker.has_leaving_tasks());
}

#[tokio::test(start_paused = true)]
async fn assignments_reach_the_machine_even_if_their_session_ends_meanwhile() {
    let machine = Arc::new(SlowMachine::default());
    let worker = worker_on(machine.clone()).await;

    assert!(timeout(NETWORK_CHANGE_TIME / 2, assign_only(&worker, [])).await.is_err());
    sleep(NETWORK_CHANGE_TIME).await;
    assert_eq!(machine.network_changes.load(Ordering::SeqCst), 1);
}

#[tokio::test(start_paused = true)]
async fn no_answer_about_a_claim_lets_a_task_start_before_the_assignments_have_arrived() {
    let reporter = ClaimReporter::default();
    let task = task();
    let announced = reporter.announce(&task.id, claim_of(&task));

    let assigned = CancellationToken::new();
    let has_assignments = assigned.clone();
    let manager = ManagerConnection::new(tower::service_fn(|_| async { Err(Status::unimplemented("too old")) }));
    tokio::spawn(async move {
        reporter.send(DispatcherClient::new(manager), "session", &SlowMachine::default(), &has_assignments).await
    });

    assert!(timeout(STOP_TIME, announced.stored()).await.is_err());
    assigned.cancel();
    assert!(timeout(STOP_TIME, announced.stored()).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_saved_task_does_not_stop_the_container_of_a_successor_that_was_not_saved() {
    let machine = Arc::new(SlowMachine::default());
    let worker = worker_on(machine.clone()).await;
    let old = Task { name: "web".into(), ..task() };
    assign_only(&worker, [old.clone()]).await;
    sleep(START_TIME * 2).await;

    // After a power cut, the managers know a successor that has started the same container again.
    let new = Task { id: TaskId::random(), status: worker.reports().get(&old.id).unwrap(), ..old.clone() };
    assign_only(&worker, [Task { desired: TaskState::Shutdown, ..old }, new]).await;
    sleep(STOP_TIME * 3).await;

    assert_eq!(*machine.history.lock().unwrap(), ["web running"]);
}

/// Runs a task, and returns the worker after a power cut that has come when its order to stop was saved, but not its end.
async fn cut_power_while_stopping(machine: &Arc<SlowMachine>) -> (Worker, Task) {
    let worker = worker_on(machine.clone()).await;
    let old = Task { name: "web".into(), ..task() };
    assign_only(&worker, [old.clone()]).await;
    sleep(START_TIME * 2).await;
    worker.inner.cancel.cancel();

    let old = Task { desired: TaskState::Shutdown, status: worker.reports().get(&old.id).unwrap(), ..old };
    let saved = SavedAssignments { format: 1, tasks: [(old.id.clone(), old.clone())].into(), ..Default::default() };
    *machine.saved_assignments.lock().unwrap() = Some(serde_json::to_vec(&saved).unwrap());
    (worker_on(machine.clone()).await, old)
}

#[tokio::test(start_paused = true)]
async fn a_stop_that_is_repeated_after_a_power_cut_leaves_the_successor_running() {
    for has_started in [false, true] {
        let machine = Arc::new(SlowMachine::default());
        let (worker, mut old) = cut_power_while_stopping(&machine).await;
        let status = if has_started { old.status.clone() } else { task().status };
        let new = Task { id: TaskId::random(), desired: TaskState::Running, status, ..old.clone() };

        sleep(START_TIME / 2).await;
        old.status.state = TaskState::Shutdown;
        assign_only(&worker, [old, new]).await;
        sleep(STOP_TIME * 3).await;

        let history = machine.history.lock().unwrap();
        assert_eq!(history.last().unwrap(), "web running", "{has_started}: {history:?}");
    }
}
