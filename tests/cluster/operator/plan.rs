//! Chooses the steps. They depend only on the seed, so that a failure can be repeated.

use fastrand::Rng;

use super::{MANAGERS, NODES, WORKERS, all_kinds::MOVABLE};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Quality {
    Good,
    Crashing,
    Unhealthy,
}

#[derive(Debug, Clone, Copy)]
pub enum Target {
    Node(&'static str),
    /// The node on which a service ran at the beginning of the round.
    NodeOf(&'static str),
}

#[derive(Debug, Clone, Copy)]
pub enum Step {
    Up { on: &'static str },
    Release { quality: Quality, on: &'static str },
    Rollback,
    RollbackProject,
    Scale(usize),
    PullEverywhere,
    Drain(Target),
    Prune(Target),
    Job(Target),
    BackupJob,
    BackupContainer(Target),
    BackUpAndRestore,
    MoveDatabase(Target),
    UpdateAllKinds { starts_first: bool, on: &'static str },
    MoveKind { service: &'static str, to: Target },
    StopSession,
    RestartDaemon(Target),
    StopDaemon(Target),
    PowerCut(Target),
    Reboot(Target),
    RebootAll,
    Disconnect(Target),
    DisconnectFromManagers(Target),
    Rejoin(&'static str),
    WaitSeconds(u64),
}

/// Returns the steps between two repairs. At most one changes the release, so that a rollback has a good one to return
/// to.
pub fn round(rng: &mut Rng) -> Vec<Step> {
    let mut steps = Vec::new();
    for _ in 0..rng.usize(2..=4) {
        let target = target(rng);
        steps.extend(if rng.bool() { maintenance(rng, target) } else { fault(rng, target) });
    }
    if rng.u8(..3) > 0 {
        let quality = [Quality::Good, Quality::Good, Quality::Crashing, Quality::Unhealthy][rng.usize(..4)];
        let release = match rng.u8(..6) {
            0 => Step::Rollback,
            1 => Step::RollbackProject,
            _ => Step::Release { quality, on: manager(rng) },
        };
        steps.insert(rng.usize(..=steps.len()), release);
    }
    steps
}

fn maintenance(rng: &mut Rng, target: Target) -> Vec<Step> {
    match rng.u8(..17) {
        0 => vec![Step::Up { on: manager(rng) }],
        1 => vec![Step::Scale(rng.usize(1..=4))],
        2 => vec![Step::Drain(target), Step::WaitSeconds(rng.u64(..4)), Step::Prune(target)],
        3 => vec![Step::Prune(target)],
        4 => vec![Step::Job(target)],
        5 => vec![Step::BackupJob],
        6 => vec![Step::BackupContainer(target)],
        7 => vec![Step::PullEverywhere],
        8 => vec![Step::BackUpAndRestore],
        9 | 10 => vec![Step::MoveDatabase(target)],
        11 | 12 => vec![Step::UpdateAllKinds { starts_first: rng.bool(), on: manager(rng) }],
        13 | 14 => vec![Step::MoveKind { service: MOVABLE[rng.usize(..MOVABLE.len())], to: target }],
        15 => vec![Step::StopSession],
        _ => vec![Step::Rejoin(WORKERS[rng.usize(..WORKERS.len())])],
    }
}

fn fault(rng: &mut Rng, target: Target) -> Vec<Step> {
    let fault = match rng.u8(..11) {
        0 => Step::RestartDaemon(target),
        1 => Step::StopDaemon(target),
        2 | 3 => Step::PowerCut(target),
        4 => Step::Reboot(target),
        5 => Step::RebootAll,
        6..=8 => Step::Disconnect(target),
        _ => Step::DisconnectFromManagers(target),
    };
    // A node counts as down after four seconds, so some faults end before that and some after.
    let job = rng.bool().then_some(Step::Job(target));
    job.into_iter().chain([fault, Step::WaitSeconds(rng.u64(..9))]).collect()
}

fn target(rng: &mut Rng) -> Target {
    match rng.u8(..4) {
        0 => Target::NodeOf("db"),
        1 => Target::NodeOf("writer"),
        _ => Target::Node(NODES[rng.usize(..NODES.len())]),
    }
}

fn manager(rng: &mut Rng) -> &'static str {
    MANAGERS[rng.usize(..MANAGERS.len())]
}
