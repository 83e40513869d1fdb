//! Takes a move from the request to its end.
//!
//! At every moment one copy is complete and at most one can be mounted. The source's is sealed before the last pass, and
//! the target's only gets its name after the switch. A failure before the switch, also that of the leader, reverts the
//! move; after it, the steps are repeated until the nodes have taken them.

use std::time::Duration;

use hoist_proto::{
    id::NodeId,
    spec::{MovePhase, NodeState, TaskState, VolumeFacts, VolumeMove, VolumeStep, VolumeStepError},
};
use hoist_store::Tables;
use hoist_toolbox::chain;
use tokio::time::{Instant, sleep, timeout};

use super::{ControlApi, ControlError};
use crate::placement::{
    moves::{group, is_reported, location, starting_users, tasks_with},
    prerequisites,
};

const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The users are stopped after this many passes, or once a pass is this small or no smaller than the one before.
const MAX_LIVE_PASSES: usize = 5;
const SMALL_PASS_BYTES: u64 = 16 << 20;
/// How long the end of a move waits for the nodes' reports.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long it waits for the services to run again, since scripts use them as soon as `volume move` has returned.
const RESTART_TIMEOUT: Duration = Duration::from_secs(10);

/// How the leader reaches the volumes of nodes. Every request ends when its node is down.
pub trait VolumeNodes {
    fn examine(&self, node: &NodeId, volumes: &[String]) -> impl Future<Output = Result<VolumeFacts, VolumeStepError>>;

    fn step(&self, node: &NodeId, step: VolumeStep) -> impl Future<Output = Result<(), VolumeStepError>>;

    /// Returns the number of bytes that were sent.
    fn copy(&self, id: &str, moving: &VolumeMove, pass: CopyPass)
    -> impl Future<Output = Result<u64, VolumeStepError>>;

    /// Tells users what a move is doing between its passes.
    fn report(&self, id: &str, state: &str);
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CopyPass {
    First { bytes: u64 },
    Changes,
    Last,
}

#[derive(Debug, thiserror::Error)]
pub enum VolumeWorkError {
    #[error(transparent)]
    Step(#[from] VolumeStepError),
    #[error(transparent)]
    Control(#[from] ControlError),
    #[error("its node is down")]
    NodeDown,
}

impl ControlApi {
    /// Takes a move from whatever phase it is in to its end.
    pub async fn carry_out_move(&self, id: &str, nodes: &impl VolumeNodes) {
        let stored = || self.inner.store.view(|tables| tables.automation()?.moves.get(id).cloned());
        let mut failure = "the leader has changed".to_owned();
        while let Some(moving) = stored() {
            let (phase, mover) = (moving.phase, Mover { control: self, nodes, id, moving });
            let result = match phase {
                MovePhase::Requested => mover.copy().await,
                MovePhase::Copying | MovePhase::Stopping => {
                    mover.advance(phase, Some(MovePhase::Reverting), Some(&failure)).await
                }
                MovePhase::Switched => mover.activate().await,
                MovePhase::Finishing => mover.finish().await,
                MovePhase::Reverting => mover.revert().await,
            };
            let Err(error) = result else { continue };
            tracing::info!(volumes = ?mover.moving.volumes, ?phase, error = chain(&error), "a step of a move has failed");
            if phase == MovePhase::Requested {
                failure = chain(&error);
            }
            if stored().is_some_and(|moving| moving.phase == phase) {
                sleep(RETRY_DELAY).await;
            }
        }
    }

    /// Asks a node whether it has what the services need that would move there with a volume.
    pub async fn check_move_target(
        &self,
        name: &str,
        to: &NodeId,
        nodes: &impl VolumeNodes,
    ) -> Result<(), VolumeStepError> {
        let question = self.inner.store.view(|tables| {
            let volumes = Vec::from_iter(location(tables, name).into_iter().flat_map(|from| group(tables, name, from)));
            VolumeStep::CheckRoom { users: prerequisites::of_users(tables, &volumes), volumes, bytes: 0 }
        });
        nodes.step(to, question).await
    }

    /// Waits until the tasks with these volumes that were told to stop have done so.
    pub async fn wait_for_stopping_users(&self, node: &NodeId, volumes: &[String]) -> Result<(), VolumeWorkError> {
        let outcome = |tables: &Tables| {
            let is_stopping = tasks_with(tables, node, volumes).any(|task| task.desired > TaskState::Running);
            let is_down = tables.nodes().get(node).is_none_or(|node| node.status.state == NodeState::Down);
            if is_stopping { is_down.then_some(Err(VolumeWorkError::NodeDown)) } else { Some(Ok(())) }
        };
        self.inner.store.wait_for(outcome).await
    }
}

struct Mover<'a, N> {
    control: &'a ControlApi,
    nodes: &'a N,
    id: &'a str,
    moving: VolumeMove,
}

impl<N: VolumeNodes> Mover<'_, N> {
    async fn advance(
        &self,
        from: MovePhase,
        to: Option<MovePhase>,
        failure: Option<&str>,
    ) -> Result<(), VolumeWorkError> {
        Ok(self.control.advance_move(self.id, from, to, failure).await?)
    }

    async fn step(
        &self,
        node: &NodeId,
        step: impl FnOnce(String, Vec<String>) -> VolumeStep,
    ) -> Result<(), VolumeStepError> {
        self.nodes.step(node, step(self.id.to_owned(), self.moving.volumes.clone())).await
    }

    fn has_source(&self) -> bool {
        self.control.node(self.moving.from.as_str()).is_ok()
    }

    /// Everything up to the switch.
    async fn copy(&self) -> Result<(), VolumeWorkError> {
        let VolumeMove { volumes, from, to, .. } = &self.moving;
        let pass = |pass| self.nodes.copy(self.id, &self.moving, pass);
        self.advance(MovePhase::Requested, Some(MovePhase::Copying), None).await?;
        let facts = self.nodes.examine(from, volumes).await?;
        let users = self.control.inner.store.view(|tables| prerequisites::of_users(tables, volumes));
        self.step(to, |_, volumes| VolumeStep::CheckRoom { volumes, bytes: facts.bytes, users }).await?;
        let (mut sent, mut began) = (pass(CopyPass::First { bytes: facts.bytes }).await?, Instant::now());
        for _ in 1..MAX_LIVE_PASSES {
            began = Instant::now();
            let before = std::mem::replace(&mut sent, pass(CopyPass::Changes).await?);
            if sent <= SMALL_PASS_BYTES || sent >= before {
                break;
            }
        }

        // The last pass reads about as much as the one before it.
        self.nodes.report(self.id, &format!("Stopping its services for about {} s", began.elapsed().as_secs() + 1));
        self.advance(MovePhase::Copying, Some(MovePhase::Stopping), None).await?;
        self.control.wait_for_stopping_users(from, volumes).await?;
        self.step(from, |id, volumes| VolumeStep::Seal { id, volumes }).await?;
        pass(CopyPass::Last).await?;
        self.step(to, |id, _| VolumeStep::Keep { id, facts }).await?;
        self.advance(MovePhase::Stopping, Some(MovePhase::Switched), None).await
    }

    async fn activate(&self) -> Result<(), VolumeWorkError> {
        self.nodes.report(self.id, "Switching");
        match self.step(&self.moving.to, |id, volumes| VolumeStep::Activate { id, volumes }).await {
            Ok(()) => self.advance(MovePhase::Switched, Some(MovePhase::Finishing), None).await,
            // No task has used the target's copy, and the source's is still complete.
            Err(error @ VolumeStepError::Refused { .. }) => {
                self.advance(MovePhase::Switched, Some(MovePhase::Reverting), Some(&error.to_string())).await
            }
            Err(error) => Err(error.into()),
        }
    }

    async fn finish(&self) -> Result<(), VolumeWorkError> {
        if self.has_source() {
            self.step(&self.moving.from, |id, volumes| VolumeStep::Retire { id, volumes }).await?;
        }

        let store = &self.control.inner.store;
        let reported = store.wait_for(|tables| is_reported(tables, &self.moving).then_some(()));
        if timeout(REPORT_TIMEOUT, reported).await.is_err() {
            tracing::warn!(volumes = ?self.moving.volumes, "a move ends before its nodes have reported its result");
        }

        let VolumeMove { to, volumes, .. } = &self.moving;
        let restarted = store.wait_for(|tables| starting_users(tables, to, volumes).is_empty().then_some(()));
        if timeout(RESTART_TIMEOUT, restarted).await.is_err() {
            tracing::info!(?volumes, "a move ends before its services are ready");
        }
        self.advance(MovePhase::Finishing, None, None).await
    }

    async fn revert(&self) -> Result<(), VolumeWorkError> {
        // A new leader cannot reach a target that it has not heard from, which would then keep its half of a copy.
        let is_known = |tables: &Tables| {
            tables.nodes().get(&self.moving.to).is_none_or(|to| to.status.state != NodeState::Unknown)
        };
        self.control.inner.store.wait_for(|tables| is_known(tables).then_some(())).await;

        let abandon = |id, volumes| VolumeStep::Abandon { id, volumes };
        // A target that does not answer has nothing that can be mounted.
        let (at_source, _) = tokio::join!(self.step(&self.moving.from, abandon), self.step(&self.moving.to, abandon));
        if self.has_source() {
            at_source?;
        }
        self.advance(MovePhase::Reverting, None, None).await
    }
}
