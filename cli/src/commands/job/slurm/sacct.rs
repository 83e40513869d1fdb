//! `sacct`

use hoist_proto::{
    clock::Timestamp,
    spec::{EarlierAttempt, Job, JobState, JobStatus, JobSuspension, RunReport},
};

use super::{
    super::start_time::parse_time_flag,
    fields::{SlurmJobRow, is_in_state, state},
    getopt::{OptionSpec, ParsedOptions},
    json,
    squeue::{check, matches_job_id, retain},
    table::{self, SlurmColumn},
};
use crate::{CommandResult, Context, Exit, failure::Failure};

const SACCT_OPTIONS: &[OptionSpec] = &[
    ("j", "jobs", true),
    ("o", "format", true),
    ("P", "parsable2", false),
    ("p", "parsable", false),
    ("n", "noheader", false),
    ("X", "allocations", false),
    ("S", "starttime", true),
    ("E", "endtime", true),
    ("u", "user", true),
    ("", "uid", true),
    ("s", "state", true),
    ("a", "allusers", false),
    ("", "name", true),
    ("r", "partition", true),
    ("A", "accounts", true),
    ("N", "nodelist", true),
    ("b", "brief", false),
    ("l", "long", false),
    ("D", "duplicates", false),
    ("M", "clusters", true),
    ("L", "allclusters", false),
    ("", "delimiter", true),
    ("", "units", true),
    ("", "noconvert", false),
    ("T", "truncate", false),
    ("e", "helpformat", false),
    ("", "array", false),
    ("", "json", false),
    ("v", "verbose", false),
];

const DEFAULT_FORMAT: &str = "JobID%-12,JobName,Partition,Account,AllocCPUS,State,ExitCode%8";
const BRIEF_FORMAT: &str = "JobID%-12,State,ExitCode%8";
const LONG_FORMAT: &str =
    "JobID%-12,JobName,Partition,User,AllocCPUS,ReqMem,Submit%19,Start%19,End%19,Elapsed,State,ExitCode%8,NodeList";

/// Lists current and past jobs.
pub async fn run(cx: &Context, words: &[String]) -> CommandResult {
    let mut options = ParsedOptions::read("sacct", words, SACCT_OPTIONS)?;
    if !options.has("brief") && !options.has("long") {
        options = options.with_variables(&[("SACCT_FORMAT", "format")]);
    }
    if let Some(word) = options.rest.first() {
        return Err(Failure::usage(format!("sacct: unexpected argument {word:?}")));
    }
    if options.has("helpformat") {
        cx.printer.line("JobID JobIDRaw JobName User UID Account Partition State ExitCode Submit Eligible Start End Elapsed ElapsedRaw Suspended QOS Timelimit NNodes NCPUS NTasks ReqMem ReqTRES AllocTRES MaxRSS TotalCPU UserCPU SystemCPU TRESUsageInMax NodeList Priority Reason Restarts WorkDir")?;
        return Ok(Exit::OK);
    }
    let mut jobs: Vec<Job> = cx.client.get("/hoist/v1/jobs").read().await?;
    if options.has("duplicates") {
        jobs = jobs.into_iter().flat_map(with_earlier_attempts).collect();
    }

    let at = |name: &str| options.value(name).map(|text| parse_time_flag(name, text)).transpose();
    let (mut since, until) = (at("starttime")?, at("endtime")?);
    if since.is_none() && !options.has("jobs") {
        // Slurm also shows only today's jobs by default.
        since = jiff::ZonedDateTime::now().start_of_day().ok().map(|day| day.timestamp());
    }
    let states = options.list("state");
    jobs.retain(|job| {
        let ended = job.status.ended.is_none_or(|ended| since.is_none_or(|since| ended >= since));
        let begun = until.is_none_or(|until| job.meta.created <= until);
        ended && begun && states.as_ref().is_none_or(|states| states.iter().any(|state| is_in_state(job, state)))
    });
    retain(cx, &mut jobs, &options).await?;
    let now = Timestamp::now();
    if options.has("json") {
        let jobs: Vec<_> =
            jobs.iter().map(|job| json::accounted_job(SlurmJobRow { job, waiting: None, now })).collect();
        cx.printer.line(hoist_toolbox::json::to_string_pretty(&serde_json::json!({ "jobs": jobs }))?)?;
        return Ok(Exit::OK);
    }
    let unit = options.value("units").map(parse_unit).transpose()?;
    let format = match options.value("format") {
        Some(format) => format,
        None if options.has("brief") => BRIEF_FORMAT,
        None if options.has("long") => LONG_FORMAT,
        None => DEFAULT_FORMAT,
    };
    let columns = table::parse_field_list(format, '%', 10);
    if let Some(first) = jobs.first() {
        check(&columns, SlurmJobRow { job: first, waiting: None, now }, true)?;
    }
    let mut text = String::new();
    let parsable = options.has("parsable") || options.has("parsable2");
    let between = options.value("delimiter").unwrap_or("|");
    let line = |value: &dyn Fn(&SlurmColumn) -> String| {
        if parsable {
            let cells: Vec<String> = columns.iter().map(value).collect();
            let end = if options.has("parsable") { between } else { "" };
            return format!("{}{end}\n", cells.join(between));
        }
        let cells: Vec<String> = columns
            .iter()
            .map(|column| {
                table::line(std::slice::from_ref(column), |column| marked_if_cut(value(column), column.width))
            })
            .collect();
        format!("{} \n", cells.join(" "))
    };
    if !options.has("noheader") {
        text.push_str(&line(&|column| column.heading.clone()));
        if !parsable {
            text.push_str(&line(&|column| "-".repeat(column.width)));
        }
    }
    // `12.batch` and `12.0` are steps of a job, of which only the first is known here.
    let ids = options.list("jobs").unwrap_or_default();
    let named = |job: &Job, part: fn(&str) -> bool| {
        ids.is_empty()
            || ids.iter().any(|id| matches_job_id(job, id) && part(id.split_once('.').map_or("", |(_, part)| part)))
    };
    for job in &jobs {
        let entry = SlurmJobRow { job, waiting: None, now };
        let value =
            |column: &SlurmColumn| in_unit(&column.field, entry.get(&column.field, true).unwrap_or_default(), unit);
        if named(job, str::is_empty) {
            text.push_str(&line(&|column| match job.status.cancelled_by {
                Some(uid) if column.field.eq_ignore_ascii_case("state") && job.status.state == JobState::Cancelled => {
                    format!("CANCELLED by {uid}")
                }
                _ => value(column),
            }));
        }
        // Slurm lists the script as a separate step.
        let has_script = job.spec.batch.is_some() && job.status.started.is_some();
        if !options.has("allocations") && has_script && named(job, |part| part.is_empty() || part == "batch") {
            text.push_str(&line(&|column| match column.field.to_lowercase().as_str() {
                "jobid" | "jobidraw" => format!("{}.batch", value(column)),
                "jobname" => "batch".to_owned(),
                "user" | "uid" | "partition" | "timelimit" | "priority" | "qos" => String::new(),
                "state" if ["RQ", "PR", "NF"].contains(&state(job).1) => "CANCELLED".to_owned(),
                "state" => state(job).0.to_owned(),
                _ => value(column),
            }));
        }
    }
    cx.printer.text(text)?;
    Ok(Exit::OK)
}

/// Returns a record for each earlier attempt of a job, followed by the job itself.
fn with_earlier_attempts(mut job: Job) -> Vec<Job> {
    let attempts = std::mem::take(&mut job.status.earlier);
    let status = |attempt: EarlierAttempt| JobStatus {
        state: attempt.state,
        end_cause: attempt.end_cause,
        exit_code: attempt.exit_code.filter(|_| attempt.state != JobState::Pending),
        report: attempt.out_of_memory.then(|| RunReport { out_of_memory: true, ..RunReport::default() }),
        attempts: attempt.number,
        started: Some(attempt.started),
        ended: Some(attempt.ended),
        suspension: Some(JobSuspension { since: None, earlier: attempt.suspended }),
        node_names: attempt.nodes,
        ..JobStatus::default()
    };

    let mut records: Vec<Job> = attempts.into_iter().map(|one| Job { status: status(one), ..job.clone() }).collect();
    records.push(job);
    records
}

/// Shortens a value that is wider than its column, with a plus as its last character.
fn marked_if_cut(value: String, width: usize) -> String {
    if width == 0 || value.chars().count() <= width {
        return value;
    }
    value.chars().take(width - 1).chain(['+']).collect()
}

/// The units of sizes, each 1024 times the one before.
const SIZE_UNITS: &str = "KMGTP";

fn parse_unit(text: &str) -> Result<usize, Failure> {
    let unit = SIZE_UNITS.find(&text.to_uppercase()).filter(|_| text.len() == 1);
    unit.ok_or_else(|| Failure::usage(format!("invalid --units {text:?}: expected K, M, G, T or P")))
}

/// Converts the value of a field with a size to another unit.
fn in_unit(field: &str, value: String, unit: Option<usize>) -> String {
    let convert = || {
        let to = unit.filter(|_| ["maxrss", "reqmem"].contains(&field.to_lowercase().as_str()))?;
        let (number, from) = value.split_at_checked(value.len().checked_sub(1)?)?;
        let number = number.parse::<f64>().ok()? * 1024_f64.powf(SIZE_UNITS.find(from)? as f64 - to as f64);
        let digits = if number.fract() == 0.0 { 0 } else { 2 };
        Some(format!("{number:.digits$}{}", &SIZE_UNITS[to..=to]))
    };
    convert().unwrap_or(value)
}
