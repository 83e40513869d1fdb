//! Runs a command in a running job: `hoist job exec` and `srun --jobid`. In a job with a script, the helper that has
//! started the script also starts the command, so that both get their environment in the same way.

use std::path::Path;

use hoist_proto::spec::{Job, JobBatch, JobState, Task};

use super::{exported, follow, jobs_named, sbatch::SbatchOptions, shell, signals, values};
use crate::{
    CommandResult, Context,
    args::{container::ExecArgs, job::JobExecArgs},
    commands::container,
    failure::Failure,
    spec::CallerEnvironment,
};

/// The helper takes variables with this prefix for those of the caller's shell.
const CALLER_VARIABLE_PREFIX: &str = "HOIST_CALLER_";
/// The options that a step gets as they are.
const STEP_OPTIONS: [&str; 27] = [
    "container-image",
    "container-mounts",
    "container-remap-root",
    "container-workdir",
    "cpus-per-task",
    "error",
    "exact",
    "exclusive",
    "export",
    "gpus",
    "gpus-per-node",
    "gpus-per-task",
    "gres",
    "input",
    "job-name",
    "kill-on-bad-exit",
    "label",
    "mpi",
    "nodes",
    "ntasks",
    "ntasks-per-node",
    "open-mode",
    "output",
    "overlap",
    "oversubscribe",
    "relative",
    "tasks-per-node",
];
/// The options that work in every job, even without steps.
const COMMON_OPTIONS: [&str; 9] =
    ["chdir", "exclude", "jobid", "nodelist", "overlap", "pty", "quiet", "unbuffered", "verbose"];

/// `hoist job exec`
pub async fn exec(cx: &Context, mut args: JobExecArgs) -> CommandResult {
    if args.words.len() < 2 {
        return Err(Failure::usage("the command to run is missing")
            .hint("usage: hoist job exec [OPTIONS] JOB COMMAND [ARG...]"));
    }
    let tasks = follow::tasks(cx, &args.words[0]).await?;

    // The path of the submitting shell is of no use to another user, and must not replace one that is given.
    let is_plain = args.user.is_some() || args.env.iter().any(|variable| variable.split('=').next() == Some("PATH"));
    if let Some(helper) = tasks.first().and_then(helper_of).filter(|_| !is_plain) {
        args.words.splice(1..1, [helper, "--exec"].map(str::to_owned));
    }
    run(cx, &tasks, args).await
}

/// `srun --jobid`
pub async fn step(cx: &Context, name: &str, options: &SbatchOptions, command: &[String]) -> CommandResult {
    let job = jobs_named(cx, name).await?.into_iter().find(|job| job.status.state == JobState::Running);
    let job = job.ok_or_else(|| Failure::new(format!("job {name} is not running; see squeue --jobs {name}")))?;
    follow::until_started(cx, &job.label()).await?;
    let tasks = follow::tasks(cx, &job.label()).await?;
    let chosen = chosen_tasks(&job, &tasks, options)?;

    // If every task runs the script, the containers accept no steps from each other.
    let has_steps = tasks.len() == 1 || job.spec.batch.as_ref().is_some_and(|batch| batch.tasks > 0);
    let helper = tasks.first().and_then(helper_of).filter(|_| has_steps);
    warn_of_unused(cx, options, helper.is_some());

    let mut args = JobExecArgs {
        rank: 0,
        env: Vec::new(),
        interactive: options.pty || options.input.as_deref() != Some("none"),
        tty: options.pty,
        user: None,
        workdir: None,
        words: vec![name.to_owned()],
    };
    let around = CallerEnvironment::for_daemon(&cx.client).await?;
    let dir = options.chdir.as_ref().map(|dir| around.absolute(Path::new(dir)).display().to_string());
    match helper {
        Some(helper) => {
            args.env = caller_variables(&job, &around);
            args.words.extend([helper, "--step"].map(str::to_owned));
            args.words.push(around.absolute(Path::new(".")).display().to_string());
            args.words.extend(dir.map(|dir| format!("--chdir={dir}")));
            args.words.extend(step_options(options, &chosen));
        }
        None => {
            args.rank = chosen.first().map_or(0, |task| task.slot.saturating_sub(1));
            args.workdir = dir;
        }
    }
    args.words.extend_from_slice(command);
    run(cx, &tasks, args).await
}

async fn run(cx: &Context, tasks: &[Task], args: JobExecArgs) -> CommandResult {
    let JobExecArgs { rank, env, interactive, tty, user, workdir, mut words } = args;
    words[0] = follow::container_of(tasks, rank, &words[0])?;

    let exec = ExecArgs {
        detach: false,
        detach_keys: None,
        env,
        env_files: Vec::new(),
        interactive,
        privileged: false,
        tty,
        user,
        workdir,
        words,
    };
    Box::pin(container::exec::run_with_hang_up(cx, exec, !signals::is_under_nohup())).await
}

fn variable_of<'a>(task: &'a Task, name: &str) -> Option<&'a str> {
    task.spec.container.env.iter().find_map(|variable| variable.strip_prefix(name)?.strip_prefix('='))
}

/// Returns the path of a task's helper, unless it has none or one of a release that only runs scripts.
fn helper_of(task: &Task) -> Option<&str> {
    variable_of(task, JobBatch::STEP_TASKS_VARIABLE)?;
    let program = task.spec.container.command.as_ref()?.first()?;
    program.ends_with(JobBatch::HELPER_NAMES[0]).then_some(program)
}

/// Returns the tasks that `--nodelist` and `--exclude` leave. A name is that of a machine, or that of a container in
/// the job's private network.
fn chosen_tasks<'a>(job: &Job, tasks: &'a [Task], options: &SbatchOptions) -> Result<Vec<&'a Task>, Failure> {
    let mut seen = std::collections::BTreeSet::new();
    let distinct = job.status.nodes.iter().filter(|node| seen.insert(*node));
    let machines: Vec<_> = distinct.zip(&job.status.node_names).collect();
    let is_named = |task: &Task, name: &String| {
        let is_machine = task.node.as_ref().is_some_and(|node| machines.contains(&(node, name)));
        is_machine || variable_of(task, "SLURMD_NODENAME") == Some(name)
    };
    let refuse = |what: &str| {
        Failure::new(format!("job {} has no node {what}; it runs on {}", job.label(), job.status.node_names.join(",")))
    };

    let mut chosen: Vec<&Task> = match options.value("nodelist").and_then(values::hosts) {
        Some(names) => {
            let find = |name: &String| tasks.iter().find(|task| is_named(task, name)).ok_or_else(|| refuse(name));
            names.iter().map(find).collect::<Result<_, _>>()?
        }
        None => tasks.iter().collect(),
    };
    let excluded = options.value("exclude").and_then(values::hosts).unwrap_or_default();
    chosen.retain(|task| !excluded.iter().any(|name| is_named(task, name)));
    if chosen.is_empty() { Err(refuse("that is not excluded")) } else { Ok(chosen) }
}

fn step_options(options: &SbatchOptions, chosen: &[&Task]) -> Vec<String> {
    let has_any = |names: &[&str]| names.iter().any(|name| options.value(name).is_some());
    let passed = options.given.iter().filter(|(name, _)| STEP_OPTIONS.contains(name));
    let mut words: Vec<String> = passed.map(|(name, value)| format!("--{name}={value}")).collect();

    if has_any(&["nodelist", "exclude"]) {
        let names: Vec<&str> = chosen.iter().filter_map(|task| variable_of(task, "SLURMD_NODENAME")).collect();
        words.push(format!("--nodelist={}", names.join(",")));
    }
    if !has_any(&["ntasks", "ntasks-per-node", "tasks-per-node"]) {
        words.push("--ntasks-per-node=1".to_owned());
    }
    // Most such steps look at a job whose own steps hold all of its resources.
    if !has_any(&["exact", "exclusive", "gpus", "gpus-per-node", "gpus-per-task", "gres"]) {
        words.push("--overlap".to_owned());
    }
    words.extend(options.pty.then(|| "--pty".to_owned()));
    words.push("--".to_owned());
    words
}

fn warn_of_unused(cx: &Context, options: &SbatchOptions, has_steps: bool) {
    let is_used = |name: &&str| COMMON_OPTIONS.contains(name) || has_steps && STEP_OPTIONS.contains(name);
    let unused: Vec<&str> = options.given.iter().map(|(name, _)| *name).filter(|name| !is_used(name)).collect();
    if !unused.is_empty() {
        let why = if has_steps { "a step has the settings of its job" } else { "this job has no steps" };
        cx.printer.warn(format!("ignoring --{}: {why}", unused.join(", --")));
    }
}

/// Returns the caller's variables, umask and limits. Those of an admin are not shown to another user's job.
fn caller_variables(job: &Job, around: &CallerEnvironment) -> Vec<String> {
    let submitter = job.spec.batch.as_ref().and_then(|batch| batch.submitter.as_ref());
    if submitter.is_none_or(|submitter| submitter.uid != around.caller().uid) {
        return Vec::new();
    }

    let exported = exported::shell_variables(around, job.spec.container.image == JobBatch::NODE_FILES_IMAGE);
    let text = String::from_utf8_lossy(&exported.text);
    let marked = text.split_terminator('\0').map(|variable| format!("{CALLER_VARIABLE_PREFIX}{variable}"));
    marked.chain(shell::variables(None, &[])).collect()
}
