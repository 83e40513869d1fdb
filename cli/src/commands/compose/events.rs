//! `hoist compose events`: streams the events of the project's containers.

use hoist_docker::dto::system::Event;
use hoist_toolbox::{Collect, SortedMap};
use jiff::Timestamp;
use serde::Serialize;

use super::{
    args::{EventsArgs, ProjectArgs},
    project,
};
use crate::{
    Context, Exit, Outcome,
    client::{JsonLines, path_segment},
    failure::Failure,
    format::time,
};

/// Formats a time for the API: seconds since the epoch with nine decimals.
pub fn stamp(moment: Timestamp) -> String {
    format!("{}.{:09}", moment.as_second(), moment.subsec_nanosecond())
}

/// Returns the current time of the daemon's clock in the API's format.
pub async fn now(context: &Context) -> Result<String, Failure> {
    let info = context.client.get("/info").read::<serde_json::Value>().await?;
    let time = info["SystemTime"].as_str().and_then(|time| time.parse().ok());
    time.map(stamp).ok_or_else(|| Failure::new("the daemon did not report its time"))
}

/// Opens the stream of events of a project's containers. Without bounds it begins now and never ends.
pub async fn subscribe(
    context: &Context,
    project: &str,
    since: Option<String>,
    until: Option<String>,
) -> Result<JsonLines, Failure> {
    Ok(context
        .client
        .get(format!("/hoist/v1/projects/{}/containers/events", path_segment(project)))
        .query_opt("since", since)
        .query_opt("until", until)
        .lines()
        .await?)
}

#[derive(Serialize)]
struct Line<'a> {
    time: String,
    #[serde(rename = "type")]
    kind: &'a str,
    action: &'a str,
    id: &'a str,
    service: &'a str,
    attributes: SortedMap<&'a str, &'a str>,
}

pub async fn run(context: &Context, args: &ProjectArgs, flags: &EventsArgs) -> Outcome {
    let known = project::known(context, args)?;
    known.check_services(context, &flags.services).await?;
    let bound = |flag, text: &Option<String>| text.as_deref().map(|text| time::parse(flag, text)).transpose();
    let mut lines =
        subscribe(context, &known.name, bound("since", &flags.since)?, bound("until", &flags.until)?).await?;
    while let Some(event) = lines.next::<Event>().await? {
        if !flags.services.is_empty() && !flags.services.iter().any(|service| service == event.service()) {
            continue;
        }
        let attributes = event
            .actor
            .attributes
            .iter()
            .filter(|(key, _)| !key.starts_with("com.docker.compose."))
            .map(|(key, value)| (key.as_str(), value.as_str()));
        if flags.json {
            let line = Line {
                time: event.moment().to_string(),
                kind: &event.kind,
                action: &event.action,
                id: &event.actor.id,
                service: event.service(),
                attributes: attributes.collect(),
            };
            context.printer.line(serde_json::to_string(&line)?)?;
        } else {
            let attributes: Vec<String> = attributes.map(|(key, value)| format!("{key}={value}")).collect_vec();
            context.printer.line(format!(
                "{} {} {} {} ({})",
                event.moment().strftime("%Y-%m-%d %H:%M:%S%.6f"),
                event.kind,
                event.action,
                event.actor.id,
                attributes.join(", "),
            ))?;
        }
    }
    Ok(Exit::OK)
}
