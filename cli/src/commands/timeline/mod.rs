//! `hoist timeline`

pub mod audit;
mod log_command;
mod text;

use hoist_docker::dto::timeline::{TimelineResponse, TimelineRow};
use hoist_toolbox::json;
use jiff::{Timestamp, ZonedDateTime, civil, tz::TimeZone};
use serde_json::Value;

use crate::{
    CommandResult, Context, Exit,
    args::timeline::TimelineArgs,
    client::{ClientError, DaemonRequest},
    failure::Failure,
    format::{ListLayout, ListRow, time},
};
use log_command::log_command;
use text::TextLayout;

const DEFAULT_LIMIT: usize = 100;
/// The most that the API returns at once.
const PAGE_ROWS: usize = 5000;
/// Only for templates: the default output is no table.
const TEMPLATE_FIELDS: ListLayout<'_> = ListLayout {
    headings: &[
        ("Time", "TIME"),
        ("LastTime", "LAST TIME"),
        ("Count", "COUNT"),
        ("Kind", "KIND"),
        ("Severity", "SEVERITY"),
        ("Subject", "SUBJECT"),
        ("What", "WHAT"),
        ("Cause", "CAUSE"),
        ("User", "USER"),
        ("Project", "PROJECT"),
        ("Node", "NODE"),
        ("LogCommand", "LOG"),
    ],
    columns: "",
    quiet: "",
    may_drop: &[],
};

/// Shows the timeline, oldest first.
pub async fn run(cx: &Context, args: TimelineArgs) -> CommandResult {
    let request = || {
        cx.client
            .get("/hoist/v1/timeline")
            .query_opt("project", args.project.as_ref())
            .query_opt("node", args.node.as_ref())
            .query("kind", args.kinds.join(","))
            .query_opt("severity", args.severity.as_ref())
            .query_opt("fold", args.no_fold.then_some("false"))
    };
    let explain = |error: ClientError| match error.status() {
        Some(404) => Failure::new("this daemon keeps no timeline").hint("It needs Hoist 0.12.0 or later."),
        _ => error.into(),
    };

    let span = Span { since: args.since.as_deref(), until: args.until.as_deref(), limit: args.limit };
    let timeline = fetch(span, request, explain).await?;
    let rows = &timeline.entries;

    match args.format.as_deref() {
        None | Some("" | "table") if rows.is_empty() => cx.printer.say(explain_empty(cx, &args).await?),
        None | Some("" | "table") => {
            let colour = cx.printer.colour_out() && cx.printer.out_is_terminal();
            cx.printer.text(TextLayout { zone: TimeZone::system(), width: cx.printer.width(), colour }.render(rows))?;
        }
        Some("json") => rows.iter().try_for_each(|row| cx.printer.line(to_json(row)?.to_string()))?,
        Some(format) => {
            let rows = rows.iter().map(template_row).collect::<Result<_, _>>()?;
            TEMPLATE_FIELDS.print(cx.printer, Some(format), false, false, rows)?;
        }
    }

    say_what_is_missing(cx, &timeline, args.limit);
    Ok(Exit::OK)
}

fn say_what_is_missing(cx: &Context, timeline: &TimelineResponse, limit: Option<usize>) {
    if timeline.next.is_some() && limit.is_none() {
        cx.printer.say(format!("These are the newest {DEFAULT_LIMIT} entries. For more, use --since or --limit."));
    }
    timeline.warnings.iter().for_each(|warning| cx.printer.warn(warning));
}

/// Tells a mistyped name from a quiet night.
async fn explain_empty(cx: &Context, args: &TimelineArgs) -> Result<String, Failure> {
    for (filter, name) in [("project", &args.project), ("node", &args.node)] {
        let Some(name) = name else { continue };
        let request = cx.client.get("/hoist/v1/timeline").query(filter, name).query("limit", "1");

        if request.read::<TimelineResponse>().await?.entries.is_empty() {
            return Ok(format!("The timeline knows no {filter} {name:?} at any time. Check the name."));
        }
    }
    Ok("The timeline has no such entries.".to_owned())
}

/// Also takes a time of day, because entries are shown with one.
fn parse_time(flag: &str, text: &str) -> Result<String, Failure> {
    match last_time_of_day(text, &ZonedDateTime::now()) {
        Some(moment) => Ok(moment.to_string()),
        None => time::parse(flag, text),
    }
}

/// Returns when the clock has last shown a time such as `03:00`.
fn last_time_of_day(text: &str, now: &ZonedDateTime) -> Option<Timestamp> {
    let time = ["%H:%M:%S", "%H:%M"].into_iter().find_map(|format| civil::Time::strptime(format, text).ok())?;
    let day = if time <= now.time() { now.date() } else { now.date().yesterday().ok()? };

    now.time_zone().to_timestamp(day.to_datetime(time)).ok()
}

/// Which of the entries that fit a request are wanted.
struct Span<'a> {
    since: Option<&'a str>,
    until: Option<&'a str>,
    limit: Option<usize>,
}

/// Joins as many pages as the limit needs, and returns the oldest entry first.
async fn fetch<'a>(
    span: Span<'_>,
    request: impl Fn() -> DaemonRequest<'a>,
    explain: impl Fn(ClientError) -> Failure,
) -> Result<TimelineResponse, Failure> {
    let since = span.since.map(|text| parse_time("since", text)).transpose()?;
    let until = span.until.map(|text| parse_time("until", text)).transpose()?;
    let limit = match (span.limit, &since) {
        (Some(0), _) | (None, Some(_)) => usize::MAX,
        (limit, _) => limit.unwrap_or(DEFAULT_LIMIT),
    };

    let mut all = TimelineResponse::default();
    loop {
        let request = request()
            .query_opt("since", since.as_ref())
            .query_opt("until", until.as_ref())
            .query("limit", PAGE_ROWS.min(limit - all.entries.len()).to_string())
            .query_opt("before", all.next.as_ref());
        let mut page: TimelineResponse = request.read().await.map_err(&explain)?;

        page.warnings.retain(|warning| !all.warnings.contains(warning));
        all.warnings.extend(page.warnings);
        all.entries.extend(page.entries);
        all.next = page.next;

        if all.next.is_none() || all.entries.len() >= limit {
            all.entries.reverse();
            return Ok(all);
        }
    }
}

fn to_json(row: &TimelineRow) -> Result<Value, Failure> {
    let mut object = json::to_value(row)?;
    if let Some(command) = log_command(row) {
        object["LogCommand"] = command.into();
    }
    Ok(object)
}

/// Fields that JSON leaves out are empty here, so that one template fits all entries.
fn template_row(row: &TimelineRow) -> Result<ListRow, Failure> {
    let object = to_json(row)?;
    let value_of = |field: &str| object.get(field).cloned().unwrap_or_else(|| "".into());

    Ok(TEMPLATE_FIELDS.headings.iter().fold(ListRow::new(), |row, (field, _)| row.set(field, value_of(field))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_of_day_is_the_last_one_that_has_passed() {
        let now = "2026-03-02T08:00:00Z".parse::<Timestamp>().unwrap().to_zoned_datetime(TimeZone::UTC);

        assert_eq!(last_time_of_day("03:00", &now), "2026-03-02T03:00:00Z".parse().ok());
        assert_eq!(last_time_of_day("22:10:05", &now), "2026-03-01T22:10:05Z".parse().ok());
        assert_eq!(last_time_of_day("2026-01-01T03:00", &now), None);
    }
}
