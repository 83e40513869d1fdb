//! `sacct`

use hoist_proto::{clock::Timestamp, spec::Job};

use super::{
    super::start_time::parse_time_flag,
    fields::{SlurmJobRow, is_in_state, state},
    getopt::{OptionSpec, ParsedOptions},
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
    ("v", "verbose", false),
];

const DEFAULT_FORMAT: &str = "JobID%-12,JobName,Partition,Account,AllocCPUS,State,ExitCode%8";
const BRIEF_FORMAT: &str = "JobID%-12,State,ExitCode%8";
const LONG_FORMAT: &str =
    "JobID%-12,JobName,Partition,User,AllocCPUS,ReqMem,Submit%19,Start%19,End%19,Elapsed,State,ExitCode%8,NodeList";

/// Lists current and past jobs.
pub async fn run(cx: &Context, words: &[String]) -> CommandResult {
    let options = ParsedOptions::read("sacct", words, SACCT_OPTIONS)?;
    if let Some(word) = options.rest.first() {
        return Err(Failure::usage(format!("sacct: unexpected argument {word:?}")));
    }
    if options.has("helpformat") {
        cx.printer.line("JobID JobIDRaw JobName User UID Account Partition State ExitCode Submit Eligible Start End Elapsed ElapsedRaw Timelimit NNodes NCPUS NTasks ReqMem ReqTRES AllocTRES NodeList Priority Reason Restarts WorkDir")?;
        return Ok(Exit::OK);
    }
    let mut jobs: Vec<Job> = cx.client.get("/hoist/v1/jobs").read().await?;
    let at = |name: &str| options.value(name).map(|text| parse_time_flag(name, text)).transpose();
    let (mut since, until) = (at("starttime")?, at("endtime")?);
    if since.is_none() && !options.has("jobs") {
        // Slurm also shows only today's jobs by default.
        since = jiff::Zoned::now().start_of_day().ok().map(|day| day.timestamp());
    }
    let states = options.list("state");
    jobs.retain(|job| {
        let ended = job.status.ended.is_none_or(|ended| since.is_none_or(|since| ended >= since));
        let begun = until.is_none_or(|until| job.meta.created <= until);
        ended && begun && states.as_ref().is_none_or(|states| states.iter().any(|state| is_in_state(job, state)))
    });
    retain(&mut jobs, &options)?;
    let format = match options.value("format") {
        Some(format) => format,
        None if options.has("brief") => BRIEF_FORMAT,
        None if options.has("long") => LONG_FORMAT,
        None => DEFAULT_FORMAT,
    };
    let columns = table::parse_field_list(format, '%', 10);
    let now = Timestamp::now();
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
        let cells: Vec<String> =
            columns.iter().map(|column| table::line(std::slice::from_ref(column), value)).collect();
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
        if named(job, str::is_empty) {
            text.push_str(&line(&|column| entry.get(&column.field, true).unwrap_or_default()));
        }
        // Slurm lists the script as a separate step.
        let has_script = job.spec.batch.is_some() && job.status.started.is_some();
        if !options.has("allocations") && has_script && named(job, |part| part.is_empty() || part == "batch") {
            text.push_str(&line(&|column| match column.field.to_lowercase().as_str() {
                "jobid" | "jobidraw" => format!("{}.batch", entry.id()),
                "jobname" => "batch".to_owned(),
                "user" | "uid" | "partition" | "timelimit" | "priority" | "qos" => String::new(),
                "state" => state(job).0.to_owned(),
                _ => entry.get(&column.field, true).unwrap_or_default(),
            }));
        }
    }
    cx.printer.text(text)?;
    Ok(Exit::OK)
}
