//! Kills the leader, and measures when its successor declares each node down.
//!
//! No agent runs, so all other nodes resemble machines that are too busy to send heartbeats: only their kernels
//! respond.

use std::{collections::BTreeSet, rc::Rc, time::Duration};

use hoist_proto::spec::{Cluster, ClusterSpec, Node, NodeState};
use hoist_store::StoreError;
use tokio::time::{Instant, sleep};

use crate::{SimulationSetup, world::SimulatedCluster};

const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// A timeout that is longer than any node may stay silent.
const DETECTION_TIMEOUT: Duration = Duration::from_secs(30);

/// How the leader fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaderLossKind {
    /// The leader's machine loses power.
    Machine,
    /// The leader's daemon stops working, but its machine's kernel still responds.
    Program,
}

/// The simulated time from the loss until nodes were declared down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FailureDetectionTimes {
    pub leader: Duration,
    /// The time until the first node other than the leader was declared down.
    pub another: Duration,
}

pub(crate) async fn run(
    setup: &SimulationSetup,
    seed: u64,
    loss: LeaderLossKind,
) -> Result<FailureDetectionTimes, String> {
    let world = SimulatedCluster::new(setup, seed);
    let declared = lose(&world, loss).await;
    hoist_proto::id::set_thread_seed(None);
    declared
}

async fn lose(world: &Rc<SimulatedCluster>, loss: LeaderLossKind) -> Result<FailureDetectionTimes, String> {
    world.bootstrap().await?;
    let leading =
        || world.machines.iter().find_map(|m| Some((m, m.running_manager().filter(|r| r.leadership.leads())?)));
    let (lost, reached) = leading().ok_or("no manager is the leader")?;
    let as_usual = reached.store.update(|tx| {
        if let Some(id) = tx.cluster().map(|cluster| cluster.id.clone()) {
            tx.modify::<Cluster>(&id, |cluster| cluster.spec.heartbeat = ClusterSpec::default().heartbeat)?;
        }
        let nodes: Vec<_> = tx.nodes().iter().map(|node| node.id.clone()).collect();
        nodes.iter().try_for_each(|id| tx.modify::<Node>(id, |node| node.status.state = NodeState::Ready))
    });
    as_usual.await.map_err(|error: StoreError| error.to_string())?;
    if loss == LeaderLossKind::Machine {
        for manager in world.machines.iter().filter_map(|machine| machine.running_manager()) {
            manager.dispatcher.simulate_lost(BTreeSet::from([lost.node.clone()]));
        }
    }
    lost.power_off(&world.chance).await;
    let began = Instant::now();
    let (mut leader, mut another) = (None, None);
    while began.elapsed() < DETECTION_TIMEOUT {
        sleep(POLL_INTERVAL).await;
        let Some((_, successor)) = leading() else { continue };
        successor.store.view(|tables| {
            for node in tables.nodes().iter().filter(|node| node.status.state == NodeState::Down) {
                let declared = if node.id == lost.node { &mut leader } else { &mut another };
                declared.get_or_insert(began.elapsed());
            }
        });
        if let (Some(leader), Some(another)) = (leader, another) {
            return Ok(FailureDetectionTimes { leader, another });
        }
    }
    Err(format!("silent nodes are not declared down: the leader after {leader:?}, another one after {another:?}"))
}
