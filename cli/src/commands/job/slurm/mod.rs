//! Slurm's commands, for scripts and programs that call them: `hoist sbatch`, or links with these names to `hoist`.

mod accounts;
mod fields;
mod getopt;
mod json;
mod sacct;
mod scancel;
mod scontrol;
mod sinfo;
mod squeue;
mod submit;
mod table;

use hoist_docker::JOB_CONTAINER_HEADER;
pub use scontrol::command;

use crate::{CommandResult, Context, Exit, args::job::SlurmArgs};

/// The names under which the binary acts as a Slurm command.
pub const SLURM_COMMAND_NAMES: [&str; 10] =
    ["sbatch", "srun", "salloc", "squeue", "sinfo", "scancel", "sacct", "scontrol", "sacctmgr", "sshare"];

/// The version of Slurm that is reported to programs, and whose options are supported.
const SLURM_VERSION: &str = "slurm 24.11.0";

/// Runs one of Slurm's commands.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, name: &str, args: SlurmArgs) -> CommandResult {
    let cx = &Context { client: cx.client.clone().with_header(JOB_CONTAINER_HEADER), ..cx.clone() };
    let words = args.words;
    if ["--version", "-V"].iter().any(|word| words.first().is_some_and(|first| first == word)) {
        cx.printer.line(SLURM_VERSION)?;
        return Ok(Exit::OK);
    }
    match name {
        "sbatch" => submit::sbatch(cx, words).await,
        "srun" => Box::pin(submit::srun(cx, words)).await,
        "salloc" => Box::pin(submit::salloc(cx, words)).await,
        "squeue" => squeue::run(cx, &words).await,
        "sinfo" => sinfo::run(cx, &words).await,
        "scancel" => scancel::run(cx, &words).await,
        "sacct" => sacct::run(cx, &words).await,
        "sacctmgr" => accounts::sacctmgr(cx, &words).await,
        "sshare" => accounts::sshare(cx).await,
        _ => scontrol::run(cx, &words).await,
    }
}
