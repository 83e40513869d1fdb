//! The program that provides Slurm's commands in the containers of jobs that run scripts, and the logins of sessions.
//!
//! `build.rs` compiles it into one static executable, because the images of jobs may have any C library or none. It
//! therefore uses only the standard library. The agent mounts it under several names, and each name is a command:
//!
//! ```text
//! hoist-batch [OPTIONS] -- SCRIPT [ARG...]     runs a job's script as the container's first process
//! srun [OPTIONS] COMMAND [ARG...]              runs a command on each of the job's tasks
//! scontrol show hostnames | requeue | …        answers a script's questions about its own job
//! sbatch, squeue, …                            ask the queue, as the job's owner
//! hoist-network COMMAND [ARG...]               runs a command with the node's settings for MPI and NCCL
//! hoist-session shell | sftp | …               starts the programs of an interactive session
//! ```

mod batch;
mod enter;
mod gpus;
mod input;
mod launch;
mod login;
mod mpi;
mod names;
mod notice;
mod output;
mod queue;
mod remote;
// A static program cannot use the C library's resolver, which loads further libraries.
#[path = "../web/resolve.rs"]
#[allow(clippy::duplicate_mod)] // each program has a copy
mod resolve;
mod scontrol;
mod scratch;
mod send;
mod session;
mod session_listen;
mod session_login;
mod session_state;
mod shell;
mod slots;
mod srun;
mod sys;
mod task;
mod terminal;

use std::{
    env,
    io::{self, Write},
    process::ExitCode,
    sync::OnceLock,
};

fn main() -> ExitCode {
    let mut arguments = env::args_os();
    let program = arguments.next().unwrap_or_default();
    let program = std::path::Path::new(&program).file_name().unwrap_or_default().to_string_lossy().into_owned();
    let arguments: Vec<_> = arguments.collect();
    let done = match program.as_str() {
        "hoist-batch" if arguments.first().is_some_and(|first| first == "--send") => send::main(&arguments[1..]),
        "hoist-batch" if arguments.first().is_some_and(|first| first == "--exec") => enter::exec(&arguments[1..]),
        "hoist-batch" if arguments.first().is_some_and(|first| first == "--step") => enter::step(&arguments[1..]),
        "hoist-batch" => batch::main(arguments),
        "srun" | "salloc" if session::is_inside() => session::start_job(&program, &arguments),
        "scontrol" if session::is_inside() => queue::run(&program, &arguments),
        "srun" => srun::main(&arguments),
        "hoist-network" => mpi::interfaces::main(&arguments),
        "hoist-session" => session::main(&arguments),
        "scontrol" => scontrol::main(&arguments),
        name if queue::QUEUE_COMMANDS.contains(&name) => queue::run(name, &arguments),
        other => Err(format!("unknown program name {other:?}: expected hoist-batch or one of Slurm's commands")),
    };
    match done {
        Ok(code) => ExitCode::from(code),
        Err(message) => {
            eprintln!("{program}: error: {message}");
            ExitCode::FAILURE
        }
    }
}

/// Prints a command's whole output at once. It is not an error if the reader has stopped early, as `head` does.
fn print(text: &str) -> Result<u8, String> {
    match io::stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(format!("cannot write the output: {error}")),
        _ => Ok(0),
    }
}

/// Returns a non-empty variable from this process's environment, or else from the job's.
fn variable(name: &str) -> Option<String> {
    static JOB_ENVIRONMENT: OnceLock<Vec<(String, String)>> = OnceLock::new();
    let own = env::var(name).ok().filter(|value| !value.is_empty());
    own.or_else(|| {
        let found = JOB_ENVIRONMENT.get_or_init(job_environment).iter().find(|(known, _)| known == name);
        found.map(|(_, value)| value.clone()).filter(|value| !value.is_empty())
    })
}

/// Returns a variable's value as a number.
fn number(name: &str) -> Option<u32> {
    variable(name)?.parse().ok()
}

/// Returns the job's variables from the environment of the container's first process, as a program may have removed
/// them before it calls `srun`. The variables of a step are not included.
fn job_environment() -> Vec<(String, String)> {
    let pid = env::var("HOIST_BATCH_PID").unwrap_or_else(|_| "1".to_owned());
    let bytes = std::fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
    let pairs = bytes.split(|byte| *byte == 0).filter_map(|pair| std::str::from_utf8(pair).ok()?.split_once('='));
    let is_of_job = |name: &str| {
        [
            "SLURM_JOB",
            "SLURM_ARRAY_",
            "SLURM_SUBMIT_",
            "SLURM_NODELIST",
            "SLURM_NNODES",
            "SLURM_CPUS_ON_NODE",
            "SLURM_GPUS_ON_NODE",
            "HOIST_",
        ]
        .iter()
        .any(|begin| name.starts_with(begin))
    };
    pairs.filter(|(name, _)| is_of_job(name)).map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}
