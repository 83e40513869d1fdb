//! Validates the routes of services.

use std::collections::BTreeMap;

use hoist_link::site::SiteCertificate;
use hoist_proto::{
    protocol::Protocol,
    spec::{NetworkMode, Route, RouteTls, Secret, ServiceLifecycle, ServiceSpec, parse_passwords},
};
use hoist_store::Tables;

use crate::protocol_version;

/// Every node gets the whole table with each change.
const MAX_ROUTED_NAMES: usize = 2000;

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
    if spec.mode.is_job() || !matches!(spec.task.container.network_mode, NetworkMode::Networks | NetworkMode::Host) {
        return Err(format!("service {} cannot have a route: it is a job, or has no network of its own", spec.name));
    }
    Ok(())
}

/// Checks definitions that are about to be written, together with `new_secrets`.
///
/// # Errors
/// Returns the reason for users.
pub(crate) fn check(tables: &Tables, specs: &[&ServiceSpec], new_secrets: &[Secret]) -> Result<(), String> {
    let is_routed = |spec: &&ServiceSpec| spec.task.route_port.is_some() && spec.lifecycle != ServiceLifecycle::Removed;
    if !specs.iter().any(is_routed) {
        return Ok(());
    }
    let others = tables.services().iter().map(|service| &service.spec).filter(is_routed);
    let others = others.filter(|other| specs.iter().all(|spec| spec.name != other.name));
    let mut owners: BTreeMap<String, &str> = BTreeMap::new();
    for other in others {
        owners.extend(
            other.all_routes().unwrap_or_default().iter().flat_map(claims).map(|name| (name, other.name.as_str())),
        );
    }
    let secret = |id: &str| {
        let stored = tables.secrets().iter().map(|secret| &**secret);
        let found = new_secrets.iter().chain(stored).find(|secret| secret.id.as_str() == id);
        found.map(|secret| secret.data.as_slice()).ok_or("its secret no longer exists".to_owned())
    };
    for spec in specs.iter().copied().filter(is_routed) {
        for route in spec.all_routes().unwrap_or_default() {
            let refused =
                |why: String| format!("cannot route {}{} to service {}: {why}", route.host, route.path, spec.name);
            for name in claims(&route) {
                if let Some(owner) = owners.insert(name.clone(), &spec.name) {
                    return Err(refused(format!("{name} is already routed to service {owner}")));
                }
            }
            check_secrets(&route, secret).map_err(refused)?;
        }
    }
    if owners.len() > MAX_ROUTED_NAMES {
        return Err(format!("a cluster can have at most {MAX_ROUTED_NAMES} routes and redirects"));
    }
    Ok(())
}

/// Returns the hosts, with their paths, that no other route may have.
fn claims(route: &Route) -> Vec<String> {
    [format!("{}{}", route.host, route.path)].into_iter().chain(route.redirect_from.iter().cloned()).collect()
}

fn check_secrets<'a>(route: &Route, secret: impl Fn(&str) -> Result<&'a [u8], String>) -> Result<(), String> {
    if let Some(id) = &route.basic_auth {
        parse_passwords(&String::from_utf8_lossy(secret(id)?))
            .map_err(|why| format!("the secret of basic_auth: {why}"))?;
    }
    let RouteTls::Secret(id) = &route.tls else { return Ok(()) };
    let certificate = SiteCertificate::from_pem(secret(id)?).map_err(|error| error.to_string())?;
    match route.hosts().find(|(host, _)| !certificate.covers(host)) {
        Some((host, _)) => Err(format!("its certificate is not valid for {host}")),
        None => Ok(()),
    }
}
