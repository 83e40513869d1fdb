//! Runs a few seeds with every test run; use the `seeds` example for many more.
#![allow(clippy::unwrap_used)]

use std::{ops::RangeInclusive, thread, time::Duration};

use hoist_simulation::{Counts, Loss, Setup, lose_leader, run};

fn short() -> Setup {
    Setup { faults: Duration::from_secs(10), ..Setup::default() }
}

/// Runs the seeds side by side, so that a test takes as long as one of them.
fn all_hold(setup: &Setup, seeds: RangeInclusive<u64>) -> Counts {
    let mut seen = Counts::default();
    thread::scope(|scope| {
        let runs: Vec<_> = seeds.map(|seed| (seed, scope.spawn(move || run(setup, seed)))).collect();
        for (seed, run) in runs {
            seen.add(run.join().unwrap().unwrap_or_else(|wrong| panic!("seed {seed}: {wrong}")).counts);
        }
    });
    seen
}

#[test]
fn some_seeds_hold() {
    let seen = all_hold(&short(), 4..=6);
    assert!(seen.faults > 0 && seen.forced > 0 && seen.jobs > 0 && seen.operations > 0, "{seen:?}");
}

#[test]
fn five_managers_hold() {
    let seen = all_hold(&Setup { managers: 5, ..short() }, 5..=6);
    assert!(seen.roles > 0 && seen.forced > 0, "{seen:?}");
}

#[test]
fn a_seed_can_be_run_again() {
    let [first, again, other] = thread::scope(|scope| {
        [4, 4, 5].map(|seed| scope.spawn(move || run(&short(), seed).unwrap())).map(|run| run.join().unwrap())
    });
    assert_eq!(first, again);
    assert_ne!(first.fingerprint, other.fingerprint);
}

/// The managers' loops follow the store's changes. What they do not hear of, they find when they look at everything.
#[test]
fn changes_that_no_loop_hears_of_are_made_up_for() {
    let seen = all_hold(&Setup { notes_get_lost: true, ..short() }, 4..=6);
    assert!(seen.lost_notes > 10, "{seen:?}");
}

/// The times are simulated ones, and the same in every run. Starting the tasks elsewhere takes the rest of five seconds.
#[test]
fn a_lost_leader_is_down_in_time_and_busy_machines_are_not() {
    let three_heartbeats = Duration::from_secs(15);
    for (managers, seed) in [(3, 1), (3, 2), (3, 3), (5, 4), (5, 5)] {
        let setup = Setup { managers, ..Setup::default() };
        let lost = lose_leader(&setup, seed, Loss::Machine).unwrap();
        assert!(lost.leader < Duration::from_millis(4500) && lost.another >= three_heartbeats, "seed {seed}: {lost:?}");
        let busy = lose_leader(&setup, seed, Loss::Program).unwrap();
        assert!(busy.leader.min(busy.another) >= three_heartbeats, "seed {seed}: {busy:?}");
    }
}

/// A check that does not find a known fault would be worthless.
#[test]
fn disks_that_lie_are_found() {
    let setup = Setup { disks_lie: true, faults: Duration::from_secs(30), ..Setup::default() };
    assert!((1..=20).any(|seed| run(&setup, seed).is_err()), "twenty runs on disks that lie went well");
}
