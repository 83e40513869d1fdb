//! Takes volumes to other nodes, on request and when their node is drained.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::{StreamExt, future::join_all, stream::FuturesUnordered};
use hoist_api::{copy_pass, examine_on, take_step};
use hoist_manager::control::{CopyPass, VolumeNodes};
use hoist_proto::{
    clock::is_within,
    id::NodeId,
    spec::{
        Automation, Availability, ClusterClaim, ClusterVolume, FailedMove, Node, VolumeFacts, VolumeMove, VolumeStep,
        VolumeStepError,
    },
};
use hoist_toolbox::chain;
use tokio::time::timeout;

use crate::Leader;

const RETRY_DELAY: Duration = Duration::from_secs(1);
const SET_ASIDE_RETRY_DELAY: Duration = Duration::from_secs(10);
const DRAIN_RETRY_DELAY: Duration = Duration::from_secs(30);
const TARGET_CHECK_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) async fn run(leader: &Leader) {
    tokio::join!(carry_out_moves(leader), drain(leader), set_replaced_copies_aside(leader));
}

async fn set_replaced_copies_aside(leader: &Leader) {
    loop {
        tokio::select! {
            () = leader.wait_for(|volume: &ClusterVolume| !volume.replaced_on.is_empty()) => {}
            () = leader.wait_for(ClusterClaim::has_left_anonymous_volume) => {}
        }

        for (name, node) in leader.control.replaced_copies() {
            if let Err(error) = leader.control.set_copy_aside(&name, &node, leader).await {
                tracing::warn!(volume = name, %node, error = chain(&error), "cannot set a replaced copy aside");
                tokio::time::sleep(SET_ASIDE_RETRY_DELAY).await;
            }
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

async fn carry_out_moves(leader: &Leader) {
    let (mut running, mut known) = (FuturesUnordered::new(), BTreeSet::<String>::new());
    loop {
        let seen = known.clone();
        tokio::select! {
            Some(id) = running.next() => drop(known.remove(&id)),
            () = leader.wait_for(|automation: &Automation| automation.moves.keys().any(|id| !seen.contains(id))) => {
                let moves = leader.view(|tables| Some(tables.automation()?.moves.clone())).unwrap_or_default();
                for id in moves.into_keys().filter(|id| known.insert(id.clone())) {
                    running.push(async move {
                        leader.control.carry_out_move(&id, leader).await;
                        leader.state.volume_work.forget(&id);
                        id
                    });
                }
            }
        }
    }
}

impl VolumeNodes for Leader {
    async fn examine(&self, node: &NodeId, volumes: &[String]) -> Result<VolumeFacts, VolumeStepError> {
        examine_on(&self.state, node, volumes.to_vec()).await
    }

    async fn step(&self, node: &NodeId, step: VolumeStep) -> Result<(), VolumeStepError> {
        take_step(&self.state, node, step).await.map(drop)
    }

    async fn copy(&self, id: &str, moving: &VolumeMove, pass: CopyPass) -> Result<u64, VolumeStepError> {
        let (title, total) = match pass {
            CopyPass::First { bytes } => ("Copying", bytes),
            CopyPass::Changes => ("Copying changes", 0),
            CopyPass::Last => ("Copying the rest", 0),
        };
        let sent = Arc::new(AtomicU64::new(0));
        for name in &moving.volumes {
            let (state, key, sent) = (self.state.clone(), id.to_owned(), sent.clone());
            let count = move |bytes: usize| {
                state.volume_work.report(&key, title, sent.fetch_add(bytes as u64, Ordering::Relaxed), total)
            };
            count(0);
            copy_pass(
                &self.state,
                (&moving.from, &moving.to),
                (id, name),
                matches!(pass, CopyPass::First { .. }),
                count,
            )
            .await?;
        }
        Ok(sent.load(Ordering::Relaxed))
    }

    fn report(&self, id: &str, state: &str) {
        self.state.volume_work.report(id, state, 0, 0);
    }
}

/// Requests the moves of volumes with `x-hoist-move: on-drain`.
async fn drain(leader: &Leader) {
    loop {
        leader.wait_for(|volume: &ClusterVolume| VolumeMove::is_on_drain(&volume.spec.labels) == Ok(true)).await;
        leader.wait_for(|node: &Node| node.spec.availability == Availability::Drain).await;
        let failed = leader.view(|tables| Some(tables.automation()?.failed_moves.clone())).unwrap_or_default();
        let mut refused = BTreeMap::new();
        for (name, nodes) in leader.control.volumes_to_drain() {
            if failed.get(&name).is_some_and(|failure| is_within(failure.at, DRAIN_RETRY_DELAY, leader.now())) {
                continue;
            }
            let why = match choose_target(leader, &name, &nodes).await {
                Ok(node) => leader.control.request_move(&name, node.as_str()).await.err().map(|error| chain(&error)),
                Err(why) => Some(why),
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

/// Returns a node that accepts a volume, or else tells users why there is none. It prefers the node of the services on the
/// same bridge, and then the one with the most free space.
async fn choose_target<'a>(leader: &Leader, name: &str, nodes: &'a [Node]) -> Result<&'a NodeId, String> {
    let conditions = join_all(nodes.iter().map(|node| hoist_api::condition_of(&leader.state, node))).await;
    let answers = nodes.iter().zip(conditions);
    let mut candidates: Vec<_> =
        answers.filter_map(|(node, condition)| Some((condition?.disk_free, &node.id))).collect();
    candidates.sort_by_cached_key(|(free, node)| (leader.control.count_cut_off(name, node), Reverse(*free)));

    let mut why = "no other node can take it and its services".to_owned();
    for (_, node) in candidates {
        match timeout(TARGET_CHECK_TIMEOUT, leader.control.check_move_target(name, node, leader)).await {
            Ok(Ok(())) => return Ok(node),
            Ok(Err(error)) => why = format!("no other node can take it and its services ({})", chain(&error)),
            Err(_) => tracing::info!(volume = name, %node, "a node has not said whether it can take a volume"),
        }
    }
    Err(why)
}
