//! `scancel`

use hoist_proto::spec::Job;

use super::{
    super::{path, signal::JobSignal},
    fields::is_in_state,
    getopt::{OptionSpec, ParsedOptions},
    squeue::{matches_job_id, retain},
};
use crate::{CommandResult, Context, Exit, failure::Failure};

const SCANCEL_OPTIONS: &[OptionSpec] = &[
    ("u", "user", true),
    ("", "me", false),
    ("n", "name", true),
    ("", "jobname", true),
    ("t", "state", true),
    ("p", "partition", true),
    ("A", "account", true),
    ("w", "nodelist", true),
    ("s", "signal", true),
    ("f", "full", false),
    ("b", "batch", false),
    ("q", "quiet", false),
    ("Q", "Quiet", false),
    ("v", "verbose", false),
    ("H", "hurry", false),
    ("M", "clusters", true),
];

/// Cancels jobs, or sends them a signal.
pub async fn run(cx: &Context, words: &[String]) -> CommandResult {
    let options = ParsedOptions::read("scancel", words, SCANCEL_OPTIONS)?;
    let signal =
        options.value("signal").map(|name| JobSignal::from_flags(name, options.has("batch"), options.has("full")));
    let signal = signal.transpose()?;

    let chosen = ["user", "me", "name", "jobname", "state", "partition", "account", "nodelist"];
    let chooses = chosen.iter().any(|name| options.has(name));
    if options.rest.is_empty() && !chooses {
        return Err(Failure::usage("scancel: the job is missing")
            .hint("usage: scancel JOB..., or --me, --user, --name, --state"));
    }
    let mut jobs: Vec<Job> = cx.client.get("/hoist/v1/jobs").flag("me", options.has("me")).read().await?;
    let ids: Vec<String> = options.rest.iter().flat_map(|word| super::getopt::split(word)).collect();
    let mut exit = Exit::OK;
    for id in ids.iter().filter(|id| !jobs.iter().any(|job| matches_job_id(job, id))) {
        cx.printer.failure(&Failure::new(format!("there is no job {id}")));
        exit = Exit::FAILED;
    }
    jobs.retain(|job| !job.status.state.is_final() && (ids.is_empty() || ids.iter().any(|id| matches_job_id(job, id))));
    retain(cx, &mut jobs, &options).await?;
    if let Some(name) = options.value("jobname") {
        jobs.retain(|job| job.spec.name == name);
    }
    if let Some(states) = options.list("state") {
        jobs.retain(|job| states.iter().any(|state| is_in_state(job, state)));
    }
    // A whole array needs only one request.
    let mut names: Vec<String> = Vec::new();
    for same in jobs.chunk_by(|one, next| one.number == next.number) {
        let number = same[0].number.to_string();
        let is_whole = ids.contains(&number) && !chooses;
        if is_whole { names.push(number) } else { names.extend(same.iter().map(Job::label)) }
    }
    for name in names {
        let done = match signal {
            Some(signal) => signal.send(cx, &name).await.map(drop),
            None => cx.client.post(format!("{}/cancel", path(&name))).done().await.map_err(Failure::from),
        };
        if let Err(failure) = done {
            cx.printer.failure(&failure);
            exit = Exit::FAILED;
        }
    }
    Ok(exit)
}
