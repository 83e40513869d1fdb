//! `hoist job cron …`, and `hoist job submit --cron`

use std::collections::BTreeMap;

use hoist_proto::{
    clock::Timestamp,
    spec::{CronSpec, JobRequest, RecurringJob},
    unit,
};

use super::ls::whole_seconds;
use crate::{
    CommandResult, Context, Exit,
    args::job::{CronCommand, CronLsArgs, JobFlags},
    client::path_segment,
    commands::each::each,
    credentials,
    failure::Failure,
    format::{ListLayout, ListRow},
};

const CRON_JOB_TABLE: ListLayout<'_> = ListLayout {
    headings: &[
        ("Name", "NAME"),
        ("Schedule", "SCHEDULE"),
        ("Zone", "ZONE"),
        ("User", "USER"),
        ("State", "STATE"),
        ("Next", "NEXT"),
        ("Comes", "COMES"),
        ("Last", "LAST"),
        ("LastJob", "LAST JOB"),
        ("Missed", "MISSED"),
        ("Problem", "PROBLEM"),
    ],
    columns: "{{.Name}}\t{{.Schedule}}\t{{.Zone}}\t{{.User}}\t{{.State}}\t{{.Comes}}\t{{.LastJob}}\t{{.Missed}}\t{{.Problem}}",
    quiet: "{{.Name}}",
    may_drop: &["Zone", "Missed", "LastJob", "User"],
};

fn path(name: &str) -> String {
    format!("/hoist/v1/crons/{}", path_segment(name))
}

/// Creates a scheduled job and prints its name.
pub async fn add(cx: &Context, schedule: &str, flags: &JobFlags, request: JobRequest) -> CommandResult {
    let own = jiff::tz::TimeZone::system().iana_name().unwrap_or("UTC").to_owned();
    let spec = CronSpec {
        schedule: schedule.to_owned(),
        zone: flags.zone.clone().unwrap_or(own),
        no_overlap: flags.no_overlap,
        catch_up: flags.catch_up,
        request,
    };
    let auth = credentials::header_for(cx, &spec.request.spec.container.image)?;
    let asked = cx.client.post("/hoist/v1/crons").header_opt("x-registry-auth", auth).json(&spec)?;
    let answer = asked.read::<String>().await;
    cx.printer.line(answer.map_err(|error| Failure::from(error).code(Failure::USAGE))?)?;
    Ok(Exit::OK)
}

pub async fn run(cx: &Context, command: CronCommand) -> CommandResult {
    match command {
        CronCommand::Ls(args) => ls(cx, args).await,
        CronCommand::Pause(args) => change(cx, &args.names, "pause").await,
        CronCommand::Resume(args) => change(cx, &args.names, "resume").await,
        CronCommand::Rm(args) => {
            each(cx, &args.names, |name| async move {
                cx.client.delete(path(name)).done().await?;
                Ok(name.to_owned())
            })
            .await
        }
    }
}

async fn change(cx: &Context, names: &[String], verb: &str) -> CommandResult {
    each(cx, names, |name| async move {
        cx.client.post(format!("{}/{verb}", path(name))).done().await?;
        Ok(name.to_owned())
    })
    .await
}

async fn ls(cx: &Context, args: CronLsArgs) -> CommandResult {
    let crons: BTreeMap<String, RecurringJob> = cx.client.get("/hoist/v1/crons").read().await?;
    let now = Timestamp::now();
    let rows = crons.iter().map(|(name, cron)| row(name, cron, now)).collect();
    CRON_JOB_TABLE.print(cx.printer, args.format.format.as_deref(), args.quiet, false, rows)?;
    Ok(Exit::OK)
}

fn row(name: &str, cron: &RecurringJob, now: Timestamp) -> ListRow {
    let zone = if cron.spec.zone.is_empty() { "UTC" } else { &cron.spec.zone };
    let moment = |at: Option<Timestamp>| at.map(|at| at.to_string()).unwrap_or_default();
    let comes = cron.next.map(|at| format!("in {}", unit::format_duration(whole_seconds(at.duration_since(now)))));
    ListRow::new()
        .set("Name", name)
        .set("Schedule", cron.spec.schedule.clone())
        .set("Zone", zone)
        .set("User", cron.user.clone())
        .set("State", if cron.paused { "paused" } else { "active" })
        .set("Next", moment(cron.next))
        .set("Comes", comes.unwrap_or_default())
        .set("Last", moment(cron.last))
        .set("LastJob", cron.last_job.map(|job| job.to_string()).unwrap_or_default())
        .set("Missed", cron.missed.to_string())
        .set("Problem", cron.problem.clone())
}
