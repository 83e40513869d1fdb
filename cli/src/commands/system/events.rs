//! `hoist events`

use hoist_docker::dto::system::EventMessage;
use serde_json::Value;

use crate::{
    CommandResult, Context, Exit,
    args::system::EventsArgs,
    client::filters,
    format::{ApiObjectKind, Template, list::unescape, time},
};

/// Shows events until the time given with `--until`, or until the daemon stops.
pub async fn run(cx: &Context, args: EventsArgs) -> CommandResult {
    let template = match args.format.as_deref() {
        None | Some("" | "json") => None,
        Some(format) => Some(Template::parse(&unescape(format))?),
    };
    let json = args.format.as_deref() == Some("json");
    let since = args.since.as_deref().map(|text| time::parse("since", text)).transpose()?;
    let until = args.until.as_deref().map(|text| time::parse("until", text)).transpose()?;
    let mut lines = cx
        .client
        .get("/events")
        .query_opt("since", since)
        .query_opt("until", until)
        .query_opt("filters", filters(&args.filters)?)
        .lines()
        .await?;
    while let Some(event) = lines.next::<Value>().await? {
        cx.printer.line(match &template {
            Some(template) => template.render_object(ApiObjectKind::Event, with_old_names(event))?,
            None if json => event.to_string(),
            None => line(&serde_json::from_value(event)?),
        })?;
    }
    Ok(Exit::OK)
}

/// Adds the fields that older templates use, from the time before events had types.
fn with_old_names(mut event: Value) -> Value {
    let of_type = |kinds: &[&str]| kinds.iter().any(|kind| event["Type"] == *kind);
    let (id, status, from) = match of_type(&["container", "image"]) {
        true => (event["Actor"]["ID"].clone(), event["Action"].clone(), event["Actor"]["Attributes"]["image"].clone()),
        false => (Value::Null, Value::Null, Value::Null),
    };
    if let Some(fields) = event.as_object_mut() {
        for (name, value) in [("id", id), ("status", status), ("from", from)] {
            fields.entry(name).or_insert(Value::String(value.as_str().unwrap_or_default().to_owned()));
        }
    }
    event
}

/// Formats an event as `2026-01-02T… container start 0123… (image=busybox, name=web)`.
fn line(event: &EventMessage) -> String {
    let nanos = if event.time_nano == 0 { event.time.saturating_mul(1_000_000_000) } else { event.time_nano };
    let mut attributes: Vec<String> = event
        .actor
        .attributes
        .iter()
        // A line break in a label must not create a fake event.
        .map(|(key, value)| format!("{}={}", key.replace('\n', "\\n"), value.replace('\n', "\\n")))
        .collect();
    attributes.sort();
    let mut out = format!("{} {} {}", time::rfc3339_nanos(nanos), event.kind, event.action);
    let id = &event.actor.id;
    if !id.is_empty() {
        out.push_str(&format!(" {id}"));
    }
    if !attributes.is_empty() {
        out.push_str(&format!(" ({})", attributes.join(", ")));
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn legacy_event_fields_are_available_to_templates() {
        let event = serde_json::json!({"Type": "container", "Action": "start", "timeNano": 5, "scope": "local",
            "Actor": {"ID": "0123", "Attributes": {"image": "busybox"}}});
        let template = Template::parse("{{.ID}} {{.Status}} {{.From}} {{.Scope}} {{.TimeNano}}").unwrap();
        let render = |event| template.render_object(ApiObjectKind::Event, with_old_names(event)).unwrap();
        assert_eq!(render(event), "0123 start busybox local 5");
        let event = serde_json::json!({"Type": "network", "Action": "connect", "timeNano": 5, "scope": "swarm",
            "Actor": {"ID": "0123", "Attributes": {}}});
        assert_eq!(render(event), "   swarm 5");
    }

    #[test]
    fn event_line_shows_action_and_object() {
        let event = serde_json::json!({"Type": "container", "Action": "start", "timeNano": 0,
            "Actor": {"ID": "0123", "Attributes": {"name": "web", "image": "busybox"}}});
        let event = serde_json::from_value(event).unwrap();
        assert!(line(&event).ends_with(" container start 0123 (image=busybox, name=web)"), "{}", line(&event));
    }
}
