//! The table for nodes from before [`Protocol::ROUTE_RULES`].
//!
//! Their proxies ignore the fields that they do not know, and cannot read a table with a new protocol. A route that they
//! would serve without its protection keeps its address there, but has no tasks, so it answers 503.

use std::{borrow::Cow, time::Duration};

use hoist_proto::{
    protocol::Protocol,
    spec::{Route, RouteProtocol, RouteTable, RoutedService},
};

const CLOSED_ROUTE_WAIT: Duration = Duration::from_secs(1);

/// Returns the table for a node that supports versions up to `protocol`.
pub(crate) fn table_for(table: &RouteTable, protocol: Protocol) -> Cow<'_, RouteTable> {
    if protocol >= Protocol::ROUTE_RULES {
        return Cow::Borrowed(table);
    }

    let mut services = Vec::new();
    for service in &table.services {
        let is_closed = |route: &Route| {
            needs_newer_proxy(route)
                || table.stopped.contains(&service.name)
                || table.maintenance.contains(&route.host)
                || route.needs_credentials() && table.awaiting_certificate.contains(&route.host)
        };

        let mut open = service.clone();
        let closed = open.routes.extract_if(.., |route| is_closed(route));
        let closed =
            closed.map(|route| Route { protocol: RouteProtocol::Http, wait: Some(CLOSED_ROUTE_WAIT), ..route });
        let closed =
            RoutedService { name: format!("closed.{}", service.name), routes: closed.collect(), backends: Vec::new() };

        // A task's own port stands for that of the first route, which must not pass to another one.
        if service.routes.first().is_some_and(is_closed) {
            open.backends.iter_mut().for_each(|backend| backend.port = None);
        }
        services.extend([open, closed].into_iter().filter(|part| !part.routes.is_empty()));
    }
    Cow::Owned(RouteTable { services, pages: Default::default(), authorities: Default::default(), ..table.clone() })
}

/// Returns whether a task relies on a rule that older proxies do not know.
pub(super) fn needs_newer_proxy(route: &Route) -> bool {
    route.forward_auth.is_some()
        || route.protocol.has_tls()
        || !route.headers.request.is_empty()
        || route.max_body.is_some()
}
