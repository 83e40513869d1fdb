//! Converts `x-hoist-route`.

use std::collections::BTreeSet;

use hoist_compose::model::{Service, hoist_keys};
use hoist_proto::spec::Route;

use super::ConversionErrors;

/// How the planner knows a secret until it has an id.
pub(super) const SECRET_PREFIX: &str = "secret:";

/// Returns the routes. One without a port gets the service's only one; if the file names none, the port stays 0, and the
/// manager takes the image's.
pub(super) fn routes(service: &Service, problems: &mut ConversionErrors) -> Vec<Route> {
    let mut routes = problems.read_key(service, hoist_keys::ROUTE, hoist_keys::routes).unwrap_or_default();
    let exposed = service.expose.iter().filter_map(|port| port.trim_end_matches("/tcp").parse().ok());
    let ports: BTreeSet<u16> = exposed.chain(service.ports.iter().map(|port| port.target)).collect();
    for route in &mut routes {
        route.secrets_mut().for_each(|secret| secret.insert_str(0, SECRET_PREFIX));
        if route.port == 0 && ports.len() > 1 {
            problems
                .add(&service.name, format!("it has several ports; name one in its route, as in {}:8000", route.host));
        } else if route.port == 0 {
            route.port = ports.first().copied().unwrap_or(0);
        }
    }
    routes
}
