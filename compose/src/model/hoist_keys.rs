//! Hoist's own keys, `x-hoist-…`. The model keeps them as they are written; these functions read them.

use std::{str::FromStr, time::Duration};

use hoist_proto::{
    cron::read_schedule,
    spec::{AutoscalePolicy, FollowPolicy, Probe, ProbeMethod, Probes, ServiceQueueSettings, VersionTag, route_host},
};
use hoist_toolbox::{parse_bool, unit::compose_duration};
use serde_json::{Map, Value};

use crate::diagnostic::nearest;

mod route;
mod volume;

pub use route::{route_configs, route_secrets, routes};
pub use volume::{is_project_policy, is_volume_setting, service_labels, volume_labels};

pub const AS_ME: &str = "x-hoist-as-me";
pub const BACKUP: &str = "x-hoist-backup";
pub const CONTEXT: &str = "x-hoist-context";
pub const JOB: &str = "x-hoist-job";
pub const MOVE: &str = "x-hoist-move";
pub const PROBE: &str = "x-hoist-probe";
pub const QUEUE: &str = "x-hoist-queue";
pub const ROUTE: &str = "x-hoist-route";
pub const SCALE: &str = "x-hoist-scale";
pub const SEND: &str = "x-hoist-send";
pub const UPDATE: &str = "x-hoist-update";

const DEFAULT_PROBE_INTERVAL: Duration = Duration::from_secs(5);
const MIN_PROBE_INTERVAL: Duration = Duration::from_millis(10);
const DEFAULT_PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const DEFAULT_PROBE_RETRIES: u32 = 3;
/// With the default interval, a program has five minutes to start.
const DEFAULT_STARTUP_RETRIES: u32 = 60;
const DEFAULT_READY_START_PERIOD: Duration = Duration::from_secs(30);
const MAX_AUTOSCALED_REPLICAS: u32 = 10_000;

/// A mistake in the value of a key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}: {message}", .path.join("."))]
pub struct KeyError {
    /// The keys that lead to the mistake, beginning with the `x-hoist-…` one.
    pub path: Vec<String>,
    pub message: String,
}

/// A mapping whose values are being read.
struct Settings<'a> {
    entries: &'a Map<String, Value>,
    path: Vec<String>,
}

impl<'a> Settings<'a> {
    /// Accepts a mapping that only has these keys.
    fn new(value: &'a Value, path: &[&str], keys: &[&str]) -> Result<Self, KeyError> {
        let path: Vec<String> = path.iter().map(|key| (*key).to_owned()).collect();
        let Some(entries) = value.as_object() else {
            return Err(KeyError { path, message: format!("expected a mapping with the keys {}", keys.join(", ")) });
        };
        let settings = Self { entries, path };
        let Some(unknown) = entries.keys().find(|key| !keys.contains(&key.as_str())) else { return Ok(settings) };
        Err(match nearest(unknown, keys.iter().copied()) {
            Some(key) => settings.error_at(unknown, format!("unknown key; did you mean {key:?}?")),
            None => settings.error_at(unknown, format!("unknown key; expected {}", keys.join(", "))),
        })
    }

    fn error(&self, message: impl Into<String>) -> KeyError {
        KeyError { path: self.path.clone(), message: message.into() }
    }

    fn error_at(&self, key: &str, message: impl Into<String>) -> KeyError {
        KeyError { path: [self.path.as_slice(), &[key.to_owned()]].concat(), message: message.into() }
    }

    /// Reads a scalar from its text, because a number that comes from a variable is a string.
    fn read<T>(&self, key: &str, expected: &str, parse: impl Fn(&str) -> Option<T>) -> Result<Option<T>, KeyError> {
        let Some(value) = self.entries.get(key).filter(|value| !value.is_null()) else { return Ok(None) };
        let parsed = scalar_text(value).and_then(|text| parse(&text));
        parsed.map(Some).ok_or_else(|| self.error_at(key, format!("invalid value {value}: expected {expected}")))
    }

    fn count(&self, key: &str, most: u32) -> Result<Option<u32>, KeyError> {
        let expected = format!("a number from 1 to {most}");
        self.read(key, &expected, |text| text.parse().ok().filter(|count| (1..=most).contains(count)))
    }

    fn duration(&self, key: &str) -> Result<Option<Duration>, KeyError> {
        self.read(key, "a duration such as 30s or 3d", compose_duration)
    }

    fn flag(&self, key: &str) -> Result<bool, KeyError> {
        Ok(self.read(key, "true or false", parse_bool)?.unwrap_or(false))
    }

    /// Reads a list of scalars, or a single one.
    fn list<T>(&self, key: &str, expected: &str, parse: impl Fn(&str) -> Option<T>) -> Result<Vec<T>, KeyError> {
        let read = |value: &Value| {
            let parsed = scalar_text(value).and_then(|text| parse(&text));
            parsed.ok_or_else(|| self.error_at(key, format!("invalid value {value}: expected {expected}")))
        };
        self.entries.get(key).into_iter().flat_map(one_or_many).map(read).collect()
    }
}

fn one_or_many(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

fn scalar_text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

/// Reads `x-hoist-send`.
///
/// # Errors
/// Fails if the value is not a boolean.
pub fn send(value: &Value) -> Result<bool, KeyError> {
    let message = || format!("invalid value {value}: expected true or false");
    let parsed = scalar_text(value).and_then(|text| parse_bool(&text));
    parsed.ok_or_else(|| KeyError { path: vec![SEND.to_owned()], message: message() })
}

/// Reads `x-hoist-context`.
///
/// # Errors
/// Fails if the value is not a name.
pub fn context(value: &Value) -> Result<String, KeyError> {
    let message = || format!("invalid value {value}: expected the name of a context");
    scalar_text(value).ok_or_else(|| KeyError { path: vec![CONTEXT.to_owned()], message: message() })
}

/// Reads `x-hoist-probe`.
///
/// # Errors
/// Returns the first mistake.
pub fn probes(value: &Value) -> Result<Probes, KeyError> {
    let settings = Settings::new(value, &[PROBE], &["ready", "live", "startup"])?;
    let read = |role: &str, retries, start_period| {
        let value = settings.entries.get(role).filter(|value| !value.is_null());
        value.map(|value| probe(value, role, retries, start_period)).transpose()
    };
    Ok(Probes {
        ready: read("ready", DEFAULT_PROBE_RETRIES, DEFAULT_READY_START_PERIOD)?,
        live: read("live", DEFAULT_PROBE_RETRIES, Duration::ZERO)?,
        startup: read("startup", DEFAULT_STARTUP_RETRIES, Duration::ZERO)?,
        route: None,
    })
}

fn probe(value: &Value, role: &str, retries: u32, start_period: Duration) -> Result<Probe, KeyError> {
    let keys = ["http", "tcp", "grpc", "host", "interval", "timeout", "retries", "start_period"];
    let settings = Settings::new(value, &[PROBE, role], &keys)?;
    let methods = [
        settings.read("http", "PORT or PORT/PATH, such as 8000/up", |text| {
            port_and_rest(text).map(|(port, path)| (port, ProbeMethod::Http { path: format!("/{path}") }))
        })?,
        settings.read("tcp", "a port", |text| Some((port(text)?, ProbeMethod::Tcp)))?,
        settings.read("grpc", "PORT or PORT/SERVICE", |text| {
            port_and_rest(text).map(|(port, service)| (port, ProbeMethod::Grpc { service: service.to_owned() }))
        })?,
    ];
    let mut methods = methods.into_iter().flatten();
    let (Some((port, method)), None) = (methods.next(), methods.next()) else {
        return Err(settings.error("expected exactly one of http, tcp and grpc"));
    };
    let positive = |key| {
        let parse = |text: &str| compose_duration(text).filter(|duration| *duration >= MIN_PROBE_INTERVAL);
        settings.read(key, "a duration of at least 10ms, such as 5s", parse)
    };

    let host = settings.read("host", "a host name", |text| route_host(text).filter(|host| !host.starts_with('*')))?;
    if host.is_some() && method == ProbeMethod::Tcp {
        return Err(settings.error_at("host", "a tcp probe sends no host name; use http or grpc"));
    }

    Ok(Probe {
        port,
        method,
        host,
        interval: positive("interval")?.unwrap_or(DEFAULT_PROBE_INTERVAL),
        timeout: positive("timeout")?.unwrap_or(DEFAULT_PROBE_TIMEOUT),
        retries: settings.count("retries", 1_000_000)?.unwrap_or(retries),
        start_period: settings.duration("start_period")?.unwrap_or(start_period),
    })
}

fn port(text: &str) -> Option<u16> {
    text.parse().ok().filter(|port| *port > 0)
}

fn port_and_rest(text: &str) -> Option<(u16, &str)> {
    let (number, rest) = text.split_once('/').unwrap_or((text, ""));
    port(number).zip(rest.chars().all(|c| c.is_ascii_graphic() && !"\"<>#`".contains(c)).then_some(rest))
}

/// The settings of `x-hoist-scale`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Scaling {
    pub policy: Option<AutoscalePolicy>,
    pub idle: Option<Duration>,
}

impl Scaling {
    /// Returns whether the service needs a route for these settings.
    pub fn counts_requests(&self) -> bool {
        self.idle.is_some() || self.policy.is_some_and(|policy| policy.requests.is_some())
    }
}

/// Reads `x-hoist-scale`.
///
/// # Errors
/// Returns the first mistake.
pub fn scaling(value: &Value) -> Result<Scaling, KeyError> {
    let settings = Settings::new(value, &[SCALE], &["min", "max", "cpu", "requests", "idle"])?;
    let at_least_a_second = |text: &str| compose_duration(text).filter(|idle| idle.as_secs() > 0);
    let idle = settings.read("idle", "a duration of at least 1s, such as 15m", at_least_a_second)?;
    if idle.is_some() && settings.entries.len() == 1 {
        return Ok(Scaling { policy: None, idle });
    }
    // A service that sleeps has no replicas then, and at least one otherwise.
    let least = u32::from(idle.is_none());
    let bounded = |text: &str| text.parse().ok().filter(|count| (least..=MAX_AUTOSCALED_REPLICAS).contains(count));
    let min = settings.read("min", "at least 1, or 0 together with idle", bounded)?.unwrap_or(1).max(1);
    let (cpu, requests) = (settings.count("cpu", 10_000)?, settings.count("requests", 1_000_000)?);
    let Some(max) = settings.count("max", MAX_AUTOSCALED_REPLICAS)?.filter(|_| cpu.or(requests).is_some()) else {
        return Err(settings.error("expected idle alone, or max with cpu or requests, as in {min: 1, max: 8, cpu: 70}"));
    };
    if max < min {
        return Err(settings.error_at("max", format!("{max} is less than min, {min}")));
    }
    Ok(Scaling { policy: Some(AutoscalePolicy { min, max, cpu, requests }), idle })
}

/// Reads `x-hoist-queue`.
///
/// # Errors
/// Returns the first mistake.
pub fn queue(value: &Value) -> Result<ServiceQueueSettings, KeyError> {
    let settings = Settings::new(value, &[QUEUE], &["partition", "priority", "project", "user"])?;
    let name = |key| settings.read(key, "a name", |text| (!text.is_empty()).then(|| text.to_owned()));
    Ok(ServiceQueueSettings {
        user: name("user")?,
        project: name("project")?,
        partition: name("partition")?,
        priority: settings.read("priority", "a whole number", |text| text.parse().ok())?.unwrap_or(0),
    })
}

/// Reads `x-hoist-update` of a service. `image` is `None` if the service builds its image.
///
/// # Errors
/// Returns the first mistake.
pub fn follow(value: &Value, image: Option<&str>) -> Result<FollowPolicy, KeyError> {
    let settings = Settings::new(value, &[UPDATE], &["tags", "min_age", "cron", "action", "undo_data"])?;
    let Some(image) = image.filter(|image| !image.contains('@')) else {
        return Err(settings.error("the service needs an image from a registry, without a digest and without build"));
    };
    let tags =
        settings.read("tags", "versions such as ~1.27, ^2 or \">=1.2, <3\"", |text| FromStr::from_str(text).ok())?;
    let tag = image.rsplit('/').next().and_then(|name| name.split_once(':')).map_or("latest", |(_, tag)| tag);
    if tags.is_some() && VersionTag::parse(tag).is_none() {
        return Err(settings.error_at("tags", format!("the image's tag {tag:?} is not a version to start from")));
    }
    let cron = settings.read("cron", "a schedule", |text| Some(text.to_owned()))?;
    if let Some(Err(why)) = cron.as_ref().map(|cron| read_schedule(cron, "")) {
        return Err(settings.error_at("cron", why));
    }
    let applies = |text: &str| ["notify", "apply"].contains(&text).then(|| text == "apply");
    Ok(FollowPolicy {
        image: image.to_owned(),
        tags,
        min_age: settings.duration("min_age")?.unwrap_or_default(),
        cron,
        applies: settings.read("action", "notify or apply", applies)?.unwrap_or(false),
        undoes_data: settings.read("undo_data", "true or false", parse_bool)?.unwrap_or(false),
    })
}
