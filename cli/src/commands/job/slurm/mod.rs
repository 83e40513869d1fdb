//! Slurm's commands, for scripts and programs that call them: `hoist sbatch`, or links with these names to `hoist`.

mod accounts;
mod fields;
mod getopt;
mod json;
mod node_json;
mod reservations;
mod sacct;
mod scancel;
mod scontrol;
mod seff;
mod sinfo;
mod squeue;
mod srun;
mod submit;
mod table;

use std::{path::Path, process::Command};

use hoist_docker::{JOB_CONTAINER_HEADER, JOB_TOKEN_HEADER};
use hoist_proto::spec::JobBatch;
pub use scontrol::command;

use crate::{CommandResult, Context, Exit, args::job::SlurmArgs, failure::Failure};

/// The names under which the binary acts as a Slurm command.
pub const SLURM_COMMAND_NAMES: [&str; 11] =
    ["sbatch", "srun", "salloc", "squeue", "sinfo", "scancel", "sacct", "scontrol", "sacctmgr", "sshare", "seff"];

/// The version of Slurm that is reported to programs, and whose options are supported.
const SLURM_VERSION: &str = "slurm 24.11.0";

/// Returns the job's own command of this name, inside a job on the node's files. A login shell resets the path, and then
/// finds the node's link to Hoist, which would submit a job where `srun` should start a step.
pub fn command_of_job(name: &str) -> Option<Command> {
    Some(Path::new(JobBatch::NODE_HELPER_DIR).join(name)).filter(|path| path.exists()).map(Command::new)
}

/// Runs one of Slurm's commands.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, name: &str, args: SlurmArgs) -> CommandResult {
    let mut client = cx.client.clone().with_header(JOB_CONTAINER_HEADER);
    if let Some(token) = super::job_token() {
        client = client
            .with_header_value(JOB_TOKEN_HEADER, &token)
            .ok_or_else(|| Failure::new("the job's token is invalid"))?;
    }
    let cx = &Context { client, ..cx.clone() };
    let words = args.words;
    if ["--version", "-V"].iter().any(|word| words.first().is_some_and(|first| first == word)) {
        cx.printer.line(SLURM_VERSION)?;
        return Ok(Exit::OK);
    }
    match name {
        "sbatch" => Box::pin(submit::sbatch(cx, words)).await,
        "srun" => Box::pin(srun::srun(cx, words)).await,
        "salloc" => Box::pin(srun::salloc(cx, words)).await,
        "squeue" => squeue::run(cx, &words).await,
        "sinfo" => sinfo::run(cx, &words).await,
        "scancel" => scancel::run(cx, &words).await,
        "sacct" => sacct::run(cx, &words).await,
        "sacctmgr" => accounts::sacctmgr(cx, &words).await,
        "sshare" => accounts::sshare(cx, &words).await,
        "seff" => seff::run(cx, &words).await,
        _ => scontrol::run(cx, &words).await,
    }
}
