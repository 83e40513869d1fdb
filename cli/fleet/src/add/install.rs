//! Brings a machine to the point where a suitable daemon runs on it.

use std::time::Duration;

use hoist_args::node::NodeRole;

use super::{
    AddError,
    candidate::{Candidate, Destination, Membership, Software},
    options::AddOptions,
};
use crate::{
    machine::{DaemonProcess, Readiness, Step},
    progress::ProgressLine,
    release::{FileKind, Release},
    replacement::Replacement,
};

const START_TIMEOUT: Duration = Duration::from_mins(2);
/// The parts of `system check` without which a node cannot work. Other problems are warnings.
const ESSENTIAL_PARTS: [&str; 3] = ["kernel", "storage", "ports"];

/// Afterwards, the candidate's membership is known.
pub(super) async fn prepare(
    candidate: &mut Candidate,
    options: &AddOptions,
    destination: &Destination,
    release: Option<&Release>,
    line: &ProgressLine<'_>,
) -> Result<(), AddError> {
    let installation = candidate.survey.installation.clone();
    if installation.as_ref().is_some_and(|found| found.is_complete && found.daemon == DaemonProcess::Stopped) {
        // Only its daemon can tell whether the machine is in use, and that must be known before anything is replaced.
        candidate.machine.take(Step::Start, START_TIMEOUT, line).await?;
        candidate.check_membership(destination).await?;
    }

    let is_member = matches!(candidate.membership, Membership::Member(_));
    match installation {
        Some(installation) if candidate.software == Software::Keep || is_member => {
            if !is_member {
                check_fitness(candidate, &installation.binary, options, destination, line).await?;
            }

            if write_settings(candidate, options).await? {
                candidate.machine.take(Step::Restart, START_TIMEOUT, line).await?;
            }
        }
        _ => install(candidate, options, destination, release.ok_or(AddError::NoRelease)?, line).await?,
    }

    // The machine may have had data without a binary.
    candidate.check_membership(destination).await
}

async fn install(
    candidate: &mut Candidate,
    options: &AddOptions,
    destination: &Destination,
    release: &Release,
    line: &ProgressLine<'_>,
) -> Result<(), AddError> {
    let installation = candidate.survey.installation.clone();
    let architecture = candidate.survey.architecture.clone();
    let is_manager = options.role == NodeRole::Manager;

    let machine = &mut candidate.machine;
    let (binary, step) = if let Some(installation) = &installation {
        let replacement = Replacement::plan(machine, installation, &architecture, release, None).await?;
        let binary = replacement.stage(machine, is_manager, line).await?;
        (
            binary,
            Step::Replace { installation, release, packages: replacement.packages()?, readiness: Readiness::Answers },
        )
    } else {
        let archive = release.manifest.file(FileKind::Archive, &architecture)?;
        let others: Vec<_> = release.manifest.files.iter().filter(|_| is_manager).collect();
        (machine.stage(release, archive, &others, line).await?, Step::Install(release))
    };

    if let Err(error) = check_fitness(candidate, &binary, options, destination, line).await {
        // The first error is the one that matters; a file that stays is used by the next attempt.
        let _ = candidate.machine.discard(release).await;
        return Err(error);
    }

    write_settings(candidate, options).await?;
    Ok(candidate.machine.take(step, START_TIMEOUT, line).await?)
}

/// Checks the machine and its settings with the binary that it is going to run.
async fn check_fitness(
    candidate: &mut Candidate,
    binary: &str,
    options: &AddOptions,
    destination: &Destination,
    line: &ProgressLine<'_>,
) -> Result<(), AddError> {
    line.working("checking the machine");
    let machine = &mut candidate.machine;
    let settings = options.settings.as_ref();
    machine.validate_settings(binary, settings.map(|settings| settings.text.as_str())).await?;

    if let Some(existing) = destination.as_existing()
        && !machine.supports_protocol(binary, existing.swarm.protocol).await?
    {
        return Err(AddError::OldRelease(existing.swarm.protocol));
    }

    for problem in machine.problems(binary, settings.and_then(|settings| settings.data_root.as_deref())).await? {
        if ESSENTIAL_PARTS.contains(&problem.part.as_str()) {
            return Err(AddError::Unfit { text: problem.text, remedy: problem.remedy });
        }
        line.warn(&format!("{}: {}; to fix it: {}", problem.part, problem.text, problem.remedy));
    }
    Ok(())
}

/// Returns whether a running daemon has to be restarted for its settings.
async fn write_settings(candidate: &mut Candidate, options: &AddOptions) -> Result<bool, AddError> {
    let Some(settings) = &options.settings else { return Ok(false) };
    if candidate.survey.settings_digest.is_none() {
        candidate.machine.write_settings(&settings.text).await?;
        return Ok(true);
    }

    // An interrupted command may have written them without the restart.
    Ok(candidate.membership == Membership::Outside)
}
