//! The first process of a job's container: it runs the script, forwards signals to the programs that the script has
//! started, and writes the output files.

use std::{
    ffi::OsString,
    io::{self, IsTerminal},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use super::{
    names::FilenamePlaceholders,
    notice,
    output::OutputCapture,
    remote, scratch, shell,
    sys::{self, SIGCHLD, SIGCONT, SIGHUP, SIGINT, SIGKILL, SIGQUIT, SIGTERM},
};

/// The queue sends this signal when the job is close to its time limit. An option sets the signal that the programs
/// then receive. This signal must differ from SIGTERM, which ends the job.
const TIME_WARNING_SIGNAL: i32 = 59;
/// `scontrol requeue` sends this signal from inside the job.
pub const REQUEUE_SIGNAL: i32 = 60;
/// The exit code that asks the queue to requeue the job: the queue's `JobBatch::REQUEUE_EXIT_CODE`.
const REQUEUE_EXIT_CODE: u8 = 213;
/// How long processes have to exit after `scontrol requeue`.
const REQUEUE_GRACE_PERIOD: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
struct BatchOptions {
    output: Option<String>,
    error: Option<String>,
    input: Option<PathBuf>,
    append: bool,
    /// The working directory, if the image does not name one.
    begin_in: Option<PathBuf>,
    warning: i32,
    /// Sends the warning only to the script.
    warns_script: bool,
    command: Vec<OsString>,
}

impl BatchOptions {
    fn parse(arguments: Vec<OsString>) -> Result<Self, String> {
        let mut options = Self::default();
        let mut arguments = arguments.into_iter();
        while let Some(argument) = arguments.next() {
            let name = argument.to_string_lossy().into_owned();
            let mut value = || arguments.next().ok_or_else(|| format!("{name} needs a value"));
            let text = |value: OsString| value.to_string_lossy().into_owned();
            match name.as_str() {
                "--output" => options.output = Some(text(value()?)),
                "--error" => options.error = Some(text(value()?)),
                "--input" => options.input = Some(value()?.into()),
                "--append" => options.append = true,
                "--begin-in" => options.begin_in = Some(value()?.into()),
                "--warning" => options.warning = text(value()?).parse().map_err(|_| "--warning is not a number")?,
                "--warn-script" => options.warns_script = true,
                "--" => break,
                other => return Err(format!("unknown option {other}")),
            }
        }
        options.command = arguments.collect();
        if options.command.is_empty() {
            return Err("the script is missing".to_owned());
        }
        Ok(options)
    }
}

/// Runs a script to its end and returns its exit code.
pub fn main(arguments: Vec<OsString>) -> Result<u8, String> {
    let options = BatchOptions::parse(arguments)?;
    sys::block_signals();
    sys::adopt_orphans();
    shell::inherit_limits();
    if let Some(dir) = &options.begin_in {
        shell::begin_in(dir);
    }
    if remote::is_needed() {
        remote::listen()?;
        return Ok(JobProcesses { options, main: None }.supervise(&OutputCapture::default()));
    }
    let names = FilenamePlaceholders::of_environment();
    // If every task runs the script, only the first one may truncate the file.
    let append = options.append || names.task > 0;
    // The files of an `srun` that has submitted the job are those of its step.
    let is_for_step = super::variable("HOIST_STEP_WRITES_FILES").is_some();
    let path = |pattern: &Option<String>| Some(PathBuf::from(names.fill(pattern.as_ref().filter(|_| !is_for_step)?)));
    let (output, error) = (path(&options.output), path(&options.error));
    let (script, arguments) = options.command.split_first().ok_or("the script is missing")?;
    let started = |program: &[OsString]| -> io::Result<(u32, OutputCapture)> {
        let mut command = Command::new(&program[0]);
        shell::set_environment(command.args(&program[1..]).args(arguments), shell::VariableSource::Submitter);
        command.env("HOIST_BATCH_PID", std::process::id().to_string());
        if is_for_step {
            command.envs(options.output.iter().map(|pattern| ("HOIST_STEP_OUTPUT", pattern)));
            command.envs(options.error.iter().map(|pattern| ("HOIST_STEP_ERROR", pattern)));
        }
        if let Some(input) = &options.input {
            command.stdin(Stdio::from(std::fs::File::open(input)?));
        }
        let mut capture = OutputCapture::attach(&mut command, output.as_deref(), error.as_deref(), append)?;
        if let Some(warning) = super::variable("HOIST_WANTS_ROOT").and_then(|_| shell::remap_root_warning()) {
            eprintln!("hoist-batch: {warning}");
            capture.write_to_file(&format!("hoist-batch: {warning}"));
        }
        let child = sys::spawn_task(&mut command)?;
        drop(command);
        capture.start();
        Ok((child.id(), capture))
    };
    const ENOEXEC: i32 = 8;
    let begun = match started(std::slice::from_ref(script)) {
        Err(error) if error.raw_os_error() == Some(ENOEXEC) => started(&["/bin/sh".into(), script.clone()]),
        other => other,
    };
    let (main, capture) = match begun {
        Ok(begun) => begun,
        Err(error) => {
            eprintln!("hoist-batch: {}", cannot_run(Path::new(script), options.input.as_deref(), &error));
            return Ok(if error.kind() == io::ErrorKind::NotFound { 127 } else { 126 });
        }
    };
    let code = JobProcesses { options, main: i32::try_from(main).ok() }.supervise(&capture);
    capture.finish(notice::out_of_memory());
    Ok(code)
}

/// Explains why the script cannot run. Usually the image lacks the interpreter that its first line names.
fn cannot_run(script: &Path, input: Option<&Path>, error: &io::Error) -> String {
    if let Some(input) = input.filter(|input| !input.exists()) {
        return format!("cannot read --input {}: {error}", input.display());
    }
    let text = std::fs::read(script).unwrap_or_default();
    let line = String::from_utf8_lossy(text.split(|byte| *byte == b'\n').next().unwrap_or_default()).into_owned();
    match line.strip_prefix("#!").map(str::trim).filter(|_| error.kind() == io::ErrorKind::NotFound) {
        Some(program) => format!("cannot run {}: the image has no {program}", script.display()),
        None => format!("cannot run {}: {error}", script.display()),
    }
}

/// All processes of the job in this container.
struct JobProcesses {
    options: BatchOptions,
    /// The script's process; `None` if only steps run here.
    main: Option<i32>,
}

impl JobProcesses {
    /// Handles signals until the script has ended. If the job is being stopped, it also waits for the programs that the
    /// script started, as these may have something to save.
    fn supervise(&self, capture: &OutputCapture) -> u8 {
        let mut ended = None;
        let (mut stopping, mut again, mut deadline) = (false, false, None::<Instant>);
        // A warning that arrived before any program could handle it.
        let mut early = None;
        loop {
            let wait = match (stopping, early) {
                (true, _) => Duration::from_millis(100),
                (false, Some(_)) => Duration::from_millis(300),
                (false, None) => Duration::from_secs(60),
            };
            let signal = sys::next_signal(wait);
            while let Some((pid, status)) = sys::reap() {
                if Some(pid) == self.main {
                    ended = Some(status.code());
                }
                remote::record_exit(pid, status);
            }
            match signal {
                None | Some(SIGCHLD) => {}
                Some(TIME_WARNING_SIGNAL) => early = Some((self.options.warning, self.options.warns_script)),
                Some(cause) if notice::is_cause(cause) => notice::write_stop(capture, Some(cause)),
                Some(REQUEUE_SIGNAL) if self.main.is_some() => {
                    (again, stopping) = (true, true);
                    deadline = Some(Instant::now() + REQUEUE_GRACE_PERIOD);
                    self.end();
                }
                Some(scratch::EXCEEDED_SIGNAL) => {
                    capture.write_to_file(scratch::EXCEEDED_NOTICE);
                    stopping = true;
                    self.end();
                }
                // A key was pressed at the job's terminal: the programs have received the signal as well.
                Some(SIGINT | SIGQUIT) if io::stdin().is_terminal() => {}
                Some(SIGTERM | SIGINT | SIGQUIT) => {
                    if !stopping {
                        notice::write_stop(capture, None);
                    }
                    stopping = true;
                    self.end();
                }
                Some(other) => early = Some((other, false)),
            }
            early = early.take_if(|(signal, script)| !self.warn(*signal, *script));
            if stopping {
                hang_up_idle_shells();
            }
            let over = deadline.is_some_and(|deadline| deadline <= Instant::now());
            let script_ended = ended.is_some() || self.main.is_none() && stopping;
            if over || script_ended && (!stopping || sys::job_processes().is_empty()) {
                // A script may end right after `scontrol requeue`, whose signal is then delivered after SIGCHLD.
                while let Some(signal) = sys::next_signal(Duration::ZERO) {
                    again |= signal == REQUEUE_SIGNAL && self.main.is_some();
                }
                break;
            }
        }
        // Processes that the script left in the background end with it, as in Slurm.
        for _ in 0..50 {
            let left = sys::descendants();
            if left.is_empty() {
                break;
            }
            left.iter().for_each(|process| sys::send(process.pid, SIGKILL));
            sys::next_signal(Duration::from_millis(20));
            while sys::reap().is_some() {}
        }
        match ended.unwrap_or(0) {
            _ if again => REQUEUE_EXIT_CODE,
            // The script exited with this code without requesting a requeue.
            REQUEUE_EXIT_CODE => 1,
            code => code,
        }
    }

    /// Asks every process to exit. Suspended ones are resumed, so that they can react.
    fn end(&self) {
        for pid in targets() {
            sys::send(pid, SIGTERM);
            sys::send(pid, SIGCONT);
        }
    }

    /// Sends a signal to the job's programs, or only to its script. Programs that do not handle it are left out:
    /// SIGUSR1, for example, would kill a `tee` or a `sleep` that runs next to the program that saves its state.
    /// Signals that ask a program to end, such as SIGTERM, are sent to them nevertheless; the script itself gets those
    /// only if it handles them or is the only target. Returns whether any process received the signal.
    fn warn(&self, signal: i32, script: bool) -> bool {
        let is_request_to_end = [SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGKILL].contains(&signal);
        let own = |pid: i32| Some(pid) == self.main;
        let all = if script { self.main.into_iter().collect() } else { targets() };
        let gets = |pid: &i32| sys::has_signal_handler(*pid, signal) || is_request_to_end && (script || !own(*pid));
        let chosen: Vec<i32> = all.into_iter().filter(gets).collect();
        chosen.iter().for_each(|pid| sys::send(*pid, signal));
        !chosen.is_empty()
    }
}

/// Ends the interactive shells whose programs have exited. They ignore SIGTERM, and would hold the job's resources.
fn hang_up_idle_shells() {
    let all = sys::job_processes();
    let shells = all.iter().filter(|process| process.name.ends_with("sh") && sys::controls_jobs(process.pid));
    let idle = shells.filter(|shell| all.iter().all(|process| process.parent != shell.pid));
    idle.for_each(|shell| sys::send(shell.pid, SIGHUP));
}

/// Returns the processes that receive signals. This excludes an `srun` that waits for its tasks, because the tasks
/// receive the signals directly.
fn targets() -> Vec<i32> {
    let all = sys::job_processes();
    let waits = |pid: i32| all.iter().any(|process| process.parent == pid);
    all.iter().filter(|process| process.name != "srun" || !waits(process.pid)).map(|process| process.pid).collect()
}
