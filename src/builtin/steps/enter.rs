//! Starts the commands that come from outside the job.
//!
//! ```text
//! hoist-batch --exec COMMAND [ARG...]            hoist job exec: a command with the script's variables
//! hoist-batch --step DIR [OPTIONS] -- COMMAND    srun --jobid: a step with its caller's directory and variables
//! ```

use std::{
    env,
    ffi::OsString,
    io::{self, IsTerminal},
    os::unix::process::CommandExt,
    path::PathBuf,
    process::Command,
    time::{Duration, Instant},
};

use super::{
    launch,
    shell::{self, VariableSource},
    sys::{self, SIGCHLD, SIGCONT, SIGHUP, SIGINT, SIGKILL, SIGQUIT, SIGTERM},
};

/// How long a step's processes have to exit once its caller is gone.
const END_GRACE_PERIOD: Duration = Duration::from_secs(30);
const END_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Replaces this process with a command.
pub fn exec(arguments: &[OsString]) -> Result<u8, String> {
    let (program, arguments) = arguments.split_first().ok_or("the command is missing")?;
    shell::inherit_limits();

    let mut command = Command::new(program);
    shell::set_environment(command.args(arguments), VariableSource::Submitter);
    let error = command.exec();

    eprintln!("hoist: {}", launch::cannot_start(program, &error));
    Ok(if error.kind() == io::ErrorKind::NotFound { 127 } else { 126 })
}

/// Runs a step, and ends all of its processes if its caller ends first.
pub fn step(arguments: &[OsString]) -> Result<u8, String> {
    let (dir, arguments) = arguments.split_first().ok_or("the directory is missing")?;
    sys::block_signals();
    sys::adopt_orphans();
    shell::inherit_limits();
    shell::begin_in(dir.as_ref());

    let program = PathBuf::from(env::args_os().next().unwrap_or_default()).with_file_name("srun");
    let mut command = Command::new(&program);
    shell::set_environment(command.args(arguments), VariableSource::Caller);
    let srun = sys::spawn_task(&mut command).map_err(|error| launch::cannot_start(program.as_os_str(), &error))?;
    Ok(supervise(srun.id().cast_signed()))
}

fn supervise(srun: i32) -> u8 {
    let has_terminal = io::stdin().is_terminal();
    let mut code = None;
    let mut kill_at = None;
    loop {
        match sys::next_signal(if kill_at.is_some() { END_POLL_INTERVAL } else { Duration::from_secs(60) }) {
            None | Some(SIGCHLD) => {}
            Some(SIGHUP | SIGTERM) if kill_at.is_none() => {
                kill_at = Some(Instant::now() + END_GRACE_PERIOD);
                send_to_all(if has_terminal { SIGHUP } else { SIGTERM });
                send_to_all(SIGCONT);
            }
            // The programs have got these from the terminal.
            Some(_) if has_terminal => {}
            Some(signal @ (SIGINT | SIGQUIT)) => send_to_all(signal),
            Some(signal) => sys::send(srun, signal),
        }

        while let Some((pid, status)) = sys::reap() {
            code = code.or((pid == srun).then(|| status.code()));
        }
        if kill_at.is_some_and(|at| at <= Instant::now()) {
            sys::descendants().iter().for_each(|process| sys::send(process.pid, SIGKILL));
        }
        if let Some(code) = code.filter(|_| kill_at.is_none() || sys::descendants().is_empty()) {
            return code;
        }
    }
}

/// Each process gets the signal once: `srun` passes it on to its tasks, on all nodes.
fn send_to_all(signal: i32) {
    let all = sys::descendants();
    let launchers: Vec<i32> = all.iter().filter(|process| process.name == "srun").map(|process| process.pid).collect();
    all.iter()
        .filter(|process| !launchers.contains(&process.parent))
        .for_each(|process| sys::send(process.pid, signal));
}
