//! `srun` and `salloc` outside of jobs. Each submits a script of a few lines that runs its command.

use std::io::{self, IsTerminal};

use super::{
    super::{
        attend,
        batch::COMMAND_SCRIPT_HEADER,
        enter,
        flags::{ResolvedJobFlags, resolve_script},
        follow,
        sbatch::SbatchOptions,
        script,
        signals::{CaughtSignal, JobSignals},
        streams::JobStreams,
        submit::{follow_new, send},
    },
    submit::{check, use_slurm_environment, with_variables},
};
use crate::{CommandResult, Context, Exit, args::job::SubmitFlags, failure::Failure};

const SRUN_USAGE: &str = "usage: srun [OPTIONS] COMMAND [ARG...]\n\
    Runs a command as a job and shows its output. With --jobid, runs it in a running job. Inside a job, runs a step.\n";
const SALLOC_USAGE: &str = "usage: salloc [OPTIONS] [COMMAND [ARG...]]\n\
    Runs a shell as a job, or a command. In it, srun runs steps on the job's tasks.\n\
    With --no-shell, exits once the job runs; use it with srun --jobid, and end it with scancel.\n";

/// With the variable, the helper leaves the output files to the step, whose tasks may each have their own.
const STEP_FILES_VARIABLE: &str = "HOIST_STEP_WRITES_FILES=1";
const STEP_FILES_OPTIONS: &str = r#"--output "${HOIST_STEP_OUTPUT:-all}" --error "${HOIST_STEP_ERROR:-all}""#;
const TERMINAL: JobStreams = JobStreams::Attached { has_input: true };

/// Runs a command as a new job, or inside a running one.
pub async fn srun(cx: &Context, words: Vec<String>) -> CommandResult {
    let words = with_variables("SLURM", words);
    let mut typed = SbatchOptions::default();
    let (options, command) = words.split_at(typed.take(&words).map_err(Failure::usage)?);
    if typed.lists_mpi {
        cx.printer.text("MPI plugin types are...\n\tnone\n\tpmi2\n\tpmix\n")?;
        return Ok(Exit::OK);
    }
    if typed.help || command.is_empty() {
        cx.printer.text(SRUN_USAGE)?;
        return Ok(if typed.help { Exit::OK } else { Exit(Failure::USAGE) });
    }

    if typed.pty && !io::stdin().is_terminal() {
        cx.printer.warn("ignoring --pty: standard input is not a terminal");
        typed.pty = false;
    }
    if let Some(job) = typed.job.clone().or_else(job_of_variable) {
        return enter::step(cx, &job, &typed, command).await;
    }
    if typed.pty {
        return start(cx, "srun --pty --", options, command, TERMINAL).await;
    }

    let reader = typed.input.as_ref().filter(|input| is_task_number(input)).map(|task| format!("--input={task}"));
    let launcher = format!("srun {STEP_FILES_OPTIONS} {} {} --", typed.of_steps.join(" "), reader.unwrap_or_default());
    start(cx, &launcher, options, command, streams_without_terminal(&typed)).await
}

/// Returns the job that the user has put into `SLURM_JOB_ID`. With a list of nodes, it is that of a real Slurm in
/// which Hoist runs.
fn job_of_variable() -> Option<String> {
    let is_inherited = ["SLURM_JOB_NODELIST", "HOIST_JOB_ID"].iter().any(|name| std::env::var_os(name).is_some());
    std::env::var("SLURM_JOB_ID").ok().filter(|job| !job.is_empty() && !is_inherited)
}

/// Runs a shell as a new job, or a command whose steps use all of the job's tasks.
pub async fn salloc(cx: &Context, words: Vec<String>) -> CommandResult {
    let words = with_variables("SALLOC", words);
    let mut typed = SbatchOptions::default();
    let (options, command) = words.split_at(typed.take(&words).map_err(Failure::usage)?);
    if typed.help {
        cx.printer.text(SALLOC_USAGE)?;
        return Ok(Exit::OK);
    }

    let named = |name: &str| [&[format!("--job-name={name}")], options].concat();
    if typed.value("no-shell").is_some() {
        if let Some(program) = command.first() {
            return Err(Failure::usage(format!("--no-shell cannot be combined with the command {program:?}")));
        }
        return allocate(cx, &named("no-shell"), typed.test_only).await;
    }

    let is_in_foreground = rustix::termios::tcgetpgrp(io::stdin()) == Ok(rustix::process::getpgrp());
    let has_terminal = match command {
        [] => io::stdin().is_terminal(),
        _ => is_in_foreground && io::stdout().is_terminal() && io::stderr().is_terminal(),
    };
    let streams = if has_terminal { TERMINAL } else { streams_without_terminal(&typed) };
    if !command.is_empty() {
        return start(cx, "", options, command, streams).await;
    }
    // The launcher is a word of the script: another shell in between would drop exported functions.
    let shell = r#""$(command -v "${SHELL:-bash}" || command -v bash || echo sh)""#;
    start(cx, shell, &named("interactive"), &[], streams).await
}

/// Submits a job that only waits for steps, and returns once it runs.
async fn allocate(cx: &Context, options: &[String], is_test: bool) -> CommandResult {
    let command = ["sleep".to_owned(), i32::MAX.to_string()];
    let request = prepare(cx, "", options, &command, JobStreams::Log).await?.request(cx).await?;
    if is_test {
        return check(cx, &request).await;
    }

    let mut signals = JobSignals::catch()?;
    let job = send(cx, &request).await?.number.to_string();
    let started = loop {
        tokio::select! {
            started = follow::until_started(cx, &job) => break started?,
            signal = signals.next() => if let CaughtSignal::End { code } = signal {
                return attend::cancel(cx, &job).await.map(|()| Exit(code));
            },
        }
    };

    started.ok_or_else(|| Failure::new(format!("job {job} ended before it started; see hoist job show {job}")))?;
    // Programs search for Slurm's words.
    cx.printer.say(format!("salloc: Granted job allocation {job}"));
    Ok(Exit::OK)
}

fn is_task_number(input: &str) -> bool {
    input.parse::<u32>().is_ok()
}

fn streams_without_terminal(typed: &SbatchOptions) -> JobStreams {
    let reads_own = typed.input.as_deref().is_none_or(|input| input == "all" || is_task_number(input));
    if reads_own { JobStreams::Piped } else { JobStreams::Log }
}

/// Submits a command, and follows it. `launcher` has the words of the shell that come before the command.
async fn start(
    cx: &Context,
    launcher: &str,
    options: &[String],
    command: &[String],
    streams: JobStreams,
) -> CommandResult {
    let mut typed = SbatchOptions::default();
    typed.take(options).map_err(Failure::usage)?;
    if typed.value("no-shell").is_some() {
        return Err(Failure::usage("--no-shell is only an option of salloc"));
    }

    let mut resolved = prepare(cx, launcher, options, command, streams).await?;
    if typed.test_only {
        return check(cx, &resolved.request(cx).await?).await;
    }
    if let Some(script) = &mut resolved.batch {
        script.job.attended = true;
    }
    follow_new(cx, resolved, Some(streams)).await
}

async fn prepare(
    cx: &Context,
    launcher: &str,
    options: &[String],
    command: &[String],
    streams: JobStreams,
) -> Result<ResolvedJobFlags, Failure> {
    let wait = if streams == JobStreams::Piped { "read -r hoist_attached\n" } else { "" };
    let text = format!("{COMMAND_SCRIPT_HEADER}{wait}exec {launcher} \"$@\"\n");
    let mut script = script::read("srun", text.into_bytes(), options)?;
    script.name = command.first().and_then(|program| program.rsplit('/').next()).unwrap_or("sh").to_owned();

    let slurm = &mut script.slurm;
    slurm.is_any = true;
    slurm.passed_over.retain(|option| option != "--no-shell");
    slurm.input.take_if(|input| is_task_number(input));
    for file in [&mut slurm.input, &mut slurm.output, &mut slurm.error] {
        let named = file.take().filter(|name| name != "all");
        *file = named.map(|name| if name == "none" { "/dev/null".to_owned() } else { name });
    }

    let mut flags = SubmitFlags::default();
    flags.process.interactive = streams != JobStreams::Log;
    flags.process.tty = streams == TERMINAL;
    if launcher.contains(STEP_FILES_OPTIONS) {
        flags.process.env.push(STEP_FILES_VARIABLE.to_owned());
    }

    let mut resolved = resolve_script(cx, script, flags, command.to_vec(), false).await?;
    use_slurm_environment(&mut resolved);
    Ok(resolved)
}
