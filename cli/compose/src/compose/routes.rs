//! Tells at which addresses a project's routes are served.

use hoist_cli_base::{Context, failure::Failure};
use hoist_compose::model::{Project, Service, hoist_keys};
use hoist_convert::service_name;
use hoist_proto::spec::{Route, RouteSummary};

fn is_routed(service: &Service) -> bool {
    service.extensions.get(hoist_keys::ROUTE).is_some()
        || service.labels.contains_key(Route::LABEL)
        || service.deploy.as_ref().is_some_and(|deploy| deploy.labels.contains_key(Route::LABEL))
}

/// Prints the addresses, and what is wrong with them.
///
/// # Errors
/// Fails if no node serves them.
pub(super) async fn print_addresses(context: &Context, project: &Project) -> Result<(), Failure> {
    if !project.services.values().any(is_routed) {
        return Ok(());
    }
    let routes: Vec<RouteSummary> = context.client.get("/hoist/v1/routes").query("wait", "true").read().await?;
    let key =
        |route: &RouteSummary| project.services.keys().find(|key| service_name(&project.name, key) == route.service);
    let own: Vec<_> = routes.iter().filter_map(|route| Some((key(route)?, route))).collect();

    let mut running = own.iter().filter(|(_, route)| !route.is_stopped);
    if let Some((route, error)) = running.find_map(|(_, route)| Some((route, route.proxy_error.as_ref()?))) {
        if route.serving_nodes == 0 {
            return Err(Failure::new(format!("the services run, but their routes are not served: {error}")));
        }
        context.printer.warn(format!("not every node serves the routes: {error}"));
    }
    for (key, route) in own {
        let note = match (route.certificate.as_str(), route.expires) {
            _ if route.in_maintenance => "  (in maintenance; see hoist route maintenance --help)",
            _ if route.is_stopped => "  (stopped)",
            ("local", _) => "  (hoist route ca prints the certificate to trust)",
            ("acme", None) => "  (its certificate is being ordered; see hoist route ls)",
            _ => "",
        };
        context.printer.say(format!(" {}  {}{note}", context.printer.paint(key, "1"), route.url));
        route.certificate_error.iter().filter(|_| !route.is_stopped).for_each(|error| context.printer.warn(error));
    }
    Ok(())
}
