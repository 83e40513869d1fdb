//! Takes volumes to other nodes, on request and when their node is drained.
//!
//! At every moment one copy is complete and at most one can be mounted. The source's is sealed before the last pass, and
//! the target's only gets its name after the switch. A failure before the switch, also that of the leader, reverts the
//! move; after it, the steps are repeated until the nodes have taken them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::{StreamExt, future::join_all, stream::FuturesUnordered};
use hoist_api::{StepError, VolumeFacts, VolumeStep, copy_pass, take_step};
use hoist_manager::control::ControlError;
use hoist_proto::{
    id::NodeId,
    spec::{Automation, Availability, ClusterVolume, FailedMove, MovePhase, Node, NodeState, VolumeMove},
};
use hoist_toolbox::chain;
use jiff::SignedDuration;

use crate::Leader;

const POLL_INTERVAL: Duration = Duration::from_millis(20);
const RETRY_DELAY: Duration = Duration::from_secs(1);
const DRAIN_RETRY_DELAY: SignedDuration = SignedDuration::from_secs(30);
/// The users are stopped after this many passes, or once a pass is this small or no smaller than the one before.
const MAX_LIVE_PASSES: usize = 5;
const SMALL_PASS_BYTES: u64 = 16 << 20;
/// Longer than the nodes take to report their volumes, so that no earlier report is believed after the move.
const INVENTORY_DELAY: Duration = Duration::from_millis(1500);

#[derive(Debug, thiserror::Error)]
enum MoveError {
    #[error(transparent)]
    Step(#[from] StepError),
    #[error(transparent)]
    Control(#[from] ControlError),
    #[error("{0}")]
    Interrupted(&'static str),
}

pub(crate) async fn run(leader: &Leader) {
    tokio::join!(carry_out_moves(leader), drain(leader));
}

async fn carry_out_moves(leader: &Leader) {
    let (mut running, mut known) = (FuturesUnordered::new(), BTreeSet::<String>::new());
    loop {
        let seen = known.clone();
        tokio::select! {
            Some(id) = running.next() => drop(known.remove(&id)),
            () = leader.wait_for(|automation: &Automation| automation.moves.keys().any(|id| !seen.contains(id))) => {
                let moves = leader.view(|tables| Some(tables.automation()?.moves.clone())).unwrap_or_default();
                for (id, moving) in moves.into_iter().filter(|(id, _)| known.insert(id.clone())) {
                    running.push(Mover { leader, id, moving }.run());
                }
            }
        }
    }
}

struct Mover<'a> {
    leader: &'a Leader,
    id: String,
    moving: VolumeMove,
}

impl Mover<'_> {
    fn stored(&self) -> Option<VolumeMove> {
        self.leader.view(|tables| tables.automation()?.moves.get(&self.id).cloned())
    }

    /// Takes the move from whatever phase it is in to its end, and returns its id.
    async fn run(mut self) -> String {
        let mut failure = "the leader has changed".to_owned();
        while let Some(moving) = self.stored() {
            let phase = moving.phase;
            self.moving = moving;
            let result = match phase {
                MovePhase::Requested => self.copy().await,
                MovePhase::Copying | MovePhase::Stopping => {
                    self.advance(phase, Some(MovePhase::Reverting), Some(&failure)).await
                }
                MovePhase::Switched => self.activate().await,
                MovePhase::Finishing => self.finish().await,
                MovePhase::Reverting => self.revert().await,
            };
            let Err(error) = result else { continue };
            tracing::info!(volumes = ?self.moving.volumes, ?phase, error = chain(&error), "a step of a move has failed");
            if phase == MovePhase::Requested {
                failure = chain(&error);
            }
            if self.stored().is_some_and(|moving| moving.phase == phase) {
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
        self.leader.state.volume_work.forget(&self.id);
        self.id
    }

    async fn advance(&self, from: MovePhase, to: Option<MovePhase>, failure: Option<&str>) -> Result<(), MoveError> {
        Ok(self.leader.control.advance_move(&self.id, from, to, failure).await?)
    }

    async fn step(&self, node: &NodeId, step: impl FnOnce(String, Vec<String>) -> VolumeStep) -> Result<(), StepError> {
        take_step(&self.leader.state, node, step(self.id.clone(), self.moving.volumes.clone())).await
    }

    fn node(&self, id: &NodeId) -> Option<Node> {
        self.leader.control.node(id.as_str()).ok()
    }

    /// Everything up to the switch.
    async fn copy(&self) -> Result<(), MoveError> {
        let (state, VolumeMove { volumes, from, to, .. }) = (&self.leader.state, &self.moving);
        self.advance(MovePhase::Requested, Some(MovePhase::Copying), None).await?;
        let facts: VolumeFacts = take_step(state, from, VolumeStep::Examine { volumes: volumes.clone() }).await?;
        self.step(to, |_, volumes| VolumeStep::CheckRoom { volumes, bytes: facts.bytes }).await?;
        let mut sent = self.pass("Copying", true, facts.bytes).await?;
        for _ in 1..MAX_LIVE_PASSES {
            let before = std::mem::replace(&mut sent, self.pass("Copying changes", false, 0).await?);
            if sent <= SMALL_PASS_BYTES || sent >= before {
                break;
            }
        }

        state.volume_work.report(&self.id, "Stopping its services", 0, 0);
        self.advance(MovePhase::Copying, Some(MovePhase::Stopping), None).await?;
        while self.leader.control.has_stopping_users(&self.moving) {
            if self.node(from).is_none_or(|node| node.status.state == NodeState::Down) {
                return Err(MoveError::Interrupted("its node is down"));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.step(from, |id, volumes| VolumeStep::Seal { id, volumes }).await?;
        self.pass("Copying the rest", false, 0).await?;
        self.step(to, |id, _| VolumeStep::Keep { id, facts }).await?;
        self.advance(MovePhase::Stopping, Some(MovePhase::Switched), None).await
    }

    /// Returns the number of bytes that were sent.
    async fn pass(&self, title: &'static str, is_first: bool, total: u64) -> Result<u64, StepError> {
        let sent = Arc::new(AtomicU64::new(0));
        for name in &self.moving.volumes {
            let (state, id, sent) = (self.leader.state.clone(), self.id.clone(), sent.clone());
            let count = move |bytes: usize| {
                state.volume_work.report(&id, title, sent.fetch_add(bytes as u64, Ordering::Relaxed), total)
            };
            count(0);
            copy_pass(&self.leader.state, (&self.moving.from, &self.moving.to), (&self.id, name), is_first, count)
                .await?;
        }
        Ok(sent.load(Ordering::Relaxed))
    }

    async fn activate(&self) -> Result<(), MoveError> {
        self.leader.state.volume_work.report(&self.id, "Switching", 0, 0);
        match self.step(&self.moving.to, |id, volumes| VolumeStep::Activate { id, volumes }).await {
            Ok(()) => self.advance(MovePhase::Switched, Some(MovePhase::Finishing), None).await,
            // No task has used the target's copy, and the source's is still complete.
            Err(error @ StepError::Refused { .. }) => {
                self.advance(MovePhase::Switched, Some(MovePhase::Reverting), Some(&error.to_string())).await
            }
            Err(error) => Err(error.into()),
        }
    }

    async fn finish(&self) -> Result<(), MoveError> {
        if self.node(&self.moving.from).is_some() {
            self.step(&self.moving.from, |id, volumes| VolumeStep::Retire { id, volumes }).await?;
        }
        tokio::time::sleep(INVENTORY_DELAY).await;
        self.advance(MovePhase::Finishing, None, None).await
    }

    async fn revert(&self) -> Result<(), MoveError> {
        let abandon = |id, volumes| VolumeStep::Abandon { id, volumes };
        // A target that does not answer has nothing that can be mounted.
        let (at_source, _) = tokio::join!(self.step(&self.moving.from, abandon), self.step(&self.moving.to, abandon));
        if self.node(&self.moving.from).is_some() {
            at_source?;
        }
        self.advance(MovePhase::Reverting, None, None).await
    }
}

/// Requests the moves of volumes with `x-hoist-move: on-drain`, each to the suitable node with the most free space.
async fn drain(leader: &Leader) {
    loop {
        leader.wait_for(|volume: &ClusterVolume| VolumeMove::is_on_drain(&volume.spec.labels) == Ok(true)).await;
        leader.wait_for(|node: &Node| node.spec.availability == Availability::Drain).await;
        let failed = leader.view(|tables| Some(tables.automation()?.failed_moves.clone())).unwrap_or_default();
        let mut refused = BTreeMap::new();
        for (name, nodes) in leader.control.volumes_to_drain() {
            if failed.get(&name).is_some_and(|failure| leader.now().duration_since(failure.at) < DRAIN_RETRY_DELAY) {
                continue;
            }
            let conditions = join_all(nodes.iter().map(|node| hoist_api::condition_of(&leader.state, node))).await;
            let roomiest = nodes
                .iter()
                .zip(conditions)
                .filter_map(|(node, condition)| Some((condition?.disk_free, &node.id)))
                .max();
            let why = match roomiest {
                Some((_, node)) => {
                    leader.control.request_move(&name, node.as_str()).await.err().map(|error| chain(&error))
                }
                None => Some("no other node can take it and its services".to_owned()),
            };
            refused.extend(why.map(|why| (name, FailedMove { at: leader.now(), why })));
        }
        if !refused.is_empty()
            && let Err(error) =
                leader.control.change_automation(|automation| automation.failed_moves.extend(refused.clone())).await
        {
            tracing::debug!(%error, "cannot record a failed move now");
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}
