//! Sends signals to the script of a job, or to all its processes.

use std::{path::Path, time::Duration};

use hoist_proto::spec::JobBatch;
use hoist_runtime::cgroup::{Cgroup, CgroupPath};

use crate::{ContainerStatus, Engine, EngineError, Result, exec::RunningExec, model::ExecSpec, record::signal_number};

const HELPER_TIMEOUT: Duration = Duration::from_secs(20);
const MAX_HELPER_OUTPUT_BYTES: usize = 4096;
/// The signal may end the job, which takes its sender along.
const KILLED_EXIT_CODE: i32 = 128 + libc::SIGKILL;

/// The processes of a job that get a signal. Without a script, it is always the container's first process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JobSignalTarget {
    /// Those to which the first process passes it on.
    Programs,
    Script,
    All,
}

impl Engine {
    /// Sends a signal to processes in the container of a job.
    ///
    /// # Errors
    /// `Conflict` if the container is not running, or is frozen and the signal is for its script.
    #[hoist_toolbox::boxed]
    pub async fn signal_job(&self, name: &str, signal: &str, target: JobSignalTarget) -> Result<()> {
        let number = signal_number(signal)?;
        let handle = self.inner.registry.find(name)?;
        let program = handle.record().spec.command.iter().flatten().next().cloned();
        let helper = program.filter(|program| Path::new(program).ends_with(JobBatch::HELPER_NAMES[0]));

        let whom = match (target, number) {
            (_, libc::SIGKILL) => None,
            (JobSignalTarget::Script, _) => Some("script"),
            // The first process cannot pass SIGSTOP on.
            (JobSignalTarget::All, _) | (_, libc::SIGSTOP | libc::SIGCONT) => Some("all"),
            (JobSignalTarget::Programs, _) => None,
        };
        // Signalling a whole cgroup would thaw a suspended job.
        let runs_under_init = handle.status() == ContainerStatus::Running && handle.record().has_init();
        if helper.is_none() && runs_under_init && matches!(number, libc::SIGSTOP | libc::SIGCONT) {
            // Only the init process would stop.
            let path = self.inner.cgroup_path(&handle.record());
            return Ok(hoist_toolbox::blocking(move || Cgroup::open(&CgroupPath::new(path)?)?.kill_all(number)).await?);
        }

        let Some((helper, whom)) = helper.zip(whom) else { return self.kill(name, Some(signal)).await };

        let failure = |why: &str| EngineError::Conflict(format!("cannot send signal {signal}: {why}"));
        let spec = ExecSpec {
            command: vec![helper, "--send".to_owned(), number.to_string(), whom.to_owned()],
            working_dir: Some("/".to_owned()),
            ..ExecSpec::default()
        };
        let send = async {
            if handle.status() != ContainerStatus::Running {
                return Err(failure("the job is suspended or has ended"));
            }

            match RunningExec::start(&self.inner, &handle, &spec, false).await?.finish(MAX_HELPER_OUTPUT_BYTES).await {
                Ok((0 | KILLED_EXIT_CODE, _)) => Ok(()),
                Ok((_, output)) => Err(failure(output.trim_end())),
                Err(error) => Err(error),
            }
        };

        match tokio::time::timeout(HELPER_TIMEOUT, send).await {
            // The job may be at its limit of processes, or have the helper of an earlier version.
            Ok(Err(_)) if target != JobSignalTarget::Script => self.kill(name, Some(signal)).await,
            Ok(sent) => sent,
            Err(_) => Err(failure("the job's container does not respond; cancel the job instead")),
        }
    }
}
