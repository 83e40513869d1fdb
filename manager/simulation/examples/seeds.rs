//! Runs the simulation for many seeds: `cargo run --release -p hoist-simulation --example seeds -- --seeds 1000
//! [--from N] [--managers N] [--agents N] [--seconds N] [--lost-notes 1] [--moves 1] [--backups 1]`; one seed with its log:
//! `RUST_LOG=info … --seeds 1 --from N`. With `--repeats N`, a seed also fails unless it takes the same course N more times.
#![allow(clippy::print_stdout)] // it prints its results

use std::{
    env,
    process::ExitCode,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use hoist_simulation::{SimulationCounts, SimulationReport, SimulationSetup, run};

fn run_repeatedly(setup: &SimulationSetup, seed: u64, repeats: u64) -> Result<SimulationReport, String> {
    let first = run(setup, seed)?;
    for _ in 0..repeats {
        if run(setup, seed)? != first {
            return Err("took another course when it was repeated".into());
        }
    }
    Ok(first)
}

fn main() -> ExitCode {
    // Failures that are caused on purpose are not worth logging.
    if env::var_os("RUST_LOG").is_some() {
        tracing_subscriber::fmt::init();
    }
    let (mut setup, mut seeds, mut from) = (SimulationSetup::default(), 100, 1);
    let mut repeats = 0;
    let mut words = env::args().skip(1);
    while let Some(word) = words.next() {
        let Some(value) = words.next().and_then(|value| value.parse::<u64>().ok()) else {
            println!("{word} needs a number");
            return ExitCode::from(2);
        };
        match word.as_str() {
            "--seeds" => seeds = value,
            "--repeats" => repeats = value,
            "--from" => from = value,
            "--managers" => setup.managers = usize::try_from(value).unwrap_or(usize::MAX),
            "--agents" => setup.agents = usize::try_from(value).unwrap_or(usize::MAX),
            "--lost-notes" => setup.notes_get_lost = value > 0,
            "--backups" => setup.backs_up = value > 0,
            "--moves" => setup.moves_volume = value > 0,
            "--seconds" => setup.faults = Duration::from_secs(value),
            _ => {
                println!(
                    "unknown option {word}; there are --seeds, --from, --repeats, --managers, --agents, --lost-notes, --moves, --backups and --seconds"
                );
                return ExitCode::from(2);
            }
        }
    }
    let (next, sums, began) =
        (AtomicU64::new(from), Mutex::new((SimulationCounts::default(), Vec::new())), Instant::now());
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= from + seeds {
                        return;
                    }
                    let outcome = run_repeatedly(&setup, seed, repeats);
                    let mut sums = sums.lock().unwrap_or_else(PoisonError::into_inner);
                    match outcome {
                        Ok(report) => sums.0.add(report.counts),
                        Err(wrong) => {
                            println!("seed {seed}: {wrong}");
                            sums.1.push(seed);
                        }
                    }
                }
            });
        }
    });
    let (counts, failed) = sums.into_inner().unwrap_or_else(PoisonError::into_inner);
    let took = began.elapsed().as_secs_f64();
    println!(
        "{seeds} seeds in {took:.1} s: {} managers, {} agents, {} s of faults each; {} failed {failed:?}",
        setup.managers,
        setup.agents,
        setup.faults.as_secs(),
        failed.len(),
    );
    println!(
        "{} faults, {} changes of roles, {} clusters made anew, {} operations on registers, {} services, {} jobs, {} writes \
         in the logs",
        counts.faults, counts.roles, counts.forced, counts.operations, counts.services, counts.jobs, counts.writes
    );
    if failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
