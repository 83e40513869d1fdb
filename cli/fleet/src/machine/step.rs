//! Runs `step.sh` on a machine, and follows it. The step goes on if the connection is lost.

use std::time::Duration;

use super::{Installation, Machine, MachineError, stored_path};
use crate::{progress::ProgressLine, release::Release};

const STEP_SCRIPT: &str = include_str!("step.sh");

#[derive(Debug)]
pub(crate) enum Step<'a> {
    /// Starts the daemon, unless it runs.
    Start,
    Restart,
    /// Installs a staged release on a machine that has none.
    Install(&'a Release),
    /// Replaces an installation by a staged release, and restores it if the new daemon does not become ready.
    Replace {
        installation: &'a Installation,
        release: &'a Release,
        /// The paths of the new package and of the earlier one, if a package manager owns the binary.
        packages: Option<(String, String)>,
        readiness: Readiness<'a>,
    },
}

/// When a daemon counts as ready.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Readiness<'a> {
    Answers,
    /// It is connected to its leader.
    InCluster {
        unlock_key: Option<&'a str>,
    },
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum StepError {
    #[error(transparent)]
    Machine(#[from] MachineError),
    #[error("{0}")]
    Failed(String),
    #[error("it has its earlier release back, because {0}")]
    Restored(String),
    #[error("the earlier release does not work either; see /var/lib/hoist-releases/step.log there: {0}")]
    Broken(String),
    #[error("the installation was interrupted there; repeat the command: {0}")]
    Interrupted(String),
}

impl Machine {
    /// Returns when the daemon is ready. It may take `timeout` for that.
    pub(crate) async fn take(
        &mut self,
        step: Step<'_>,
        timeout: Duration,
        line: &ProgressLine<'_>,
    ) -> Result<(), StepError> {
        let unlock_key = match &step {
            Step::Replace { readiness: Readiness::InCluster { unlock_key }, .. } => unlock_key.unwrap_or_default(),
            _ => "",
        };
        let (action, operands) = match step {
            Step::Start => ("start", Vec::new()),
            Step::Restart => ("restart", Vec::new()),
            Step::Install(release) => ("install", vec![stored_path(&release.id(), "")]),
            Step::Replace { installation, release, packages, readiness } => {
                let action = if matches!(readiness, Readiness::Answers) { "replace" } else { "upgrade" };
                let paths = [stored_path(&release.id(), ""), installation.binary.clone()];
                (action, paths.into_iter().chain(packages.into_iter().flat_map(<[String; 2]>::from)).collect())
            }
        };

        let seconds = timeout.as_secs().to_string();
        let mut arguments = vec![unlock_key, action, &seconds];
        arguments.extend(operands.iter().map(String::as_str));

        self.upload_bytes("step.sh", STEP_SCRIPT.as_bytes()).await?;
        self.run("begin the installation", "start_step", &arguments).await?;

        // Installing and restoring each have the timeout, and each may have to stop a daemon that hangs.
        let limit = timeout * 2 + Duration::from_mins(5);
        tokio::time::timeout(limit, self.follow_step(line)).await.map_err(|_| MachineError::Silent(limit))?
    }

    async fn follow_step(&mut self, line: &ProgressLine<'_>) -> Result<(), StepError> {
        loop {
            let answer = self.run("follow the installation", "await_step", &[]).await?;
            let log = answer.message();

            match answer.fact("outcome") {
                Some("done") => return Ok(()),
                Some("failed") => return Err(StepError::Failed(log)),
                Some("restored") => return Err(StepError::Restored(log)),
                Some("broken") => return Err(StepError::Broken(log)),
                Some(_) => return Err(StepError::Interrupted(log)),
                None => line.working(answer.fact("phase").filter(|phase| !phase.is_empty()).unwrap_or("starting")),
            }
        }
    }
}
