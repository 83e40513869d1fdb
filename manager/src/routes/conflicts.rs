//! Finds the routes that would change what another one does.

use std::collections::{BTreeMap, BTreeSet};

use hoist_proto::spec::Route;

use super::owners::RouteOwner;

/// Why a route does not go together with the others.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub(crate) enum ConflictKind {
    #[error(
        "{address} is already routed to service {owner}; if that one has left the file, up --remove-orphans removes it; if \
         you have renamed its project's directory, add \"name: OLDNAME\" to the compose file to keep the project and its volumes"
    )]
    Taken { address: String, owner: String },
    #[error(
        "it differs only in case from {address} of service {owner}, which many servers take for the same path; choose another path"
    )]
    Case { address: String, owner: String },
    #[error(
        "service {owner} redirects all paths of this host; remove the host from its redirect_from, or choose another"
    )]
    Redirected { owner: String },
    #[error(
        "it would open a part of {address}, which service {owner} protects; give it allow, basic_auth or forward_auth, or choose another path"
    )]
    Unprotected { address: String, owner: String },
    #[error(
        "its forward_auth needs service {service}, which is not deployed or has no route; give that a route, and bring it up too"
    )]
    NoAuthService { service: String },
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[error("cannot route {address} to service {service}: {kind}")]
pub(crate) struct RouteConflict {
    pub address: String,
    pub service: String,
    pub kind: ConflictKind,
}

#[derive(Clone, Copy)]
struct OwnedRoute<'a> {
    owner: &'a RouteOwner<'a>,
    route: &'a Route,
}

/// The routes by the hosts that they serve or redirect.
struct HostIndex<'a>(BTreeMap<&'a String, Vec<OwnedRoute<'a>>>);

impl<'a> HostIndex<'a> {
    fn new(owners: &'a [RouteOwner<'a>]) -> Self {
        let mut hosts: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for owned in all_routes(owners) {
            owned.route.hosts().for_each(|(host, _)| hosts.entry(host).or_default().push(owned));
        }
        Self(hosts)
    }

    /// Returns the other routes that may get requests for the hosts of this one.
    fn neighbours(&self, route: &Route) -> impl Iterator<Item = OwnedRoute<'a>> {
        let hosts = route.hosts().map(|(host, _)| host.clone()).chain(Route::wildcard_of(&route.host));
        let all = hosts.filter_map(|host| self.0.get(&host)).flatten().copied();
        all.filter(move |other| !std::ptr::eq(other.route, route))
    }
}

fn all_routes<'a>(owners: &'a [RouteOwner<'a>]) -> impl Iterator<Item = OwnedRoute<'a>> {
    owners.iter().flat_map(|owner| owner.routes.iter().map(move |route| OwnedRoute { owner, route }))
}

/// Returns all conflicts. If two routes want the same, each has one.
pub(super) fn find(owners: &[RouteOwner<'_>]) -> BTreeSet<RouteConflict> {
    let index = HostIndex::new(owners);
    let mut conflicts = BTreeSet::new();

    for own in all_routes(owners) {
        let conflict = |kind| RouteConflict { address: own.route.address(), service: own.owner.name.to_owned(), kind };
        conflicts.extend(index.neighbours(own.route).filter_map(|other| between(own, other)).map(conflict));

        if own.route.redirect_from.contains(&own.route.host) {
            conflicts.insert(conflict(ConflictKind::Redirected { owner: own.owner.name.to_owned() }));
        }
        if let Some(auth) = &own.route.forward_auth
            && owners.iter().all(|owner| owner.name != auth.service)
        {
            conflicts.insert(conflict(ConflictKind::NoAuthService { service: auth.service.clone() }));
        }
    }
    conflicts
}

fn between(own: OwnedRoute<'_>, other: OwnedRoute<'_>) -> Option<ConflictKind> {
    let is_foreign = own.owner.project != other.owner.project;
    let owner = || other.owner.name.to_owned();

    if let Some((host, path)) = claims(own.route).find(|claim| claims(other.route).any(|taken| taken == *claim)) {
        Some(ConflictKind::Taken { address: format!("{host}{path}"), owner: owner() })
    } else if is_foreign && own.route.has_address_of(other.route) {
        Some(ConflictKind::Case { address: other.route.address(), owner: owner() })
    } else if is_foreign && other.route.redirect_from.contains(&own.route.host) {
        Some(ConflictKind::Redirected { owner: owner() })
    } else {
        opens(own, other).then(|| ConflictKind::Unprotected { address: other.route.address(), owner: owner() })
    }
}

/// Returns the hosts, with their paths, that no other route may have.
fn claims(route: &Route) -> impl Iterator<Item = (&String, &str)> {
    [(&route.host, route.path.as_str())].into_iter().chain(route.redirect_from.iter().map(|host| (host, "")))
}

/// A project may open parts of its own paths. Others may only add paths to a host that is protected as a whole, as a service
/// for signing in does.
fn opens(inner: OwnedRoute<'_>, outer: OwnedRoute<'_>) -> bool {
    let is_foreign_path = inner.owner.project != outer.owner.project && !outer.route.path.is_empty();

    outer.route.is_protected()
        && !inner.route.is_protected()
        && (inner.route.has_address_of(outer.route) || is_foreign_path && outer.route.encloses(inner.route))
}

/// Returns the routes of each owner. One that would open a protected path gets that protection: an earlier version, or an
/// automatic rollback, may have stored it.
pub(super) fn settled(owners: &[RouteOwner<'_>]) -> Vec<Vec<Route>> {
    let index = HostIndex::new(owners);
    let settle = |own: OwnedRoute<'_>| {
        let opened = index.neighbours(own.route).filter(|other| opens(own, *other)).map(|other| other.route);
        let rules = opened.max_by_key(|route| route.path.len()).unwrap_or(own.route);
        Route {
            allow: rules.allow.clone(),
            basic_auth: rules.basic_auth.clone(),
            forward_auth: rules.forward_auth.clone(),
            ..own.route.clone()
        }
    };
    owners.iter().map(|owner| owner.routes.iter().map(|route| settle(OwnedRoute { owner, route })).collect()).collect()
}
