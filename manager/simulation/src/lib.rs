//! A cluster in simulated time: the managers' real raft, store, orchestrator, allocator, scheduler, queue and
//! dispatcher, and the agents' real sessions, workers and drivers, on disks, clocks and a network that fail at random.
//! Only the containers have no processes. Clients check that the cluster keeps its promises.
//!
//! [`run`] simulates one seed. Everything happens on one thread whose only clock is tokio's paused one, and all
//! randomness follows from the seed: a seed that fails will fail again, and its log shows why.
//!
//! Managers are demoted and promoted, lose power, their disks and their logs, and are upgraded to newer versions one by
//! one. Sometimes a majority is destroyed, and the cluster is recovered from the surviving managers' logs.
//!
//! These invariants always hold: there is one leader per term, no address and no device is assigned twice, and nothing
//! runs twice on nodes that have their assignments; `data` adds the rules for jobs and volumes. These hold at the end
//! of a run: reads and writes were linearizable ([`linear`]), all managers have the same tables, acknowledged writes
//! are present, all jobs have finished, exactly the desired tasks are running, and exactly the expected managers are
//! voters.
#![forbid(unsafe_code)]

mod agent;
mod backup_model;
mod backups;
mod check;
mod claims;
mod client;
mod clock;
mod connection;
mod containers;
mod data;
mod faults;
mod leader_loss;
pub mod linear;
mod machine;
mod membership;
mod moves;
mod network;
mod randomness;
mod volume;
mod world;

use std::time::Duration;

pub use leader_loss::{FailureDetectionTimes, LeaderLossKind};
pub use world::SimulationCounts;

/// The size of a cluster, and how long faults occur.
#[derive(Debug, Clone)]
pub struct SimulationSetup {
    pub managers: usize,
    pub agents: usize,
    pub faults: Duration,
    /// Whether disks acknowledge syncs without performing them; such a run must fail.
    pub disks_lie: bool,
    /// Whether some change notifications to the leader's control loops are dropped. The loops must find the changes by
    /// themselves.
    pub notes_get_lost: bool,
    /// Whether the database's volume is moved between the agents all the time.
    pub moves_volume: bool,
    /// Whether services are backed up and restored all the time.
    pub backs_up: bool,
    /// The chance, in thousandths, that most managers are destroyed in the end, and the cluster is recovered from the rest.
    pub majority_loss_permille: u32,
}

impl Default for SimulationSetup {
    fn default() -> Self {
        Self {
            managers: 3,
            agents: 4,
            faults: Duration::from_secs(60),
            disks_lie: false,
            notes_get_lost: false,
            moves_volume: false,
            backs_up: false,
            majority_loss_permille: 300,
        }
    }
}

/// The results of a successful run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SimulationReport {
    /// A fingerprint of the run's events, which is identical in every run of the same seed.
    pub fingerprint: u64,
    pub counts: SimulationCounts,
}

/// Simulates one seed.
///
/// # Errors
/// Returns the invariant that was violated.
pub fn run(setup: &SimulationSetup, seed: u64) -> Result<SimulationReport, String> {
    simulate(async {
        let world = world::SimulatedCluster::new(setup, seed);
        world.run(setup).await.map(|(fingerprint, counts)| SimulationReport { fingerprint, counts })
    })
}

/// Simulates the loss of the leader in a cluster with the default settings.
///
/// # Errors
/// Fails if the cluster does not form, or if silent nodes are never declared down.
pub fn lose_leader(setup: &SimulationSetup, seed: u64, loss: LeaderLossKind) -> Result<FailureDetectionTimes, String> {
    simulate(leader_loss::run(setup, seed, loss))
}

fn simulate<T>(work: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .map_err(|error| error.to_string())?;
    tokio::task::LocalSet::new().block_on(&runtime, work)
}
