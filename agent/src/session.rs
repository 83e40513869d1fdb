//! The session with a dispatcher: registers the node, exchanges messages, and starts again when the connection breaks.

use std::{sync::Arc, time::Duration};

use hoist_proto::{
    id::{NodeId, SessionId},
    protocol::Protocol,
    wire::{
        AssignmentsRequest, ConfirmAssignmentsRequest, EXPELLED, EXPELLED_DUPLICATE, HeartbeatRequest, Inventory,
        ProgressReport, ReportInventoryRequest, SessionMessage, SessionRequest, assignments_message::Kind,
        dispatcher_client::DispatcherClient,
    },
};
use tokio_stream::StreamExt;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

use crate::{
    Dispatchers, Machine, ManagerConnection, progress::ProgressPublisher, repeats::RecentMessages, routes,
    worker::Worker,
};

const INITIAL_RECONNECT_DELAY: Duration = Duration::from_millis(100);
const MAX_RECONNECT_DELAY: Duration = Duration::from_millis(1500);
/// A working dispatcher answers within this time.
const SESSION_OPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// The minimum time to wait for the answer to a heartbeat.
const MIN_HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_MESSAGE_BYTES: usize = 64 << 20;

/// The identity with which the agent registers with the dispatcher.
struct AgentIdentity {
    node: NodeId,
    /// An id that distinguishes two machines with copies of the same data root.
    instance: SessionId,
}

/// Runs sessions until cancelled.
pub(crate) async fn run(dispatchers: Arc<dyn Dispatchers>, node: NodeId, worker: Worker, cancel: CancellationToken) {
    let mut pause = INITIAL_RECONNECT_DELAY;
    let caller = AgentIdentity { node, instance: SessionId::random() };
    let mut recent = RecentMessages::new();
    loop {
        let client = DispatcherClient::new(dispatchers.next()).max_decoding_message_size(MAX_MESSAGE_BYTES);
        let ended = tokio::select! {
            biased;
            () = cancel.cancelled() => break,
            ended = run_session(client, &caller, &worker, &*dispatchers, &mut pause) => ended,
        };
        worker.inner.machine.session_ended();
        worker.inner.withdrawals.session_ended();
        if ended.code() == Code::Aborted {
            // The node ended the session itself, to register again with its changed details.
            tracing::info!("{}", ended.message());
        } else if recent.insert(ended.message()) {
            tracing::warn!(code = ?ended.code(), "the session with the dispatcher ended: {}", ended.message());
        }
        let has_next = dispatchers.ended(&ended);
        if let Some(reason) = ended.metadata().get(EXPELLED) {
            worker.stop_all().await;
            if reason == EXPELLED_DUPLICATE {
                // Do not reconnect: after the next leader change, this machine could take the other one's place.
                cancel.cancelled().await;
                break;
            }
        } else if has_next {
            // Another dispatcher is known, so there is no need to wait.
            pause = INITIAL_RECONNECT_DELAY;
            continue;
        }
        tokio::select! {
            biased;
            () = cancel.cancelled() => break,
            () = tokio::time::sleep(pause) => {}
        }
        pause = (pause * 2).min(MAX_RECONNECT_DELAY);
    }
    worker.drain().await;
}

/// Runs one session; returns why it ended.
async fn run_session(
    mut client: DispatcherClient<ManagerConnection>,
    caller: &AgentIdentity,
    worker: &Worker,
    dispatchers: &dyn Dispatchers,
    pause: &mut Duration,
) -> Status {
    // Subscribe before describing our certificate: the very first answer may already bring other root certificates.
    let is_another = dispatchers.changed();
    let machine = &worker.inner.machine;
    let mut description = machine.describe().await;
    description.tls = dispatchers.tls();
    description.protocol = worker.inner.protocol;
    description.oldest_protocol = Protocol::OLDEST;
    let description = serde_json::to_vec(&description).expect("a description has string keys");
    // On a standalone machine, no other node could have the data.
    let inventory = if dispatchers.has_others() { machine.inventory().await } else { None };
    let claim_owners = worker.inner.claims.owners(&**machine);
    let session_files = if dispatchers.has_others() { machine.session_files().await } else { Vec::new() };
    let request = SessionRequest {
        node_id: caller.node.to_string(),
        description,
        session_id: String::new(),
        instance: caller.instance.to_string(),
        address: dispatchers.address(),
        inventory: inventory.clone(),
        disk_age: dispatchers.disk_age(),
        former_ids: machine.former_ids(),
        claim_owners: serde_json::to_vec(&claim_owners).expect("owners have only strings and numbers"),
        session_files: serde_json::to_vec(&session_files).expect("these have only strings"),
    };
    let opening = async {
        let mut messages = client.session(request).await?.into_inner();
        match messages.next().await {
            Some(first) => Ok((first?, messages)),
            None => Err(Status::unavailable("the dispatcher closed the session immediately")),
        }
    };
    let (first, mut messages) = match tokio::time::timeout(SESSION_OPEN_TIMEOUT, opening).await {
        Ok(Ok(opened)) => opened,
        Ok(Err(error)) => return error,
        Err(_) => return Status::deadline_exceeded("the dispatcher did not answer"),
    };
    let session = first.session_id.clone();
    worker.set_cluster(&first.cluster_id);
    hear(worker, dispatchers, first);
    *pause = INITIAL_RECONNECT_DELAY;
    tracing::debug!(session, "registered with the dispatcher");
    worker.inner.withdrawals.session_began(client.clone(), &session);
    machine.session_began(client.clone(), &session).await;
    let alive = async {
        loop {
            match messages.next().await {
                Some(Ok(news)) => hear(worker, dispatchers, news),
                Some(Err(error)) => return error,
                None => return Status::unavailable("the dispatcher closed the session"),
            }
        }
    };
    let assigned = CancellationToken::new();
    tokio::select! {
        biased;
        ended = alive => ended,
        ended = heartbeats(client.clone(), &session, worker, dispatchers, &assigned) => ended,
        ended = assignments(client.clone(), &session, worker, &assigned) => ended,
        ended = worker.reports().send(client.clone(), &session) => ended,
        ended = worker.inner.claims.send(client.clone(), &session, &**machine, &assigned) => ended,
        ended = report_inventory(client.clone(), &session, &**machine, inventory) => ended,
        ended = routes::exchange(client.clone(), &session, &**machine) => ended,
        ended = progress(client, &session, worker.progress()) => ended,
        () = is_another => Status::aborted("re-registering the node because its certificate changed"),
        () = machine.wait_for_other_devices() => Status::aborted("re-registering the node because its devices changed"),
    }
}

fn hear(worker: &Worker, dispatchers: &dyn Dispatchers, news: SessionMessage) {
    worker.inner.records.apply_node_record(&news.node);
    // A standalone machine gets its secrets from its own manager.
    let may_save = Some(dispatchers.has_others() && !news.autolock);
    if std::mem::replace(&mut worker.inner.records.lock_state().may_save_secrets, may_save) != may_save {
        worker.note_change();
    }
    dispatchers.heard(news);
}

/// Reports the machine's volumes and routes whenever they differ from `reported`.
async fn report_inventory(
    mut client: DispatcherClient<ManagerConnection>,
    session: &str,
    machine: &dyn Machine,
    mut reported: Option<Inventory>,
) -> Status {
    if reported.is_none() {
        machine.wait_for_volume_settings().await;
    }
    loop {
        if reported.is_some() {
            machine.wait_for_inventory().await;
        }
        let inventory = machine.inventory().await;
        if inventory.is_none() {
            break;
        }
        if inventory == reported {
            continue;
        }
        let request = ReportInventoryRequest { session_id: session.to_owned(), inventory: inventory.clone() };
        match client.report_inventory(request).await {
            Ok(_) => reported = inventory,
            // Older managers do not implement this call.
            Err(error) if error.code() == Code::Unimplemented => break,
            Err(error) => return error,
        }
    }
    std::future::pending().await
}

async fn heartbeats(
    mut client: DispatcherClient<ManagerConnection>,
    session: &str,
    worker: &Worker,
    dispatchers: &dyn Dispatchers,
    assigned: &CancellationToken,
) -> Status {
    let has_others = dispatchers.has_others();
    let mut patience = SESSION_OPEN_TIMEOUT;
    loop {
        let request = HeartbeatRequest {
            session_id: session.to_owned(),
            uses: worker.inner.machine.device_uses().await,
            disk_age: dispatchers.disk_age(),
            may_run_unknown_tasks: !assigned.is_cancelled() || worker.has_leaving_tasks(),
        };
        match tokio::time::timeout(patience, client.heartbeat(request)).await {
            Ok(Ok(answer)) => {
                let period = Duration::from_millis(answer.into_inner().period_millis);
                // If a dispatcher is silent for two periods, find another one before this node is marked down. A sole
                // dispatcher is merely busy, and a new session would make it send all assignments again.
                if has_others {
                    patience = (period * 2).clamp(MIN_HEARTBEAT_TIMEOUT, SESSION_OPEN_TIMEOUT);
                }
                tokio::time::sleep(period).await;
            }
            Ok(Err(error)) => return error,
            Err(_) => return Status::deadline_exceeded("the dispatcher did not answer a heartbeat"),
        }
    }
}

/// Applies the assignments, and cancels `assigned` after the first set.
async fn assignments(
    mut client: DispatcherClient<ManagerConnection>,
    session: &str,
    worker: &Worker,
    assigned: &CancellationToken,
) -> Status {
    let request = AssignmentsRequest { session_id: session.to_owned(), confirms: true };
    let mut messages = match client.assignments(request).await {
        Ok(answer) => answer.into_inner(),
        Err(error) => return error,
    };
    let mut at: Option<String> = None;
    while let Some(message) = messages.next().await {
        let message = match message {
            Ok(message) => message,
            Err(error) => return error,
        };
        let complete = message.kind() == Kind::Complete;
        if !complete && at.as_ref() != Some(&message.applies_to) {
            // A new session starts with the complete set.
            return Status::data_loss("an assignments message is missing");
        }
        at = Some(message.results_in);
        if let Err(error) = worker.assign(message.changes, complete).await {
            return Status::internal(format!("failed to apply assignments: {error}"));
        }
        assigned.cancel();

        if let Some(ticket) = message.ticket {
            let request = ConfirmAssignmentsRequest { session_id: session.to_owned(), ticket };
            if let Err(error) = client.confirm_assignments(request).await {
                return error;
            }
        }
    }
    Status::unavailable("the dispatcher closed the assignments stream")
}

async fn progress(
    mut client: DispatcherClient<ManagerConnection>,
    session: &str,
    progress: &ProgressPublisher,
) -> Status {
    let session = session.to_owned();
    let mut events = progress.listen();
    let reports = async_stream::stream! {
        loop {
            match events.recv().await {
                Ok((task, event)) => yield ProgressReport {
                    session_id: session.clone(),
                    event: serde_json::to_vec(&event).expect("an event has string keys"),
                    task_id: task.map(|task| task.to_string()).unwrap_or_default(),
                },
                Err(tokio::sync::broadcast::error::RecvError::Lagged(_)) => {}
                Err(tokio::sync::broadcast::error::RecvError::Closed) => break,
            }
        }
    };
    match client.progress(reports).await {
        Ok(_) => Status::unavailable("the dispatcher closed the connection"),
        Err(error) => error,
    }
}
