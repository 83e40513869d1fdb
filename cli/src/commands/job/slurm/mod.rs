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

use hoist_docker::OF_JOB;
pub use scontrol::command;

use crate::{Context, Exit, Outcome, args::job::SlurmArgs};

/// The names under which the program acts as one of Slurm's commands.
pub const NAMES: [&str; 10] =
    ["sbatch", "srun", "salloc", "squeue", "sinfo", "scancel", "sacct", "scontrol", "sacctmgr", "sshare"];

/// The version of Slurm that is reported to programs, and whose options are supported.
const VERSION: &str = "slurm 24.11.0";

/// Runs one of Slurm's commands.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, name: &str, args: SlurmArgs) -> Outcome {
    let cx = &Context { client: cx.client.clone().with_header(OF_JOB), ..cx.clone() };
    let words = args.words;
    if ["--version", "-V"].iter().any(|word| words.first().is_some_and(|first| first == word)) {
        cx.printer.line(VERSION)?;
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
