//! Runs a few seeds with every test run; use the `seeds` example for many more.
#![allow(clippy::unwrap_used)]

use std::{ops::RangeInclusive, thread, time::Duration};

use hoist_simulation::{LeaderLossKind, SimulationCounts, SimulationSetup, lose_leader, run};

fn short() -> SimulationSetup {
    SimulationSetup { faults: Duration::from_secs(10), ..SimulationSetup::default() }
}

/// Runs the seeds in parallel, so that a test takes only as long as one seed.
///
/// A change of the managers' timing changes what a seed does. If a test then misses an event that it asserts, add a
/// seed that has it.
fn all_hold(setup: &SimulationSetup, seeds: RangeInclusive<u64>) -> SimulationCounts {
    let mut seen = SimulationCounts::default();
    thread::scope(|scope| {
        let runs: Vec<_> = seeds.map(|seed| (seed, scope.spawn(move || run(setup, seed)))).collect();
        for (seed, run) in runs {
            seen.add(run.join().unwrap().unwrap_or_else(|wrong| panic!("seed {seed}: {wrong}")).counts);
        }
    });
    seen
}

#[test]
fn invariants_hold_for_sample_seeds() {
    let seen = all_hold(&short(), 1..=3);
    assert!(seen.faults > 0 && seen.jobs > 0 && seen.operations > 0, "{seen:?}");
}

#[test]
fn invariants_hold_after_the_loss_of_the_majority() {
    let seen = all_hold(&SimulationSetup { majority_loss_permille: 1000, ..short() }, 4..=4);
    assert_eq!(seen.forced, 1);
}

#[test]
fn invariants_hold_with_five_managers() {
    let mut seen = all_hold(&SimulationSetup { managers: 5, ..short() }, 2..=6);
    seen.add(all_hold(&SimulationSetup { managers: 5, majority_loss_permille: 1000, ..short() }, 7..=7));
    assert!(seen.roles > 0 && seen.forced > 0, "{seen:?}");
}

#[test]
fn a_moving_volume_has_one_writable_copy_with_every_write() {
    let seen = all_hold(&SimulationSetup { moves_volume: true, faults: Duration::from_secs(20), ..short() }, 1..=3);
    assert!(seen.moves > 0 && seen.faults > 0, "{seen:?}");
}

#[test]
fn backups_show_one_moment_and_good_ones_stay_and_restores_tell_the_truth() {
    let setup = SimulationSetup { backs_up: true, moves_volume: true, faults: Duration::from_secs(30), ..short() };
    let seen = all_hold(&setup, 1..=3);
    assert!(seen.restores > 0 && seen.drilled_backups > 0 && seen.removed_backups > 0 && seen.faults > 0, "{seen:?}");
}

/// In a short run, tasks rarely wait for the same event, so the order in which they wake does not show.
#[test]
fn same_seed_reproduces_the_run() {
    let [first, again, other] = thread::scope(|scope| {
        [4, 4, 5]
            .map(|seed| scope.spawn(move || run(&SimulationSetup::default(), seed).unwrap()))
            .map(|run| run.join().unwrap())
    });
    assert_eq!(first, again);
    assert_ne!(first.fingerprint, other.fingerprint);
}

/// The managers' control loops follow the store's changes. A full scan finds the changes whose notifications were lost.
#[test]
fn control_loops_recover_from_lost_notifications() {
    let seen = all_hold(&SimulationSetup { notes_get_lost: true, ..short() }, 4..=6);
    assert!(seen.lost_notes > 10, "{seen:?}");
}

/// The times are simulated ones, and the same in every run. Starting the tasks elsewhere takes the rest of five seconds.
#[test]
fn lost_leader_is_declared_down_quickly_but_busy_nodes_are_not() {
    let three_heartbeats = Duration::from_secs(15);
    for (managers, seed) in [(3, 1), (3, 2), (3, 3), (5, 4), (5, 5)] {
        let setup = SimulationSetup { managers, ..SimulationSetup::default() };
        let lost = lose_leader(&setup, seed, LeaderLossKind::Machine).unwrap();
        assert!(lost.leader < Duration::from_millis(4500) && lost.another >= three_heartbeats, "seed {seed}: {lost:?}");
        let busy = lose_leader(&setup, seed, LeaderLossKind::Program).unwrap();
        assert!(busy.leader.min(busy.another) >= three_heartbeats, "seed {seed}: {busy:?}");
    }
}

/// A check that does not find a known fault would be worthless.
#[test]
fn disks_that_ignore_syncs_are_detected() {
    let setup = SimulationSetup { disks_lie: true, faults: Duration::from_secs(30), ..SimulationSetup::default() };
    assert!((1..=20).any(|seed| run(&setup, seed).is_err()), "twenty runs on disks that lie went well");
}
