//! A random operator: deploys releases, maintains nodes and causes faults in a lab, and checks the guarantees of
//! docs/guides/recovery.md after each step and after each repair. `tests/soak` runs it with more seeds.

mod all_kinds;
mod checks;
mod client;
mod plan;
mod project;
mod steps;

use std::{
    panic::{self, AssertUnwindSafe},
    thread,
};

use client::Client;
use plan::Step;
use steps::Operator;

use crate::support::disk::TestDisk;

const MANAGERS: [&str; 3] = ["m1", "m2", "m3"];
const WORKERS: [&str; 2] = ["w1", "w2"];
const NODES: [&str; 5] = ["m1", "m2", "m3", "w1", "w2"];

#[test]
fn the_guarantees_hold_with_random_steps() {
    let number = |name: &str| std::env::var(name).ok().map(|text| text.parse::<u64>().expect(name));
    let seed = number("HOIST_OPERATOR_SEED").unwrap_or(1);
    let mut rng = fastrand::Rng::with_seed(seed);

    let rounds = (0..number("HOIST_OPERATOR_ROUNDS").unwrap_or(3)).map(|_| plan::round(&mut rng));
    try_rounds(&format!("tests/soak --seed {seed}"), rounds.collect());
}

#[test]
fn the_guarantees_hold_with_every_kind_of_recovery() {
    try_rounds("the plan", plan::all_recoveries());
}

fn try_rounds(name: &str, rounds: Vec<Vec<Step>>) {
    let mut history = Vec::new();
    let result = panic::catch_unwind(AssertUnwindSafe(|| operate(rounds, &mut history)));
    assert!(result.is_ok(), "{name} failed after:\n{}", history.join("\n"));
}

fn operate(rounds: Vec<Vec<Step>>, history: &mut Vec<String>) {
    let lab = project::start_lab();
    let _shared = TestDisk::fuse(&lab.path().join("shared"));
    let client = Client::default();
    let mut operator = Operator::deploy(&lab, &client);
    thread::scope(|scope| {
        let _writing = client.start(scope, &lab);
        for (round, steps) in (1..).zip(rounds) {
            for step in steps {
                history.push(format!("round {round}: {step:?}"));
                history.extend(operator.take(step).map(|remark| format!("    {remark}")));
                checks::assert_safe(&lab, &client);
            }
            history.push(format!("round {round}: repair"));
            operator.repair();
            checks::assert_safe(&lab, &client);
        }
    });
}
