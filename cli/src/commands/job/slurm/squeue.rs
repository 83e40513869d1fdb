//! `squeue`

use hoist_proto::{
    clock::Timestamp,
    spec::{Job, JobState, QueueSpec},
};

use super::{
    super::{ls::ranges, values::hosts},
    fields::{SlurmJobRow, is_in_state, local, partition},
    getopt::{OptionSpec, ParsedOptions},
    json,
    table::{self, FormatSpecifiers, SlurmColumn},
};
use crate::{CommandResult, Context, Exit, failure::Failure};

const SQUEUE_OPTIONS: &[OptionSpec] = &[
    ("h", "noheader", false),
    ("o", "format", true),
    ("O", "Format", true),
    ("j", "jobs", true),
    ("u", "user", true),
    ("", "users", true),
    ("", "me", false),
    ("t", "states", true),
    ("", "state", true),
    ("p", "partition", true),
    ("n", "name", true),
    ("r", "array", false),
    ("a", "all", false),
    ("l", "long", false),
    ("", "start", false),
    ("w", "nodelist", true),
    ("A", "account", true),
    ("S", "sort", true),
    ("M", "clusters", true),
    ("v", "verbose", false),
    ("", "noconvert", false),
    ("", "json", false),
    ("i", "iterate", true),
    ("", "only-job-state", false),
];

const SQUEUE_SPECIFIERS: FormatSpecifiers = &[
    ('i', "jobid", "JOBID"),
    ('A', "jobidraw", "JOBID"),
    ('F', "arrayjobid", "ARRAY_JOB_ID"),
    ('K', "arraytaskid", "ARRAY_TASK_ID"),
    ('j', "name", "NAME"),
    ('u', "user", "USER"),
    ('U', "userid", "USER"),
    ('a', "account", "ACCOUNT"),
    ('P', "partition", "PARTITION"),
    ('T', "state", "STATE"),
    ('t', "statecompact", "ST"),
    ('M', "timeused", "TIME"),
    ('l', "timelimit", "TIME_LIMIT"),
    ('L', "timeleft", "TIME_LEFT"),
    ('S', "starttime", "START_TIME"),
    ('e', "endtime", "END_TIME"),
    ('V', "submittime", "SUBMIT_TIME"),
    ('D', "numnodes", "NODES"),
    ('C', "numcpus", "CPUS"),
    ('m', "minmemory", "MIN_MEMORY"),
    ('N', "nodelist", "NODELIST"),
    ('R', "reasonlist", "NODELIST(REASON)"),
    ('r', "reason", "REASON"),
    ('Q', "priority", "PRIORITY"),
    ('p', "priority", "PRIORITY"),
    ('o', "command", "COMMAND"),
    ('Z', "workdir", "WORK_DIR"),
    ('b', "gres", "TRES_PER_NODE"),
    ('E', "dependency", "DEPENDENCY"),
    ('k', "comment", "COMMENT"),
    ('q', "qos", "QOS"),
    ('f', "features", "FEATURES"),
    ('g', "group", "GROUP"),
    ('G', "gid", "GROUP"),
    ('v', "reservation", "RESERVATION"),
    ('B', "batchhost", "EXEC_HOST"),
    ('c', "mincpus", "MIN_CPUS"),
    ('d', "mintmpdisk", "MIN_TMP_DISK"),
    ('h', "oversubscribe", "OVER_SUBSCRIBE"),
    ('H', "sockets", "SOCKETS_PER_NODE"),
    ('I', "cores", "CORES_PER_SOCKET"),
    ('J', "threads", "THREADS_PER_CORE"),
    ('n', "requestednodes", "REQ_NODES"),
    ('O', "contiguous", "CONTIGUOUS"),
    ('w', "wckey", "WCKEY"),
    ('W', "licenses", "LICENSES"),
    ('x', "excnodes", "EXC_NODES"),
    ('X', "corespec", "CORE_SPEC"),
    ('y', "nice", "NICE"),
    ('Y', "schednodes", "SCHEDNODES"),
    ('z', "sct", "S:C:T"),
];

const SQUEUE_VARIABLES: [(&str, &str); 5] = [
    ("SQUEUE_ACCOUNT", "account"),
    ("SQUEUE_NAMES", "name"),
    ("SQUEUE_PARTITION", "partition"),
    ("SQUEUE_STATES", "states"),
    ("SQUEUE_USERS", "user"),
];
const SQUEUE_FORMAT_VARIABLES: [(&str, &str); 2] = [("SQUEUE_FORMAT", "format"), ("SQUEUE_FORMAT2", "Format")];

const STATE_FORMAT: &str = "%.18i %.2t";
const DEFAULT_FORMAT: &str = "%.18i %.9P %.8j %.8u %.2t %.10M %.6D %R";
const LONG_FORMAT: &str = "%.18i %.9P %.8j %.8u %.8T %.10M %.9l %.6D %R";
const START_TIME_FORMAT: &str = "%.18i %.9P %.8j %.8u %.2t %.19S %.6D %R";

/// Lists jobs: once, or every few seconds until interrupted.
pub async fn run(cx: &Context, words: &[String]) -> CommandResult {
    let mut options = ParsedOptions::read("squeue", words, SQUEUE_OPTIONS)?.with_variables(&SQUEUE_VARIABLES);
    if !["format", "Format", "long", "start", "only-job-state"].iter().any(|name| options.has(name)) {
        options = options.with_variables(&SQUEUE_FORMAT_VARIABLES);
    }
    let Some(every) = options.value("iterate") else { return list(cx, &options).await };
    let seconds = every.parse().ok().filter(|seconds| *seconds > 0);
    let seconds = seconds.ok_or_else(|| Failure::usage(format!("invalid --iterate {every:?}: expected seconds")))?;
    loop {
        cx.printer.line(local(Timestamp::now()))?;
        list(cx, &options).await?;
        tokio::time::sleep(std::time::Duration::from_secs(seconds)).await;
    }
}

async fn list(cx: &Context, options: &ParsedOptions) -> CommandResult {
    let mut jobs: Vec<Job> =
        cx.client.get("/hoist/v1/jobs").flag("me", options.has("me")).flag("others", true).read().await?;
    // Scripts wait for a job's end by this error. Slurm only reports it for a single job.
    if let Some([id]) = options.list("jobs").as_deref()
        && !jobs.iter().any(|job| matches_job_id(job, id))
    {
        return Err(Failure::new(format!("Invalid job id specified: there is no job {id}")));
    }
    let states = options.list("states").or(options.list("state"));
    jobs.retain(|job| match &states {
        Some(states) => states.iter().any(|state| is_in_state(job, state)),
        None => !job.status.state.is_final(),
    });
    retain(cx, &mut jobs, options).await?;
    let now = Timestamp::now();
    if options.has("json") {
        let jobs =
            jobs.iter().map(|job| json::job(SlurmJobRow { job, waiting: None, now })).collect::<Result<Vec<_>, _>>()?;
        cx.printer.line(hoist_toolbox::json::to_string_pretty(&serde_json::json!({ "jobs": jobs }))?)?;
        return Ok(Exit::OK);
    }
    let columns = match (options.value("Format"), options.value("format")) {
        (Some(names), _) => {
            let mut columns = table::parse_field_list(names, ':', 20);
            columns.iter_mut().for_each(|column| column.heading = column.heading.to_uppercase());
            columns
        }
        (None, Some(format)) => table::parse_specifiers("squeue", format, SQUEUE_SPECIFIERS)?,
        (None, None) if options.has("only-job-state") => {
            table::parse_specifiers("squeue", STATE_FORMAT, SQUEUE_SPECIFIERS)?
        }
        (None, None) if options.has("long") => table::parse_specifiers("squeue", LONG_FORMAT, SQUEUE_SPECIFIERS)?,
        (None, None) if options.has("start") => {
            table::parse_specifiers("squeue", START_TIME_FORMAT, SQUEUE_SPECIFIERS)?
        }
        (None, None) => table::parse_specifiers("squeue", DEFAULT_FORMAT, SQUEUE_SPECIFIERS)?,
    };
    if let Some(first) = jobs.first() {
        check(&columns, SlurmJobRow { job: first, waiting: None, now }, false)?;
    }
    let mut text = String::new();
    if !options.has("noheader") {
        text.push_str(&format!("{}\n", table::line(&columns, |column| column.heading.clone()).trim_end()));
    }
    for (job, waiting) in grouped(&jobs, options.has("array")) {
        let entry = SlurmJobRow { job, waiting: waiting.as_deref(), now };
        let line = table::line(&columns, |column| entry.get(&column.field, false).unwrap_or_default());
        text.push_str(&format!("{}\n", line.trim_end_matches(' ')));
    }
    cx.printer.text(text)?;
    Ok(Exit::OK)
}

/// Reports an unknown column before anything is printed.
pub fn check(columns: &[SlurmColumn], entry: SlurmJobRow<'_>, long: bool) -> Result<(), Failure> {
    let unknown = columns.iter().find(|column| !column.field.is_empty() && entry.get(&column.field, long).is_none());
    match unknown {
        Some(column) => Err(Failure::usage(format!("unknown field {:?}", column.field))),
        None => Ok(()),
    }
}

/// Keeps only the jobs that the options select.
pub async fn retain(cx: &Context, jobs: &mut Vec<Job>, options: &ParsedOptions) -> Result<(), Failure> {
    if let Some(ids) = options.list("jobs") {
        jobs.retain(|job| ids.iter().any(|id| matches_job_id(job, id)));
    }
    let any =
        |list: &Option<Vec<String>>, value: &str| list.as_ref().is_none_or(|list| list.iter().any(|one| one == value));
    let users = options.list("user").or(options.list("users")).or(options.list("uid"));
    let names = options.list("name");
    let partitions = selected_partitions(cx, options).await?;
    let accounts = options.list("account").or(options.list("accounts"));
    let nodes = match options.value("nodelist") {
        Some(list) => Some(hosts(list).ok_or_else(|| Failure::usage(format!("invalid --nodelist {list:?}")))?),
        None => None,
    };
    jobs.retain(|job| {
        let user = any(&users, &job.user) || job.uid.is_some_and(|uid| any(&users, &uid.to_string()));
        let partition = any(&partitions, partition(job));
        let account = any(&accounts, job.spec.project.as_deref().unwrap_or_default());
        let on = nodes.as_ref().is_none_or(|nodes| job.status.node_names.iter().any(|name| nodes.contains(name)));
        user && partition && account && on && any(&names, &job.spec.name)
    });
    Ok(())
}

/// Returns the partitions that the options select. `default` stands for the first one, unless another has that name.
async fn selected_partitions(cx: &Context, options: &ParsedOptions) -> Result<Option<Vec<String>>, Failure> {
    let Some(mut names) = options.list("partition") else { return Ok(None) };

    if names.iter().any(|name| name == "default") {
        let rules: QueueSpec = cx.client.get("/hoist/v1/queue").read().await?;
        let meant = rules.partition(Some("default")).or(rules.partition(None));
        names.extend(meant.map(|partition| partition.name.clone()));
    }
    Ok(Some(names))
}

/// Returns whether an ID refers to a job: `12` is a whole array, `12_3` one of its jobs, `12_[1-3]` several, and
/// `12.batch` a step of a job.
pub fn matches_job_id(job: &Job, id: &str) -> bool {
    let id = id.split('.').next().unwrap_or(id);
    if id == job.number.to_string() || id == job.label() || id == job.slurm_id() {
        return true;
    }
    let some = id.split_once('_').filter(|(number, _)| *number == job.number.to_string());
    let Some((_, indices)) = some else { return false };
    let Some(inside) = indices.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) else { return false };
    let inside = inside.split('%').next().unwrap_or(inside);
    job.array.is_some_and(|array| {
        inside.split(',').any(|range| {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            let bounds = first.parse::<u32>().ok().zip(last.parse::<u32>().ok());
            bounds.is_some_and(|(first, last)| (first..=last).contains(&array.index))
        })
    })
}

fn line_key(job: &Job) -> (bool, bool, &str) {
    (job.status.held, job.status.held_by_admin, partition(job))
}

/// Combines the waiting jobs of an array into one entry with their indices, unless `each` is set.
pub fn grouped(jobs: &[Job], each: bool) -> Vec<(&Job, Option<String>)> {
    let mut entries: Vec<(&Job, Option<String>)> = Vec::new();
    for same in jobs.chunk_by(|one, next| one.number == next.number) {
        let waits = |job: &&Job| !each && job.array.is_some() && job.status.state == JobState::Pending;
        let mut waiting: Vec<&Job> = same.iter().filter(waits).collect();

        // Single jobs of an array can be held, or moved to another partition.
        waiting.sort_by_key(|job| line_key(job));
        for waiting in waiting.chunk_by(|one, next| line_key(one) == line_key(next)) {
            let first = waiting[0];
            let indices: Vec<u32> = waiting.iter().filter_map(|job| Some(job.array?.index)).collect();
            let at_once = first.array.map(|array| array.at_once).filter(|count| *count > 0);
            let at_once = at_once.map(|count| format!("%{count}")).unwrap_or_default();
            entries.push((first, Some(ranges(&indices) + &at_once)));
        }
        entries.extend(same.iter().filter(|job| !waits(job)).map(|job| (job, None)));
    }
    entries
}
