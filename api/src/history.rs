//! Records who changed what through this daemon, so that users who share a machine know whom to ask.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use axum::{
    extract::{Query, Request, State as With},
    http::{Method, Uri},
    middleware::Next,
    response::Response,
};
use hoist_proto::clock::Timestamp;

use crate::{ApiState, client_identity::ClientIdentity};

/// The number of changes kept, in memory only; older ones are dropped.
const MAX_HISTORY_ENTRIES: usize = 1000;

/// Maps the last path segment of a mutating request to a description of the action.
const ACTIONS_BY_PATH: [(&str, &str); 31] = [
    ("create", "created"),
    ("start", "started"),
    ("stop", "stopped"),
    ("restart", "restarted"),
    ("kill", "killed"),
    ("pause", "paused"),
    ("unpause", "resumed"),
    ("resume", "resumed"),
    ("rename", "renamed"),
    ("update", "updated"),
    ("exec", "ran a command in"),
    ("archive", "copied files into"),
    ("connect", "connected"),
    ("disconnect", "disconnected"),
    ("prune", "removed unused"),
    ("up", "brought up"),
    ("down", "took down"),
    ("scale", "scaled"),
    ("rm", "removed"),
    ("cancel", "cancelled"),
    ("hold", "held"),
    ("release", "released"),
    ("requeue", "queued again"),
    ("requeue-hold", "queued again and held"),
    ("suspend", "suspended"),
    ("signal", "sent a signal to"),
    ("rotate", "replaced"),
    ("rebalance", "rebalanced"),
    ("init", "started"),
    ("join", "joined"),
    ("leave", "left"),
];

/// Maps path segments to object kinds.
const OBJECT_KINDS_BY_PATH: [(&str, &str); 12] = [
    ("containers", "container"),
    ("images", "image"),
    ("networks", "network"),
    ("volumes", "volume"),
    ("services", "service"),
    ("projects", "project"),
    ("jobs", "job"),
    ("crons", "schedule"),
    ("nodes", "node"),
    ("secrets", "secret"),
    ("configs", "config"),
    ("swarm", "cluster"),
];

/// A change that a user made.
#[derive(Debug, Clone)]
pub struct AuditEntry {
    pub time: Timestamp,
    pub peer: ClientIdentity,
    pub what: AuditAction,
}

/// The action and its object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditAction {
    /// The action in the past tense, such as `stopped`.
    pub done: &'static str,
    /// The kind of object, such as `container`.
    pub kind: &'static str,
    /// A name or an id, as in the request; empty if it had none.
    pub name: String,
}

/// The changes since the daemon started.
#[derive(Debug, Default)]
pub struct AuditHistory(Mutex<VecDeque<Arc<AuditEntry>>>);

impl AuditHistory {
    fn all(&self) -> MutexGuard<'_, VecDeque<Arc<AuditEntry>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the changes, the newest last.
    pub fn changes(&self) -> Vec<Arc<AuditEntry>> {
        self.all().iter().cloned().collect()
    }

    pub fn add(&self, time: Timestamp, peer: ClientIdentity, what: AuditAction) {
        let mut all = self.all();
        if all.len() == MAX_HISTORY_ENTRIES {
            all.pop_front();
        }
        all.push_back(Arc::new(AuditEntry { time, peer, what }));
    }
}

/// Records requests that have changed something.
pub async fn record_change(With(state): With<ApiState>, request: Request, next: Next) -> Response {
    let Some(what) = what(request.method(), request.uri()) else { return next.run(request).await };
    let peer = ClientIdentity::of_request(request.extensions(), request.headers());
    let response = next.run(request).await;
    if response.status().as_u16() < 400 {
        state.history.add(state.now(), peer, what);
    }
    response
}

/// Returns the action that a request performs, or `None` if it is not recorded.
fn what(method: &Method, uri: &Uri) -> Option<AuditAction> {
    if matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS) {
        return None;
    }
    let path = uri.path().trim_start_matches('/');
    let (place, rest) = path.strip_prefix("hoist/v1/").unwrap_or(path).split_once('/').unwrap_or((path, ""));
    let query = uri.query().unwrap_or_default();
    let kind = OBJECT_KINDS_BY_PATH.iter().find(|(known, _)| *known == place.rsplit('/').next().unwrap_or(place))?.1;
    let done = |verb: &str| ACTIONS_BY_PATH.iter().find(|(known, _)| *known == verb).map(|(_, done)| *done);
    let (done, name) = match (method, rest.rsplit_once('/')) {
        // Image names may contain slashes.
        (&Method::DELETE, _) => ("removed", decoded(&format!("name={rest}"), "name")),
        (_, Some((name, verb))) => (done(verb)?, decoded(&format!("name={name}"), "name")),
        (_, None) if rest.is_empty() => ("created", String::new()),
        (_, None) if kind == "image" && rest == "create" => ("fetched", decoded(query, "fromImage")),
        (_, None) => (done(rest)?, decoded(query, "name")),
    };
    Some(AuditAction { done, kind, name })
}

/// Returns a parameter of a query; empty if it is missing.
fn decoded(query: &str, name: &str) -> String {
    let uri = Uri::try_from(format!("/?{query}")).unwrap_or_default();
    let pairs = Query::<Vec<(String, String)>>::try_from_uri(&uri).map(|Query(pairs)| pairs).unwrap_or_default();
    pairs.into_iter().find(|(key, _)| key == name).map(|(_, value)| value).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_map_to_audit_actions() {
        let said = |method: Method, uri: &str| {
            what(&method, &uri.parse().unwrap()).map(|what| format!("{} {} {}", what.done, what.kind, what.name))
        };
        for (uri, expected) in [
            ("/containers/web/stop?t=1", Some("stopped container web")),
            ("/containers/create?name=web", Some("created container web")),
            ("/hoist/v1/projects/shop/up", Some("brought up project shop")),
            ("/hoist/v1/jobs", Some("created job ")),
            ("/images/create?fromImage=nginx&tag=1", Some("fetched image nginx")),
            ("/swarm/init", Some("started cluster ")),
            ("/containers/web/wait", None),
            ("/hoist/v1/projects/shop/plan", None),
            ("/exec/1/start", None),
            ("/session", None),
        ] {
            assert_eq!(said(Method::POST, uri).as_deref(), expected, "{uri}");
        }
        assert_eq!(said(Method::DELETE, "/images/a/b:1").as_deref(), Some("removed image a/b:1"));
        assert_eq!(said(Method::GET, "/containers/web/json"), None);
    }
}
