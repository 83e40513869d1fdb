//! `sbatch` and, outside of jobs, `srun`.

use hoist_proto::spec::{Job, JobRequest, SubmittedJob};

use super::super::{
    change::job_exit_code,
    flags::resolve_script,
    follow, options, path,
    sbatch::SbatchOptions,
    script,
    submit::{follow_new, send},
};
use crate::{
    CommandResult, Context, Exit,
    args::job::{JobExecArgs, SubmitFlags},
    failure::Failure,
    spec::CallerEnvironment,
};

const SBATCH_USAGE: &str = "usage: sbatch [OPTIONS] SCRIPT [ARG...]\n\
    Submits a batch script. Without SCRIPT, reads it from standard input. The options are Slurm's; see docs/guides/slurm.md.\n\
    Set the image with --container-image, with a line #HOIST --image IMAGE in the script, or with HOIST_IMAGE, unless\n\
    the partition has a default.\n";
const SRUN_USAGE: &str = "usage: srun [OPTIONS] COMMAND [ARG...]\n\
    Runs a command as a job and shows its output. With --jobid, runs it in a running job. Inside a job, runs a step.\n";

const SALLOC_USAGE: &str = "usage: salloc [OPTIONS] [COMMAND [ARG...]]\n\
    Runs a shell as a job, or a command. In it, srun runs steps on the job's tasks.\n";

/// Puts the options that the command's variables set before those of its command line, which replace them.
fn with_variables(prefix: &str, words: Vec<String>) -> Vec<String> {
    [options::from_variables(prefix, &CallerEnvironment::from_process()), words].concat()
}

/// Submits a script.
pub async fn sbatch(cx: &Context, words: Vec<String>) -> CommandResult {
    let words = with_variables("SBATCH", words);
    let mut typed = SbatchOptions::default();
    let at = typed.take(&words).map_err(Failure::usage)?;
    if typed.help {
        cx.printer.text(SBATCH_USAGE)?;
        return Ok(Exit::OK);
    }
    let (options, rest) = words.split_at(at);
    let (name, text, arguments) = match (typed.wrap, rest.split_first()) {
        (Some(_), Some((script, _))) => {
            return Err(Failure::usage(format!("--wrap cannot be combined with the script {script:?}")));
        }
        (Some(command), None) => ("wrap".to_owned(), format!("#!/bin/sh\n{command}\n").into_bytes(), Vec::new()),
        (None, Some((path, arguments))) => (path.clone(), script::load(fs_err::File::open(path)?)?, arguments.to_vec()),
        (None, None) => ("sbatch".to_owned(), script::load(std::io::stdin().lock())?, Vec::new()),
    };
    let mut script = script::read(&name, text, options)?;
    // Only `#HOIST --tasks` alone means that every task runs the script.
    script.slurm.is_any |= script.flags.job.tasks.is_none();
    // The interpreter line is checked here, after any byte order mark has been removed.
    if !script.text.starts_with(b"#!") {
        return Err(Failure::usage(format!("{name} is not a batch script: its first line must name an interpreter"))
            .hint("add a line such as #!/bin/bash; for a single command, use sbatch --wrap 'COMMAND'"));
    }
    let (wait, parsable, quiet) = (script.slurm.wait, script.slurm.parsable, script.slurm.quiet);
    let test_only = script.slurm.test_only;
    let resolved = resolve_script(cx, script, SubmitFlags::default(), arguments, true).await?;
    let request = resolved.request(cx).await?;
    if test_only {
        return check(cx, &request).await;
    }
    let SubmittedJob { number, .. } = send(cx, &request).await?;
    match (parsable, quiet) {
        (true, _) => cx.printer.line(number.to_string())?,
        (false, true) => {}
        (false, false) => cx.printer.line(format!("Submitted batch job {number}"))?,
    }
    if !wait {
        return Ok(Exit::OK);
    }
    let jobs: Vec<Job> = cx.client.post(format!("{}/wait", path(&number.to_string()))).read().await?;
    // For an array, return the highest exit code of its jobs.
    Ok(jobs.iter().map(job_exit_code).max_by_key(|exit| exit.0).unwrap_or(Exit::OK))
}

/// Reports whether the queue would accept a job.
async fn check(cx: &Context, request: &JobRequest) -> CommandResult {
    cx.client.post("/hoist/v1/queue/check").json(request)?.done().await?;
    cx.printer.say("the queue would accept the job; it was not submitted");
    Ok(Exit::OK)
}

/// Runs a command as a new job, or inside a running one.
pub async fn srun(cx: &Context, words: Vec<String>) -> CommandResult {
    let words = with_variables("SLURM", words);
    let mut typed = SbatchOptions::default();
    let at = typed.take(&words).map_err(Failure::usage)?;
    let (options, command) = words.split_at(at);
    if typed.lists_mpi {
        cx.printer.text("MPI plugin types are...\n\tnone\n\tpmi2\n\tpmix\n")?;
        return Ok(Exit::OK);
    }
    if typed.help || command.is_empty() {
        cx.printer.text(SRUN_USAGE)?;
        return Ok(if typed.help { Exit::OK } else { Exit(Failure::USAGE) });
    }
    let pty = typed.pty;
    if let Some(job) = typed.job {
        let exec = JobExecArgs {
            rank: 0,
            env: Vec::new(),
            interactive: pty,
            tty: pty,
            user: None,
            workdir: typed.chdir,
            words: [vec![job], command.to_vec()].concat(),
        };
        return follow::exec(cx, exec).await;
    }
    // With a terminal, the command replaces the script; otherwise it is a step with all tasks.
    if pty {
        return start(cx, EXEC_SCRIPT, options, command, true).await;
    }
    let text = format!("#!/bin/sh\nexec srun {} -- \"$@\"\n", typed.of_steps.join(" "));
    start(cx, &text, options, command, false).await
}

/// Runs a shell as a new job, or a command whose steps use all of the job's tasks.
pub async fn salloc(cx: &Context, words: Vec<String>) -> CommandResult {
    let words = with_variables("SALLOC", words);
    let mut typed = SbatchOptions::default();
    let at = typed.take(&words).map_err(Failure::usage)?;
    let (options, command) = words.split_at(at);
    if typed.help {
        cx.printer.text(SALLOC_USAGE)?;
        return Ok(Exit::OK);
    }
    if !command.is_empty() {
        return start(cx, EXEC_SCRIPT, options, command, false).await;
    }
    let shell = ["sh", "-c", "command -v bash >/dev/null && exec bash; exec sh"].map(str::to_owned);
    start(cx, EXEC_SCRIPT, &[&["--job-name=interactive".to_owned()][..], options].concat(), &shell, true).await
}

/// A script that execs its arguments.
const EXEC_SCRIPT: &str = "#!/bin/sh\nexec \"$@\"\n";

/// Submits a script with a command as its arguments, and follows it.
async fn start(cx: &Context, text: &str, options: &[String], command: &[String], pty: bool) -> CommandResult {
    let mut script = script::read("srun", text.as_bytes().to_vec(), options)?;
    script.name = command[0].rsplit('/').next().unwrap_or("srun").to_owned();
    script.slurm.is_any = true;
    let test_only = script.slurm.test_only;
    let mut flags = SubmitFlags::default();
    (flags.process.interactive, flags.process.tty) = (pty, pty);
    // Without an output file, the output is shown here.
    let resolved = resolve_script(cx, script, flags, command.to_vec(), false).await?;
    if test_only {
        return check(cx, &resolved.request(cx).await?).await;
    }
    follow_new(cx, resolved).await
}
