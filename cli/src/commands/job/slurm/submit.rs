//! `sbatch`, and what it shares with `srun` and `salloc`.

use hoist_proto::spec::{Job, JobRequest, SubmittedJob};

use super::super::{
    change::job_exit_code,
    flags::{ResolvedJobFlags, resolve_script},
    options, path,
    sbatch::SbatchOptions,
    script,
    submit::send,
};
use crate::{CommandResult, Context, Exit, args::job::SubmitFlags, failure::Failure, spec::CallerEnvironment};

const SBATCH_USAGE: &str = "usage: sbatch [OPTIONS] SCRIPT [ARG...]\n\
    Submits a batch script. Without SCRIPT, reads it from standard input. The options are Slurm's; see docs/guides/slurm.md.\n\
    Set the image with --container-image, with a line #HOIST --image IMAGE in the script, or with HOIST_IMAGE, unless\n\
    the partition has a default.\n";

/// Puts the options that the command's variables set before those of its command line, which replace them.
pub(super) fn with_variables(prefix: &str, words: Vec<String>) -> Vec<String> {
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
    script.flags.job.rank_variables |= script.flags.job.tasks.is_some();
    // The interpreter line is checked here, after any byte order mark has been removed.
    if !script.text.starts_with(b"#!") {
        return Err(Failure::usage(format!("{name} is not a batch script: its first line must name an interpreter"))
            .hint("add a line such as #!/bin/bash; for a single command, use sbatch --wrap 'COMMAND'"));
    }
    let (wait, parsable, quiet) = (script.slurm.wait, script.slurm.parsable, script.slurm.quiet);
    let test_only = script.slurm.test_only;
    let mut resolved = resolve_script(cx, script, SubmitFlags::default(), arguments, true).await?;
    use_slurm_environment(&mut resolved);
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
pub(super) async fn check(cx: &Context, request: &JobRequest) -> CommandResult {
    cx.client.post("/hoist/v1/queue/check").json(request)?.done().await?;
    cx.printer.say("the queue would accept the job; it was not submitted");
    Ok(Exit::OK)
}

/// Leaves out the variables that only `hoist job` sets, unless the user asks for them.
pub(super) fn use_slurm_environment(resolved: &mut ResolvedJobFlags) {
    if let Some(script) = &mut resolved.batch {
        script.job.without_rank_variables = !resolved.flags.job.rank_variables;
    }
}
