//! Validates the routes of services. Every command that writes a definition passes [`check`].

use std::collections::BTreeSet;

use hoist_proto::{
    protocol::Protocol,
    spec::{NetworkMode, Route, ServiceSpec},
};
use hoist_store::Tables;

use super::{
    conflicts::{self, ConflictKind, RouteConflict},
    files::{RouteFileError, RouteFiles},
    older_nodes::needs_newer_proxy,
    owners::{self, RouteOwner, is_routed},
    tls::{self, TlsConflict},
};
use crate::{
    networks::proxy_ports::{self, ProxyPortConflict},
    protocol_version,
};

// Every node gets the whole table with each change.
const MAX_ROUTED_NAMES: usize = 2000;
const MAX_MIB_OF_PAGES: usize = 4;

#[derive(Debug, thiserror::Error)]
pub(crate) enum RouteRefusal {
    #[error(transparent)]
    Conflict(RouteConflict),
    #[error(transparent)]
    Tls(Box<TlsConflict>),
    #[error(transparent)]
    Port(ProxyPortConflict),
    #[error("cannot route {address} to service {service}: {why}")]
    File { address: String, service: String, why: Box<RouteFileError> },
    #[error("a cluster can have at most {MAX_ROUTED_NAMES} routes and redirects")]
    TooManyNames,
    #[error(
        "the error_pages of a cluster can have at most {MAX_MIB_OF_PAGES} MiB in all; let routes share their configs"
    )]
    TooManyPages,
}

/// Marks the tasks of a definition as routed, if it has routes. Must be called before its digest is taken.
///
/// # Errors
/// Returns the reason for users.
pub(crate) fn prepare(tables: &Tables, spec: &mut ServiceSpec) -> Result<(), String> {
    let routes = spec.all_routes().map_err(|error| format!("service {}: {error}", spec.name))?;
    spec.task.route_port = routes.first().map(|route| route.port);
    if routes.is_empty() {
        return Ok(());
    }
    protocol_version::require(tables, Protocol::ROUTES, &format!("service {} has a route, which", spec.name))?;
    if routes.iter().any(|route| route.wait.is_some()) {
        protocol_version::require(tables, Protocol::SESSIONS, "a route with wait")?;
    }
    if let Some(key) = routes.iter().find_map(newer_key) {
        protocol_version::require(tables, Protocol::ROUTE_RULES, &format!("a route with {key}"))?;
    }
    if spec.mode.is_job() || !matches!(spec.task.container.network_mode, NetworkMode::Networks | NetworkMode::Host) {
        return Err(format!("service {} cannot have a route: it is a job, or has no network of its own", spec.name));
    }
    Ok(())
}

/// Names a key of the route that needs [`Protocol::ROUTE_RULES`].
fn newer_key(route: &Route) -> Option<&'static str> {
    let keys = [
        ("forward_auth", route.forward_auth.is_some()),
        ("protocol https or h2", route.protocol.has_tls()),
        ("headers", !route.headers.is_empty()),
        ("max_body", route.max_body.is_some()),
        ("https_redirect", route.https_redirect.is_some()),
        ("compress", route.compress),
        ("error_pages", !route.error_pages.is_empty()),
    ];
    keys.into_iter().find_map(|(key, is_used)| is_used.then_some(key))
}

/// Checks definitions that are about to be written. A conflict that is stored already is no reason to refuse them.
pub(crate) fn check(files: RouteFiles<'_>, specs: &[&ServiceSpec]) -> Result<(), RouteRefusal> {
    let tables = files.tables;
    proxy_ports::check(tables, specs).map_err(RouteRefusal::Port)?;

    let was_routed =
        |spec: &ServiceSpec| tables.services().named(&spec.name).is_some_and(|there| is_routed(&there.spec));
    if !specs.iter().any(|spec| is_routed(spec) || was_routed(spec)) {
        return Ok(());
    }

    let before = owners::with_changes(tables, &[]);
    let after = owners::with_changes(tables, specs);
    let changed: Vec<_> = after.iter().filter(|owner| specs.iter().any(|spec| spec.name == owner.name)).collect();
    for owner in &changed {
        for route in &owner.routes {
            let refusal = |why| RouteRefusal::File {
                address: route.address(),
                service: owner.name.to_owned(),
                why: Box::new(why),
            };
            files.check(route).map_err(refusal)?;
        }
    }
    check_limits(files, &after)?;

    let stored = conflicts::find(&before);
    let new = conflicts::find(&after).into_iter().filter(|conflict| !stored.contains(conflict));
    let place_in_file = |conflict: &RouteConflict| {
        let owner = changed.iter().find(|owner| owner.name == conflict.service)?;
        owner.routes.iter().position(|route| route.address() == conflict.address)
    };
    if let Some(conflict) = new.min_by_key(|conflict| place_in_file(conflict).unwrap_or(usize::MAX)) {
        return Err(RouteRefusal::Conflict(conflict));
    }

    let projects = changed.iter().map(|owner| owner.project).collect();
    tls::check(files, &before, &after, &projects).map_err(RouteRefusal::Tls)
}

fn check_limits(files: RouteFiles<'_>, owners: &[RouteOwner<'_>]) -> Result<(), RouteRefusal> {
    let routes = || owners.iter().flat_map(|owner| &owner.routes);
    if routes().flat_map(Route::hosts).count() > MAX_ROUTED_NAMES {
        return Err(RouteRefusal::TooManyNames);
    }

    let pages: BTreeSet<&String> = routes().flat_map(|route| route.error_pages.values()).collect();
    let bytes: usize = pages.into_iter().filter_map(|id| files.config(id)).map(|config| config.data.len()).sum();
    if bytes > MAX_MIB_OF_PAGES << 20 { Err(RouteRefusal::TooManyPages) } else { Ok(()) }
}

/// Names the routes of a project that will not be served as they are written, once `specs` are stored.
pub(crate) fn warnings(tables: &Tables, project: &str, specs: &[&ServiceSpec]) -> Vec<String> {
    let owners = owners::with_changes(tables, specs);
    let own = || owners.iter().filter(|owner| owner.project == project);
    let mut warnings = Vec::new();

    for RouteConflict { address, service, kind } in conflicts::find(&owners) {
        if own().any(|owner| owner.name == service) {
            let is_guarded = matches!(kind, ConflictKind::Unprotected { .. });
            let effect = if is_guarded { "gets the protection of another route" } else { "may not be served" };
            warnings.push(format!("route {address} {effect}: {kind}"));
        }
    }

    let older =
        tables.nodes().iter().map(|node| &node.description).filter(|node| node.protocol < Protocol::ROUTE_RULES);
    let older: Vec<&str> = older.map(|node| node.hostname.as_str()).collect();
    for route in own().flat_map(|owner| &owner.routes).filter(|_| !older.is_empty()) {
        let Some(key) = newer_key(route) else { continue };
        let effect = if needs_newer_proxy(route) { "answer 503" } else { "ignore that" };
        warnings.push(format!(
            "route {} has {key}; these nodes {effect} until they run a newer Hoist: {}",
            route.address(),
            older.join(", ")
        ));
    }
    warnings
}
