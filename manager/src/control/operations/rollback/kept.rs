//! What a rollback leaves as it is, each with a warning for the user.

use std::collections::BTreeSet;

use hoist_proto::spec::{FileContent, MountKind, Route, Secret, ServiceLifecycle, ServiceSpec};
use hoist_store::Tables;

use crate::tasks::protection::route_for;
use crate::{control::file_versions, hash::spec_hash, placement::checkpoints, revisions::key};

/// Gives the routes their present users and certificates, even if they have moved to another service. Returns warnings.
pub(super) fn keep_route_credentials(
    tables: &Tables,
    services: &mut [ServiceSpec],
    present: &[ServiceSpec],
) -> Vec<String> {
    let present: Vec<Route> = present.iter().flat_map(|spec| spec.routes.clone()).collect();
    let mut warnings = Vec::new();

    for route in services.iter_mut().flat_map(|spec| &mut spec.routes) {
        let recorded = route.clone();
        let address = route.address();
        for id in route.secrets_mut() {
            if let Some(current) = id.parse().ok().and_then(|id| file_versions::current::<Secret>(tables, &id)) {
                *id = current.id.to_string();
            }
        }
        // The tasks get their earlier certificates back, which need the earlier authority.
        route.verify.clone_from(&recorded.verify);
        route.keep_credentials_of(&present);

        let there = present.iter().find(|other| other.has_address_of(route));
        if route.basic_auth != recorded.basic_auth {
            warnings.push(format!("route {address}: basic_auth is not restored, and keeps its present users"));
        } else if route.basic_auth.is_some() && there.is_none_or(|there| there.basic_auth.is_none()) {
            warnings.push(format!("route {address}: basic_auth admits the users again that it had last"));
        }
        if route.forward_auth != recorded.forward_auth {
            warnings.push(format!("route {address}: forward_auth stays, although the revision had none"));
        } else if there.is_some_and(|there| there.forward_auth != route.forward_auth) {
            warnings.push(format!(
                "route {address}: forward_auth returns to its earlier value, which may admit other users"
            ));
        }
        if route.tls != recorded.tls {
            warnings.push(format!("route {address}: tls is not restored, and keeps its present certificate"));
        }
        if there.is_some_and(|there| there.allow != route.allow) {
            warnings.push(format!("route {address}: allow returns to its earlier value, which admits other clients"));
        }
    }

    warnings.extend(opened_paths(services, &present));
    warnings
}

/// Names the protected addresses whose requests go to a route without protection after the rollback.
fn opened_paths(services: &[ServiceSpec], present: &[Route]) -> BTreeSet<String> {
    let restored: Vec<Route> = services.iter().flat_map(|spec| spec.all_routes().unwrap_or_default()).collect();
    let is_protected = |routes: &[Route], address: &Route| route_for(routes, address).map(Route::is_protected);

    let is_opened =
        |route: &&Route| is_protected(present, route) == Some(true) && is_protected(&restored, route) == Some(false);
    let opened = present.iter().chain(&restored).filter(is_opened);
    opened.map(|route| format!("{} is open to all clients again, as it was in the revision", route.address())).collect()
}

/// Names what these definitions use, but do not contain.
pub(super) fn unrestored(tables: &Tables, services: &[ServiceSpec]) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut volumes = BTreeSet::new();

    for spec in services {
        let service = key(spec);
        let live = live_mounts(spec);
        if !live.is_empty() {
            warnings
                .push(format!("service {service}: the content of these mounts is not restored: {}", live.join(", ")));
        }

        let there = tables.services().named(&spec.name);
        let is_undone = there.is_some_and(|there| checkpoints::has_begun_trial(tables, there));
        for mount in spec.task.container.mounts.iter().filter(|mount| mount.kind == MountKind::Volume && !is_undone) {
            volumes
                .insert(mount.named_volume().map_or_else(|| format!("{} of {service}", mount.target), str::to_owned));
        }

        let Some(there) = there else { continue };
        if spec.clone().with_backups_of(&there.spec).labels != spec.labels {
            warnings.push(format!("service {service}: its backup policy is not restored"));
        }
        let is_stopped = ![spec.lifecycle, there.spec.lifecycle].contains(&ServiceLifecycle::Running);
        if is_stopped && spec_hash(spec) != there.spec_hash {
            warnings.push(format!("service {service} is not restored, as it neither ran then nor runs now"));
        }
    }

    if !volumes.is_empty() {
        warnings.push(format!("the data in these volumes is not restored: {}", Vec::from_iter(volumes).join(", ")));
    }
    warnings
}

/// Returns the host's paths that a service mounts, and the images that it mounts by name.
fn live_mounts(spec: &ServiceSpec) -> Vec<&str> {
    let task = &spec.task;
    let mounts = task.container.mounts.iter().filter(|mount| matches!(mount.kind, MountKind::Bind | MountKind::Image));
    let sources =
        mounts.filter_map(|mount| mount.source.as_deref()).filter(|source| !task.mount_images.contains_key(*source));

    let unstored = task.container.files.iter().filter_map(|file| match &file.content {
        FileContent::HostPath(path) => Some(path.as_str()),
        FileContent::Inline(_) | FileContent::Stored(_) => None,
    });
    sources.chain(unstored).collect()
}
