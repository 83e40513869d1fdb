//! Brings a release to the nodes: followers one at a time, the leader, one worker, and then the other workers.

use std::{cell::Cell, time::Duration};

use futures_util::{StreamExt, stream};
use hoist_cli_base::{Context, failure::Failure};
use hoist_docker::dto::node::Node;
use hoist_proto::label;

use super::{
    error::{UpgradeError, require_all},
    plan::{Action, PendingReplacement, PlannedNode, UpgradePlan, name, nodes_with_all_managers},
};
use crate::{
    cluster::{self, Cluster},
    machine::{Readiness, Step, StepError},
    progress::{Progress, ProgressLine},
    release::Release,
};

const PARALLEL_UPLOADS: usize = 8;
/// How long the managers may take to see a node whose daemon is ready.
const RETURN_TIMEOUT: Duration = Duration::from_secs(60);
/// The time for stopping a daemon that hangs, and for copying files.
const STEP_ALLOWANCE: Duration = Duration::from_mins(2);

#[derive(Debug)]
pub(super) struct RolloutOptions {
    /// How many workers restart at once.
    pub(super) parallel: usize,
    /// How long a daemon may take to become ready.
    pub(super) timeout: Duration,
    pub(super) unlock_key: Option<String>,
}

#[derive(Debug)]
pub(super) enum Outcome {
    Upgraded,
    /// The node had the release already.
    Unchanged,
    Skipped,
    /// The upgrade has stopped before this node.
    NotBegun,
    Failed(UpgradeError),
}

impl Outcome {
    pub(super) fn has_release(&self) -> bool {
        matches!(self, Self::Upgraded | Self::Unchanged)
    }

    pub(super) fn has_earlier_release(&self) -> bool {
        matches!(self, Self::Skipped | Self::NotBegun | Self::Failed(UpgradeError::Step(StepError::Restored(_))))
    }
}

/// Uploads the release to every node that needs it, and lets the new binary check the node's settings.
pub(super) async fn stage(cx: &Context, plan: &mut UpgradePlan<'_>, progress: &Progress) -> Result<(), Failure> {
    let protocol = plan.swarm.protocol;
    let verify = async |pending: &mut PendingReplacement<'_>, is_manager: bool, line: &ProgressLine<'_>| {
        let binary = pending.replacement.stage(&mut pending.machine, is_manager, line).await?;

        line.working("validating");
        pending.machine.validate_settings(&binary, None).await?;
        if !pending.machine.supports_protocol(&binary, protocol).await? {
            return Err(UpgradeError::UnsupportedProtocol(protocol));
        }
        Ok(())
    };

    let uploads = plan.entries.iter_mut().map(async |entry| {
        let name = name(&entry.node);
        let Action::Replace(pending) = &mut entry.action else { return (name, Ok(())) };

        let line = progress.line(&name);
        let verified = verify(pending, cluster::is_manager(&entry.node), &line).await;
        (name, line.end("verified", verified))
    });
    let results: Vec<_> = stream::iter(uploads).buffer_unordered(PARALLEL_UPLOADS).collect().await;
    require_all(cx, results).map(drop)
}

/// Returns the outcome for each of the plan's entries. No node is begun after one has failed.
pub(super) async fn run(
    cluster: &Cluster,
    plan: &mut UpgradePlan<'_>,
    options: &RolloutOptions,
    progress: &Progress,
) -> Vec<Outcome> {
    let rollout = Rollout { cluster, release: plan.release, options, progress, has_failed: Cell::new(false) };
    let mut outcomes: Vec<Outcome> = plan.entries.iter().map(|_| Outcome::NotBegun).collect();

    let is_pending = |entry: &PlannedNode<'_>| matches!(entry.action, Action::Replace(_));
    let (pending, others): (Vec<_>, Vec<_>) =
        plan.entries.iter_mut().zip(&mut outcomes).partition(|(entry, _)| is_pending(entry));
    let (mut managers, workers): (Vec<_>, Vec<_>) =
        pending.into_iter().partition(|(entry, _)| cluster::is_manager(&entry.node));

    for (entry, outcome) in others {
        *outcome = rollout.upgrade(entry).await;
    }

    while !managers.is_empty() && !rollout.has_failed.get() {
        // The leader may have changed since the plan. If that cannot be asked, the next step fails with the reason.
        let leader = cluster.nodes().await.unwrap_or_default().into_iter().find(cluster::is_leader);
        let is_follower = |entry: &PlannedNode<'_>| leader.as_ref().is_none_or(|leader| leader.id != entry.node.id);

        let next = managers.iter().position(|(entry, _)| is_follower(entry)).unwrap_or(0);
        let (entry, outcome) = managers.remove(next);
        *outcome = rollout.upgrade(entry).await;
    }

    // A release can work on managers and fail on workers, which often have other hardware.
    let mut workers = workers.into_iter();
    if let Some((entry, outcome)) = workers.next() {
        *outcome = rollout.upgrade(entry).await;
    }
    stream::iter(workers)
        .for_each_concurrent(options.parallel, async |(entry, outcome)| *outcome = rollout.upgrade(entry).await)
        .await;

    outcomes
}

struct Rollout<'a> {
    cluster: &'a Cluster,
    release: &'a Release,
    options: &'a RolloutOptions,
    progress: &'a Progress,
    has_failed: Cell<bool>,
}

impl Rollout<'_> {
    async fn upgrade(&self, entry: &mut PlannedNode<'_>) -> Outcome {
        let line = self.progress.line(&name(&entry.node));
        let id = &entry.node.id;

        let result = match &mut entry.action {
            Action::Skip => return Outcome::Skipped,
            _ if self.has_failed.get() => return Outcome::NotBegun,
            // An interrupted command has left the label.
            Action::Keep if entry.node.spec.labels.contains_key(label::RESTARTING_UNTIL) => {
                self.cluster.set_restarting(id, None).await.map(|()| Outcome::Unchanged).map_err(UpgradeError::from)
            }
            Action::Keep => Ok(Outcome::Unchanged),
            Action::Replace(pending) => {
                let replaced = self.replace(&entry.node, pending, &line).await;
                line.end("ready", replaced).map(|()| Outcome::Upgraded)
            }
        };

        result.unwrap_or_else(|error| {
            self.has_failed.set(true);
            Outcome::Failed(error)
        })
    }

    async fn replace(
        &self,
        node: &Node,
        pending: &mut PendingReplacement<'_>,
        line: &ProgressLine<'_>,
    ) -> Result<(), UpgradeError> {
        let id = &node.id;
        let is_manager = cluster::is_manager(node);
        if is_manager {
            line.working("waiting for all managers");
            nodes_with_all_managers(self.cluster, RETURN_TIMEOUT).await?;
        }

        let step = Step::Replace {
            installation: &pending.installation,
            release: self.release,
            packages: pending.replacement.packages()?,
            readiness: Readiness::InCluster { unlock_key: self.options.unlock_key.as_deref().filter(|_| is_manager) },
        };
        self.cluster.set_restarting(id, Some(self.options.timeout * 2 + STEP_ALLOWANCE)).await?;

        match pending.machine.take(step, self.options.timeout, line).await {
            Ok(()) => {}
            // The step may still be running, so the label stays until it expires.
            Err(error @ StepError::Machine(_)) => return Err(error.into()),
            Err(error) => {
                // The step's error is the one that matters, and the label expires by itself.
                let _ = self.cluster.set_restarting(id, None).await;
                return Err(error.into());
            }
        }

        line.working("waiting for the managers to see it");
        self.cluster
            .change_node(id, |spec| {
                spec.labels.remove(label::RESTARTING_UNTIL);
                // The next upgrade then needs no --ssh. The label of a paused node also marks its addition as complete.
                if spec.availability != "pause" || spec.labels.contains_key(label::SSH_ADDRESS) {
                    spec.labels.insert(label::SSH_ADDRESS.to_owned(), pending.address.to_string());
                }
            })
            .await?;

        let is_back = if is_manager { cluster::is_reachable_manager } else { cluster::is_ready };
        if self.cluster.await_node(id, RETURN_TIMEOUT, is_back).await? { Ok(()) } else { Err(UpgradeError::NotSeen) }
    }
}
