//! The leader's calls to nodes for one job. Each ends when it makes no progress.

use std::{
    collections::BTreeSet,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use futures_util::future::join_all;
use hoist_proto::{
    id::{BackupJobId, NodeId},
    protocol::Protocol,
    spec::{
        BackupTarget, NodeState, TargetContent, VolumeStep, VolumeStepError,
        backup_step::{BackupCall, BackupRequest, EndSession, ListSnapshots, PollSession},
    },
};
use hoist_store::{StoreError, Tables};
use hoist_toolbox::{json, unit::format_duration};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep, timeout};

use crate::{
    control::{ControlApi, ControlError},
    tasks::node_name,
};

pub(super) const STALL_TIMEOUT: Duration = Duration::from_mins(10);
const LIST_STALL_TIMEOUT: Duration = Duration::from_secs(45);
const POLL_INTERVAL: Duration = Duration::from_millis(400);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
const POLL_TIMEOUT: Duration = Duration::from_secs(3);
/// A node that does not answer in this time ends the session by itself.
const END_TIMEOUT: Duration = Duration::from_secs(5);
/// Nodes before 0.7 do not say whether they get on.
const OLDER_NODE_TIMEOUT: Duration = Duration::from_hours(24);

/// How the leader reaches nodes. Every request ends when its node is down.
pub trait BackupNodes {
    fn send(&self, node: &NodeId, step: VolumeStep)
    -> impl Future<Output = Result<serde_json::Value, VolumeStepError>>;
}

#[derive(Debug, thiserror::Error)]
pub(super) enum JobError {
    #[error(transparent)]
    Step(#[from] VolumeStepError),
    #[error("node {node} has made no progress for {}", format_duration(*.limit))]
    Stalled { node: String, limit: Duration },
    #[error("the target has not answered for {}", format_duration(LIST_STALL_TIMEOUT))]
    SilentTarget,
    #[error("{0}")]
    Cancelled(String),
    #[error(
        "it was cancelled while node {node} was down; that node has either all of its former files or the restored ones"
    )]
    GivenUp { node: String },
    /// The job has found something wrong, and has recorded that itself.
    #[error("{0}")]
    Finding(String),
    #[error(transparent)]
    Control(#[from] ControlError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

pub(super) fn is_ready(tables: &Tables, node: &NodeId) -> bool {
    tables.nodes().get(node).is_some_and(|node| node.status.state == NodeState::Ready)
}

pub(super) fn is_older(tables: &Tables, node: &NodeId) -> bool {
    tables.nodes().get(node).is_some_and(|node| node.description.protocol < Protocol::BACKUP_JOBS)
}

pub(super) struct NodeSession<'a, N> {
    pub(super) control: &'a ControlApi,
    pub(super) nodes: &'a N,
    pub(super) id: String,
    /// The job whose progress is shown.
    job: Option<BackupJobId>,
    involved: Mutex<BTreeSet<NodeId>>,
}

impl<'a, N: BackupNodes> NodeSession<'a, N> {
    pub(super) fn new(control: &'a ControlApi, nodes: &'a N, id: String, job: Option<BackupJobId>) -> Self {
        Self { control, nodes, id, job, involved: Mutex::default() }
    }

    pub(super) fn involve(&self, node: &NodeId) {
        self.involved.lock().unwrap_or_else(PoisonError::into_inner).insert(node.clone());
    }

    fn name_of(&self, node: &NodeId) -> String {
        self.control.inner.store.view(|tables| node_name(tables, node))
    }

    async fn send<T: DeserializeOwned>(&self, node: &NodeId, step: VolumeStep) -> Result<T, VolumeStepError> {
        let answer = self.nodes.send(node, step).await?;
        json::from_value(&answer)
            .map_err(|error| VolumeStepError::Refused { node: self.name_of(node), why: error.to_string() })
    }

    fn step(&self, call: impl BackupCall) -> VolumeStep {
        VolumeStep::BackupJob(Box::new(BackupRequest { session: self.id.clone(), step: call.into() }))
    }

    /// Asks a node, and waits for as long as it makes some progress within every `limit`.
    pub(super) async fn ask<C: BackupCall>(
        &self,
        node: &NodeId,
        call: C,
        limit: Duration,
    ) -> Result<C::Answer, JobError> {
        self.involve(node);
        let step = self.step(call);
        tokio::select! {
            biased;
            answer = self.send(node, step) => Ok(answer?),
            () = self.stalled(node, limit) => Err(JobError::Stalled { node: self.name_of(node), limit }),
        }
    }

    /// Asks this node, which does all that concerns a target as a whole.
    pub(super) async fn ask_leader<C: BackupCall>(&self, call: C) -> Result<C::Answer, JobError> {
        self.ask(&self.control.inner.node, call, STALL_TIMEOUT).await
    }

    pub(super) async fn ask_older<T: DeserializeOwned>(&self, node: &NodeId, step: VolumeStep) -> Result<T, JobError> {
        let answer = timeout(OLDER_NODE_TIMEOUT, self.send(node, step)).await;
        Ok(answer.map_err(|_| JobError::Stalled { node: self.name_of(node), limit: OLDER_NODE_TIMEOUT })??)
    }

    pub(super) async fn list(&self, target: &BackupTarget) -> Result<TargetContent, JobError> {
        match self.ask(&self.control.inner.node, ListSnapshots { target: target.clone() }, LIST_STALL_TIMEOUT).await {
            Err(JobError::Stalled { .. }) => Err(JobError::SilentTarget),
            listed => listed,
        }
    }

    async fn stalled(&self, node: &NodeId, limit: Duration) {
        let mut last = <PollSession as BackupCall>::Answer::default();
        let mut last_activity = Instant::now();

        while last_activity.elapsed() < limit {
            sleep(POLL_INTERVAL).await;
            if let Ok(Ok(polled)) = timeout(POLL_TIMEOUT, self.send(node, self.step(PollSession))).await {
                let before = std::mem::replace(&mut last, polled);
                if before.activity != last.activity {
                    last_activity = Instant::now();
                }
            }
            if let Some(job) = &self.job {
                self.control.inner.backups.report(job, last.shown.clone(), last_activity);
            }
        }
    }

    /// A node that misses this gives the session up, which the job notices at its next call.
    async fn tell_all(&self, step: VolumeStep, limit: Duration) {
        let involved = self.involved.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let calls: Vec<_> = involved.iter().map(|node| timeout(limit, self.nodes.send(node, step.clone()))).collect();
        join_all(calls).await;
    }

    /// Makes the nodes keep what they have, also those that only wait for others.
    pub(super) async fn keep_alive(&self) -> ! {
        loop {
            sleep(KEEPALIVE_INTERVAL).await;
            self.tell_all(self.step(PollSession), POLL_TIMEOUT).await;
        }
    }

    pub(super) async fn end(&self) {
        self.tell_all(self.step(EndSession), END_TIMEOUT).await;
    }
}
