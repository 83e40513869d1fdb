//! Converts `x-hoist-route`.

use std::collections::BTreeSet;

use hoist_compose::model::{Project, Service, hoist_keys};
use hoist_proto::spec::{ProbeMethod, Route};

use super::{ConversionErrors, service_name};

/// Returns the routes. One without a port gets the service's only one; if the file names none, the port stays 0, and the
/// manager takes the image's.
pub(super) fn routes(project: &Project, service: &Service, problems: &mut ConversionErrors) -> Vec<Route> {
    let mut routes = problems.read_key(service, hoist_keys::ROUTE, hoist_keys::routes).unwrap_or_default();
    let exposed = service.expose.iter().filter_map(|port| port.trim_end_matches("/tcp").parse().ok());
    let ports: BTreeSet<u16> = exposed.chain(service.ports.iter().map(|port| port.target)).collect();
    for route in &mut routes {
        // The planner knows files by these references until they have ids.
        route.secrets_mut().for_each(|secret| secret.insert_str(0, "secret:"));
        route.error_pages.values_mut().for_each(|config| config.insert_str(0, "config:"));

        if route.forward_auth.as_ref().is_some_and(|auth| auth.service == service.name && auth.path == "/") {
            problems.add(&service.name, "forward_auth would ask the service's own start page, which may admit everybody; name the login service, or set path");
        }
        if let Some(auth) = &mut route.forward_auth
            && (project.services.contains_key(&auth.service) || project.disabled_services.contains_key(&auth.service))
        {
            auth.service = service_name(&project.name, &auth.service);
        }

        if route.port == 0 && ports.len() > 1 {
            problems
                .add(&service.name, format!("it has several ports; name one in its route, as in {}:8000", route.host));
        } else if route.port == 0 {
            route.port = ports.first().copied().unwrap_or(0);
        }
    }

    check_probes(service, &routes, problems);
    routes
}

/// Refuses a probe that could never succeed.
fn check_probes(service: &Service, routes: &[Route], problems: &mut ConversionErrors) {
    let probes = service.extensions.get(hoist_keys::PROBE).and_then(|value| hoist_keys::probes(value).ok());
    let has_tls = |port| routes.iter().any(|route| route.protocol.has_tls() && route.port == port);

    for probe in probes.unwrap_or_default().iter_mut() {
        if probe.method != ProbeMethod::Tcp && has_tls(probe.port) {
            let port = probe.port;
            problems.add(
                &service.name,
                format!("port {port} speaks TLS, which probes do not support; use {{tcp: {port}}} or a healthcheck"),
            );
        }
    }
}
