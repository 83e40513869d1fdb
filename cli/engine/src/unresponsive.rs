//! Reports containers that did not exit on their stop signal and had to be killed, and suggests a remedy.

use std::{collections::BTreeMap, time::Duration};

use hoist_cli_base::{Context, client::JsonLines, failure::Failure};
use hoist_docker::dto::system::EventMessage;
use hoist_proto::signal::Signal;
use jiff::Timestamp;

use super::project_events::{api_timestamp, subscribe};

/// A stop that took less time than this either killed nothing or was not meant to wait.
const MIN_REPORTED_STOP_TIME: Duration = Duration::from_secs(1);

/// A stop in progress.
pub struct StopTimer {
    began: Timestamp,
}

impl StopTimer {
    pub fn begin() -> Self {
        Self { began: Timestamp::now() }
    }

    /// Reports the containers of a project that were killed since the start of the stop.
    #[hoist_toolbox::boxed(local)]
    pub async fn explain_project(self, context: &Context, project: &str) {
        if let Some((since, until)) = self.span() {
            explain(context, subscribe(context, project, Some(since), Some(until)).await).await;
        }
    }

    /// Reports whether this container was killed since the start of the stop.
    #[hoist_toolbox::boxed(local)]
    pub async fn explain_container(self, context: &Context, name: &str) {
        let Some((since, until)) = self.span() else { return };
        let filters = serde_json::json!({ "type": ["container"], "event": ["kill"], "container": [name] });
        let request = context.client.get("/events").query("since", since).query("until", until);
        explain(context, request.query("filters", filters.to_string()).lines().await.map_err(Failure::from)).await;
    }

    /// Returns the start and end times of the stop, if it took long enough to be worth checking.
    fn span(&self) -> Option<(String, String)> {
        let now = Timestamp::now();
        let took = Duration::try_from(now.duration_since(self.began)).unwrap_or_default();
        (took >= MIN_REPORTED_STOP_TIME).then(|| (api_timestamp(self.began), api_timestamp(now)))
    }
}

/// Prints the reports. Errors are ignored, as the containers have been stopped even if the daemon cannot list its
/// events.
async fn explain(context: &Context, lines: Result<JsonLines, Failure>) {
    let Ok(mut lines) = lines else { return };
    let mut events = Vec::new();
    while let Ok(Some(event)) = lines.next::<EventMessage>().await {
        events.push(event);
    }
    for sentence in sentences(&events) {
        context.printer.say(sentence);
    }
}

/// Returns a sentence for each container that received SIGKILL some time after another signal.
fn sentences(events: &[EventMessage]) -> Vec<String> {
    let mut asked: BTreeMap<&str, (i32, Timestamp)> = BTreeMap::new();
    let mut sentences = Vec::new();
    for event in events.iter().filter(|event| event.action == "kill") {
        let signal = event.actor.attributes.get("signal").and_then(|signal| signal.parse::<Signal>().ok());
        let Some(signal) = signal else { continue };
        if signal.number() != 9 {
            asked.entry(&event.actor.id).or_insert((signal.number(), event.timestamp()));
            continue;
        }
        let Some((first, when)) = asked.remove(event.actor.id.as_str()) else { continue };
        let waited = event.timestamp().duration_since(when).as_secs_f64().round();
        if waited >= MIN_REPORTED_STOP_TIME.as_secs_f64() {
            let name = event.actor.attributes.get("name").map_or(event.actor.id.as_str(), String::as_str);
            let signal = if first == 15 { "SIGTERM".to_owned() } else { format!("signal {first}") };
            sentences.push(format!(
                "{name} did not react to {signal} in {waited} s and was killed; \"init: true\" (--init) helps programs that \
                 do not handle signals"
            ));
        }
    }
    sentences
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(id: &str, signal: &str, seconds: i64) -> EventMessage {
        serde_json::from_value(serde_json::json!({
            "Type": "container", "Action": "kill", "timeNano": seconds * 1_000_000_000,
            "Actor": { "ID": id, "Attributes": { "name": format!("{id}-1"), "signal": signal } },
        }))
        .unwrap()
    }

    #[test]
    fn only_containers_killed_after_a_grace_period_are_reported() {
        let events = [
            event("web", "15", 100),
            event("db", "2", 100),
            event("quick", "15", 100),
            event("quick", "9", 100),
            event("killed", "9", 101),
            event("web", "9", 110),
        ];
        let said = sentences(&events);
        assert_eq!(said.len(), 1, "{said:?}");
        assert!(said[0].starts_with("web-1 did not react to SIGTERM in 10 s and was killed"), "{said:?}");
    }
}
