//! Chooses the steps. They depend only on the seed, so that a failure can be repeated.

use fastrand::Rng;

use super::{
    MANAGERS, NODES, WORKERS,
    all_kinds::{MOVABLE, RESTORABLE},
};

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

/// A step that begins with all machines running and connected.
#[derive(Debug, Clone, Copy)]
pub enum Recovery {
    ForceNewCluster(&'static str),
    RestoreSnapshot(&'static str),
    RestoreInPlace(&'static str),
    SwitchLock,
    Demote(&'static str),
    ChangeAddress(Target),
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
    RotateRoot,
    Recover(Recovery),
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
        steps.insert(rng.usize(..=steps.len()), recovery(rng));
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

fn recovery(rng: &mut Rng) -> Step {
    Step::Recover(match rng.u8(..7) {
        0 => Recovery::ForceNewCluster(manager(rng)),
        1 => Recovery::RestoreSnapshot(manager(rng)),
        2 => Recovery::RestoreInPlace(RESTORABLE[rng.usize(..RESTORABLE.len())]),
        3 => Recovery::SwitchLock,
        4 => Recovery::Demote(manager(rng)),
        5 => Recovery::ChangeAddress(target(rng)),
        _ => return Step::RotateRoot,
    })
}

/// Returns rounds with every kind of recovery, which a few random ones would not have.
pub fn all_recoveries() -> Vec<Vec<Step>> {
    let database = Target::NodeOf("db");
    vec![
        vec![Step::Recover(Recovery::RestoreInPlace("below")), Step::RebootAll],
        vec![Step::Recover(Recovery::SwitchLock), Step::PowerCut(database), Step::RotateRoot],
        vec![Step::Recover(Recovery::ForceNewCluster("m2"))],
        vec![Step::Recover(Recovery::RestoreSnapshot("m3"))],
        vec![Step::Recover(Recovery::ChangeAddress(database)), Step::Recover(Recovery::Demote("m1"))],
    ]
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
