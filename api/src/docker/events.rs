//! `GET /events`.

use std::convert::Infallible;

use axum::{
    body::Body,
    extract::State,
    http::{HeaderMap, header},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use futures_util::Stream;
use hoist_engine::Event;
use hoist_proto::clock::Timestamp;

use crate::{
    ApiState,
    dto::system as dto,
    error::ApiError,
    params::{QueryFilters, QueryParams, parse_timestamp},
    version::ApiVersion,
};

const EVENT_FILTERS: [&str; 16] = [
    "config",
    "container",
    "daemon",
    "event",
    "image",
    "label",
    "label!",
    "network",
    "node",
    "plugin",
    "scope",
    "secret",
    "service",
    "task",
    "type",
    "volume",
];

pub async fn events(
    State(state): State<ApiState>,
    version: ApiVersion,
    headers: HeaderMap,
    params: QueryParams,
) -> Result<Response, ApiError> {
    let span = EventTimeRange::read(&params, state.now())?;
    let filters = params.filters()?.only(&EVENT_FILTERS)?;
    let form = EventStreamFormat::negotiate(&headers, version);
    let lines = lines(&state, span, filters, form, version);
    Ok(([(header::CONTENT_TYPE, form.content_type())], Body::from_stream(lines)).into_response())
}

/// The requested period; without an end, events are sent until the client disconnects.
#[derive(Debug, Clone, Copy)]
pub struct EventTimeRange {
    since: Option<Timestamp>,
    until: Option<Timestamp>,
    now: Timestamp,
}

impl EventTimeRange {
    /// Reads `since` and `until` from a request.
    ///
    /// # Errors
    /// 400 if a time is invalid, or the end is before the beginning.
    pub fn read(params: &QueryParams, now: Timestamp) -> Result<Self, ApiError> {
        // Unlike for logs, zero is a valid time: the epoch.
        let at = |name: &str| params.text(name).map(|text| parse_timestamp(text, name, now)).transpose();
        let (since, until) = (at("since")?, at("until")?);
        if let (Some(since), Some(until)) = (since, until)
            && since > until
        {
            return Err(ApiError::bad_request("`since` time cannot be after `until` time"));
        }
        Ok(Self { since, until, now })
    }
}

/// Returns this node's events, one line each.
pub fn lines(
    state: &ApiState,
    EventTimeRange { since, until, now }: EventTimeRange,
    filters: QueryFilters,
    form: EventStreamFormat,
    version: ApiVersion,
) -> impl Stream<Item = Result<Bytes, Infallible>> + Send + use<> {
    let past_only = until.is_some_and(|until| until <= now);
    let left = until.and_then(|until| std::time::Duration::try_from(until.duration_since(now)).ok());
    let mut events = state.engine.events().subscribe(since);
    async_stream::stream! {
        // Send the headers at once, so that the client knows that it is subscribed.
        yield Ok(Bytes::new());
        while let Some(event) = events.next_past() {
            if until.is_none_or(|until| event.time <= until) && fits(&event, &filters) {
                yield Ok(form.line(&event, version));
            }
        }
        if past_only {
            return;
        }
        let mut end = std::pin::pin!(async move {
            match left {
                Some(left) => tokio::time::sleep(left).await,
                None => std::future::pending().await,
            }
        });
        loop {
            let event = tokio::select! {
                event = events.next() => event,
                () = &mut end => None,
            };
            let Some(event) = event else { return };
            if fits(&event, &filters) {
                yield Ok(form.line(&event, version));
            }
        }
    }
}

/// The format of the lines.
#[derive(Debug, Clone, Copy)]
pub enum EventStreamFormat {
    Json,
    Lines(&'static str),
    /// RFC 7464.
    Sequence,
}

impl EventStreamFormat {
    fn negotiate(headers: &HeaderMap, version: ApiVersion) -> Self {
        let accept = headers.get(header::ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let accepts = |kind: &str| accept.split(',').any(|part| part.split(';').next().unwrap_or("").trim() == kind);
        if version >= ApiVersion(1, 52) && accepts("application/json-seq") {
            Self::Sequence
        } else if version >= ApiVersion(1, 53) && accepts("application/jsonl") {
            Self::Lines("application/jsonl")
        } else if version >= ApiVersion(1, 52) && accepts("application/x-ndjson") {
            Self::Lines("application/x-ndjson")
        } else {
            Self::Json
        }
    }

    fn content_type(self) -> &'static str {
        match self {
            Self::Json => "application/json",
            Self::Lines(kind) => kind,
            Self::Sequence => "application/json-seq",
        }
    }

    fn line(self, event: &Event, version: ApiVersion) -> Bytes {
        let mut line = Vec::with_capacity(512);
        if matches!(self, Self::Sequence) {
            line.push(0x1e);
        }
        serde_json::to_writer(&mut line, &message(event, version))
            .expect("writing to memory does not fail, and all keys are strings");
        line.push(b'\n');
        line.into()
    }
}

fn message(event: &Event, version: ApiVersion) -> dto::EventMessage {
    let old = version < ApiVersion(1, 52) && matches!(event.kind, "container" | "image");
    dto::EventMessage {
        status: old.then(|| event.action.clone()),
        id: old.then(|| event.actor.id.clone()),
        from: old.then(|| event.actor.attributes.get("image").cloned()).flatten(),
        kind: event.kind.to_owned(),
        action: event.action.clone(),
        actor: dto::EventActor { id: event.actor.id.clone(), attributes: event.actor.attributes.clone() },
        scope: scope(event).to_owned(),
        time: event.time.as_second(),
        time_nano: i64::try_from(event.time.as_nanosecond()).unwrap_or(i64::MAX),
    }
}

/// Returns whether an event belongs to this machine or to the whole cluster.
fn scope(event: &Event) -> &'static str {
    let overlay = event.kind == "network" && event.actor.attributes.get("type").is_some_and(|kind| kind == "overlay");
    match event.kind {
        "config" | "node" | "secret" | "service" => "swarm",
        // Containers join and leave an overlay network on this machine, so only its other events belong to the cluster.
        "network" if overlay && matches!(event.action.as_str(), "create" | "update" | "remove") => "swarm",
        _ => "local",
    }
}

fn fits(event: &Event, filters: &QueryFilters) -> bool {
    let actor = &event.actor;
    let name = actor.attributes.get("name");
    let named = |value: &String| {
        !value.is_empty()
            && (actor.id.starts_with(value.as_str()) || name.is_some_and(|name| name.starts_with(value.as_str())))
    };
    let image = |value: &String| {
        let images = actor.attributes.get("image").into_iter().chain(name).chain([&actor.id]);
        images.into_iter().any(|image| image == value || image.split(':').next() == Some(value))
    };
    // Docker's filters for exec events use only the part before the colon.
    let action = |value: &String| *value == event.action || event.action.split(':').next() == Some(value);
    let object = |kind: &str| filters.any(kind, |value| event.kind == kind && named(value));
    filters.any("type", |value| value == event.kind)
        && filters.any("event", action)
        && filters.any("scope", |value| value == scope(event))
        && filters.any("image", |value| matches!(event.kind, "image" | "container") && image(value))
        && filters.labels(&actor.attributes)
        && ["config", "container", "daemon", "network", "node", "plugin", "secret", "service", "task", "volume"]
            .into_iter()
            .all(object)
}
