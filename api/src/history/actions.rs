//! What each route does. One that is not described here is still recorded, by its method and path.

use axum::http::Method;
use hoist_timeline::EntryKind;

/// The beginnings of routes that change nothing that lasts, or that only nodes use. `run` records itself.
const UNRECORDED_ROUTES: [&str; 19] = [
    "auth",
    "build",
    "exec/{id}",
    "files",
    "grpc",
    "images/fetch",
    "images/keep",
    "images/relay",
    "node",
    "paths",
    "plugins",
    "queue/check",
    "queue/code",
    "run",
    "session",
    "timeline",
    "volumes/measure",
    "volumes/step",
    "volumes/{name}/pass",
];

/// The same for the ends of routes.
const UNRECORDED_VERBS: [&str; 6] = ["accept-deleted-paths", "attach", "host-key", "plan", "resize", "wait"];

/// The objects of routes, by their beginnings. The first match counts.
const OBJECTS: [(&str, Object); 31] = [
    ("containers", Object::Container),
    ("exec", Object::Container),
    ("commit", Object::Container),
    ("images", Object::Image),
    ("queue/images", Object::Image),
    ("networks", Object::Network),
    ("volumes", Object::Volume),
    ("deleted-volumes", Object::Volume),
    ("services", Object::Service),
    ("projects", Object::Project),
    ("nodes", Object::Node),
    ("queue/nodes", Object::Node),
    ("jobs", Object::Job),
    ("secrets", Object::Secret),
    ("configs", Object::Config),
    ("crons", Object::Other("schedule")),
    ("sessions", Object::Other("session")),
    ("swarm", Object::Other("the cluster")),
    ("queue", Object::Other("the queue")),
    ("devices", Object::Other("device")),
    ("data", Object::Other("data")),
    ("notifications", Object::Other("channel")),
    ("mail", Object::Other("mail server")),
    ("backup-targets", Object::Other("backup target")),
    ("backup-jobs", Object::Other("backup job")),
    ("routes/acme", Object::Other("ACME account")),
    ("access/rules", Object::Other("access rules")),
    ("tokens", Object::Other("token of")),
    ("registry/images", Object::PushedImage),
    ("dashboard/users", Object::Other("dashboard user")),
    ("dashboard", Object::Other("dashboard")),
];

/// What the last segment of a route does to its object.
const VERBS: [(&str, &str); 48] = [
    ("archive", "given files"),
    ("aside", "set aside"),
    ("cancel", "cancelled"),
    ("check", "checked"),
    ("checkpoints", "checkpointed"),
    ("commit", "saved as an image"),
    ("connect", "connected to"),
    ("copy", "copied"),
    ("create", "created"),
    ("disconnect", "disconnected from"),
    ("distribute", "distributed"),
    ("down", "taken down"),
    ("exec", "entered"),
    ("forget", "given up"),
    ("hold", "held"),
    ("init", "started"),
    ("join", "joined"),
    ("key", "asked for its key"),
    ("kill", "killed"),
    ("leave", "left"),
    ("load", "loaded"),
    ("pause", "paused"),
    ("publish-ports", "given its ports"),
    ("push", "pushed"),
    ("rebalance", "rebalanced"),
    ("release", "released"),
    ("rename", "renamed"),
    ("requeue", "queued again"),
    ("requeue-hold", "queued again and held"),
    ("restart", "restarted"),
    ("restore", "restored"),
    ("resume", "resumed"),
    ("return", "put back into use"),
    ("rm", "cleared of stopped containers"),
    ("rollback", "rolled back"),
    ("rotate", "replaced"),
    ("scale", "scaled"),
    ("signal", "sent a signal"),
    ("snapshot", "saved in a snapshot"),
    ("start", "started"),
    ("stop", "stopped"),
    ("suspend", "suspended"),
    ("tag", "tagged"),
    ("test", "tested"),
    ("undelete", "undeleted"),
    ("unlock", "unlocked"),
    ("unpause", "resumed"),
    ("up", "brought up"),
];

/// The kind of thing that a request changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Object {
    Container,
    Image,
    Network,
    Volume,
    Service,
    Project,
    Node,
    Job,
    Secret,
    Config,
    /// An image in the cluster's own registry.
    PushedImage,
    /// Work whose phases and result the leader records.
    Workflow(&'static str),
    Other(&'static str),
}

impl Object {
    pub(super) fn noun(self) -> &'static str {
        match self {
            Self::Container => "container",
            Self::Image | Self::PushedImage => "image",
            Self::Network => "network",
            Self::Volume => "volume",
            Self::Service => "service",
            Self::Project => "project",
            Self::Node => "node",
            Self::Job => "job",
            Self::Secret => "secret",
            Self::Config => "config",
            Self::Workflow(noun) | Self::Other(noun) => noun,
        }
    }
}

/// What a request does.
#[derive(Debug)]
pub(super) struct Action {
    pub(super) object: Object,
    pub(super) kind: EntryKind,
    /// The last segment of the route.
    pub(super) verb: String,
    /// Such as `stopped`.
    pub(super) participle: String,
}

impl Action {
    /// Returns the action of a request for `path`, which has matched `route`; `None` if it is not recorded.
    pub(super) fn of(method: &Method, route: &str, path: &str) -> Option<Self> {
        if method.is_safe() {
            return None;
        }

        if route == "/v2/{*path}" {
            return Self::of_registry(method, path);
        }

        let short = route.strip_prefix("/hoist/v1").unwrap_or(route).trim_start_matches('/');
        let begins_with =
            |start: &str| short.strip_prefix(start).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
        // The names of images contain slashes, so their verbs are not in the route.
        let with_verb = if route.contains("{*") && method == Method::POST { path } else { short };
        let verb = with_verb.rsplit('/').next().unwrap_or_default();
        if verb != "prune" && (UNRECORDED_ROUTES.into_iter().any(begins_with) || UNRECORDED_VERBS.contains(&verb)) {
            return None;
        }

        let action = |object, kind, participle: &str| {
            Some(Self { object, kind, verb: verb.to_owned(), participle: participle.to_owned() })
        };
        if let Some((object, kind, participle)) = irregular(method, short) {
            return action(object, kind, participle);
        }

        let known = OBJECTS.into_iter().find(|(start, _)| begins_with(start));
        let object = known.map_or(Object::Other("daemon"), |(_, object)| object);
        let is_collection = known.is_some_and(|(start, _)| start == short);
        let is_whole = is_collection || known.is_some() && verb.starts_with('{');
        let kind = match verb {
            "down" | "rm" | "forget" | "prune" => EntryKind::Deletion,
            _ if method == Method::DELETE => EntryKind::Deletion,
            "rollback" => EntryKind::Rollback,
            "scale" => EntryKind::Scale,
            _ => EntryKind::Change,
        };

        match VERBS.iter().find(|(known, _)| *known == verb) {
            Some((_, participle)) => action(object, kind, participle),
            None if is_whole && method == Method::DELETE => action(object, kind, "removed"),
            None if is_collection && method == Method::POST => action(object, kind, "created"),
            None if is_whole && method == Method::PUT => action(object, kind, "configured"),
            None if is_whole || verb == "update" => action(object, kind, "updated"),
            None => action(object, kind, &format!("changed with {method} {route}")),
        }
    }

    /// Of all the requests of a push, only that for the manifest changes what the registry has.
    fn of_registry(method: &Method, path: &str) -> Option<Self> {
        let (kind, participle) =
            if method == Method::DELETE { (EntryKind::Deletion, "removed") } else { (EntryKind::Change, "pushed") };
        let is_manifest = path.rsplit('/').nth(1) == Some("manifests");
        is_manifest.then(|| Self {
            object: Object::PushedImage,
            kind,
            verb: String::new(),
            participle: participle.to_owned(),
        })
    }

    /// Returns what is only recorded for users who are no admins: it leaves nothing behind, but shows what they have had.
    pub(super) fn of_member(method: &Method, route: &str) -> Option<Self> {
        let (object, participle) = match (method.as_str(), route) {
            ("POST", "/hoist/v1/build") => (Object::Other("an image"), "built"),
            ("GET", "/containers/{id}/archive" | "/containers/{id}/export") => (Object::Container, "copied from"),
            (_, "/containers/{id}/attach" | "/containers/{id}/attach/ws") => (Object::Container, "attached to"),
            _ => return None,
        };
        Some(Self { object, kind: EntryKind::Change, verb: String::new(), participle: participle.to_owned() })
    }
}

/// Describes the routes whose paths do not read as an object and a verb.
fn irregular(method: &Method, route: &str) -> Option<(Object, EntryKind, &'static str)> {
    let pruned = |noun| (Object::Other(noun), EntryKind::Deletion, "pruned");
    let requested = |noun, kind| (Object::Workflow(noun), kind, "requested");
    let changed = |object, participle| (object, EntryKind::Change, participle);

    Some(match (method.as_str(), route) {
        (_, "containers/prune") => pruned("containers"),
        (_, "images/prune") => pruned("images"),
        (_, "networks/prune") => pruned("networks"),
        (_, "volumes/prune") => pruned("volumes"),
        (_, "build/prune") => pruned("build caches"),
        (_, "logs/prune") => pruned("kept logs"),
        (_, "registry/prune") => pruned("pushed images"),
        (_, "logs/history") => (Object::Project, EntryKind::Deletion, "cleared of its kept logs"),
        (_, "backups/{name}") => requested("backup of", EntryKind::Backup),
        (_, "backups/{name}/restore") => requested("restore of", EntryKind::Backup),
        (_, "backups/{name}/drill") => requested("drill of", EntryKind::Backup),
        (_, "backup-targets/{name}/check") => requested("check of", EntryKind::Backup),
        (_, "volumes/{name}/move") => requested("move of volume", EntryKind::Move),
        (_, "images/create") => changed(Object::Image, "fetched"),
        (_, "jobs") => changed(Object::Job, "submitted"),
        (_, "containers/{id}/withhold-ports") => changed(Object::Container, "cut off from its ports"),
        (_, "containers/{id}/checkpoints/{checkpoint}") => {
            (Object::Container, EntryKind::Deletion, "cleared of a checkpoint")
        }
        ("PUT", "routes/maintenance/{host}") => changed(Object::Other("host"), "put into maintenance"),
        ("DELETE", "routes/maintenance/{host}") => changed(Object::Other("host"), "taken out of maintenance"),
        ("POST", "dashboard") => changed(Object::Other("dashboard"), "opened"),
        ("DELETE", "dashboard") => changed(Object::Other("dashboard"), "closed"),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn described(request: &str) -> Option<String> {
        let (method, route) = request.split_once(' ').unwrap();
        let action = Action::of(&method.parse().unwrap(), route, "/images/a/b/tag")?;
        Some(format!("{}: {} {}", action.kind.name(), action.object.noun(), action.participle))
    }

    #[test]
    fn routes_are_described_by_object_and_verb() {
        for (request, expected) in [
            ("POST /containers/{id}/stop", "change: container stopped"),
            ("POST /hoist/v1/exec", "change: container entered"),
            ("POST /hoist/v1/sessions", "change: session created"),
            ("POST /nodes/{id}/update", "change: node updated"),
            ("POST /images/{*path}", "change: image tagged"),
            ("DELETE /images/{*path}", "deletion: image removed"),
            ("POST /hoist/v1/projects/{name}/down", "deletion: project taken down"),
            ("POST /build/prune", "deletion: build caches pruned"),
            ("PUT /hoist/v1/queue", "change: the queue configured"),
        ] {
            assert_eq!(described(request).as_deref(), Some(expected));
        }
    }

    #[test]
    fn a_route_without_a_description_is_recorded_by_its_path() {
        assert_eq!(described("PUT /hoist/v1/new").unwrap(), "change: daemon changed with PUT /hoist/v1/new");
    }

    #[test]
    fn requests_that_change_nothing_are_not_recorded() {
        for request in ["GET /volumes", "POST /containers/{id}/wait", "POST /session", "POST /hoist/v1/node/cpu"] {
            assert_eq!(described(request), None, "{request}");
        }
    }
}
