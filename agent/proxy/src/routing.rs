//! Finds the route of a request, or the answer that it gets instead.

use std::sync::Arc;

use http::{HeaderValue, Method, Request, StatusCode, Uri, header, uri::Authority};

use crate::{
    answer::OwnAnswer,
    headers,
    origin::Origin,
    path::{PathMatch, RequestPath},
    served_route::ServedRoute,
    table::ProxyTable,
};

const CHALLENGE_PATH: &str = "/.well-known/acme-challenge/";
const HTTPS_PORT: u16 = 443;

/// The host that a request names.
pub(crate) struct RequestHost {
    /// In lower case, and without a port or a final dot.
    pub name: String,
    port: Option<u16>,
    pub as_sent: HeaderValue,
}

impl RequestHost {
    /// Returns `None` unless the request has exactly one, and that is valid.
    pub fn of<B>(request: &Request<B>) -> Option<Self> {
        let mut fields = request.headers().get_all(header::HOST).iter();
        let first = fields.next();
        let authority = request.uri().authority().cloned().or_else(|| Authority::try_from(first?.as_bytes()).ok())?;

        let host = authority.host();
        let port = authority.port_u16();
        let has_junk = port.is_none() && authority.as_str().trim_end_matches(':') != host;
        if fields.next().is_some() || has_junk || authority.as_str().contains('@') {
            return None;
        }

        let name = host.trim_end_matches('.').to_ascii_lowercase();
        let as_sent = match first {
            Some(field) if field == authority.as_str() => field.clone(),
            _ => HeaderValue::from_str(authority.as_str()).ok()?,
        };
        Some(Self { name, port, as_sent })
    }
}

/// Where a request goes.
pub(crate) struct Target {
    pub served: Arc<ServedRoute>,
    /// The other routes that a server may take its path for.
    lookalikes: Vec<Arc<ServedRoute>>,
    pub host: HeaderValue,
    pub is_in_maintenance: bool,
}

impl Target {
    /// Returns the routes whose rules the request must meet, its own last.
    pub fn ruling_routes(&self) -> impl Iterator<Item = &Arc<ServedRoute>> {
        self.lookalikes.iter().chain([&self.served])
    }

    /// Returns those whose `headers` apply. What another service's route adds may be its secret.
    pub fn routes_of_service(&self) -> impl Iterator<Item = &Arc<ServedRoute>> {
        self.ruling_routes().filter(|served| served.service == self.served.service)
    }
}

pub(crate) fn path_and_query(uri: &Uri) -> &str {
    uri.path_and_query().map_or("/", |both| both.as_str())
}

pub(crate) fn find_target<B>(
    table: &ProxyTable,
    origin: &Origin<'_>,
    host: Option<&RequestHost>,
    request: &Request<B>,
) -> Result<Target, OwnAnswer> {
    check_form(request)?;
    let uri = request.uri();
    let host = host.ok_or_else(|| OwnAnswer::bad_request("The request needs one host"))?;
    let path = RequestPath::parse(uri.path()).ok_or_else(|| OwnAnswer::bad_request("The path is not normalized"))?;
    if let Some(answer) = uri.path().strip_prefix(CHALLENGE_PATH).and_then(|token| table.challenges.get(token)) {
        return Err(OwnAnswer::exactly(StatusCode::OK, answer.clone()));
    }

    let name = table.redirect(&host.name).unwrap_or(&host.name);
    let target = choose_route(table, name, &path, &host.as_sent);
    let redirect = |scheme: &str, port: Option<u16>| {
        let port = port.map(|port| format!(":{port}")).unwrap_or_default();
        OwnAnswer::redirect(&format!("{scheme}://{name}{port}{}", path_and_query(uri)))
    };
    if !origin.is_secure && wants_https(table, name, target.as_ref()) {
        let has_usual_ports = origin.peer.is_balanced && host.port.is_none();
        let port = Some(table.settings.https_port).filter(|port| *port != HTTPS_PORT && !has_usual_ports);
        return Err(redirect("https", port));
    }
    if *name != host.name {
        return Err(redirect(origin.scheme(), host.port));
    }

    let target = target.ok_or_else(|| not_found(table, name))?;
    if !origin.is_secure && target.ruling_routes().any(|served| waits_for_certificate(table, served)) {
        let answer = OwnAnswer::unavailable("This site needs HTTPS, and has no certificate yet");
        return Err(answer.with_page_from(&target.served.pages));
    }
    Ok(target)
}

/// Returns whether a request is a balancer's check of the proxy itself.
pub(crate) fn is_health_check(table: &ProxyTable, host: Option<&RequestHost>, uri: &Uri) -> bool {
    let is_routed = |name: &str| table.routes(name).next().is_some() || table.redirect(name).is_some();
    uri.path() == table.settings.health_path && !host.is_some_and(|host| is_routed(&host.name))
}

fn check_form<B>(request: &Request<B>) -> Result<(), OwnAnswer> {
    let fields = request.headers();
    if fields.contains_key(header::TRANSFER_ENCODING)
        && (headers::has_unknown_coding(fields) || fields.contains_key(header::CONTENT_LENGTH))
    {
        return Err(OwnAnswer::bad_request("The length of the request is ambiguous"));
    }
    if request.method() == Method::CONNECT {
        return Err(OwnAnswer::new(StatusCode::METHOD_NOT_ALLOWED, "CONNECT is not supported"));
    }
    Ok(())
}

/// A route only lifts the rules of shorter ones if every server agrees that the path is below it.
fn choose_route(table: &ProxyTable, name: &str, path: &RequestPath<'_>, as_sent: &HeaderValue) -> Option<Target> {
    let mut chosen = None;
    let mut lookalikes = Vec::new();
    for served in table.routes(name) {
        let found = path.compare(&served.route.path);
        if found >= PathMatch::Decoded && chosen.is_none() {
            chosen = Some(served.clone());
        } else if found != PathMatch::No {
            lookalikes.push(served.clone());
        }
        if found == PathMatch::Certain {
            break;
        }
    }

    let served = chosen?;
    let is_in_maintenance = table.maintenance.contains(name) || table.maintenance.contains(&served.route.host);
    Some(Target { served, lookalikes, host: as_sent.clone(), is_in_maintenance })
}

fn wants_https(table: &ProxyTable, host: &str, target: Option<&Target>) -> bool {
    match target {
        Some(target) => target.ruling_routes().any(|served| table.wants_https(host, Some(&served.route))),
        None => table.wants_https(host, None),
    }
}

fn waits_for_certificate(table: &ProxyTable, ServedRoute { route, .. }: &ServedRoute) -> bool {
    route.needs_credentials() && route.https_redirect.is_none() && table.awaiting_certificate.contains(&route.host)
}

fn not_found(table: &ProxyTable, host: &str) -> OwnAnswer {
    let answer = OwnAnswer::new(StatusCode::NOT_FOUND, "No route has this host and path");
    table.routes(host).fold(answer, |answer, served| answer.with_page_from(&served.pages))
}

#[cfg(test)]
mod tests {
    use hoist_proto::spec::{Route, RouteTable, RoutedService};

    use super::*;
    use crate::{limits::Peer, settings::ProxySettings};

    /// Returns the routes whose rules a request must meet, or its status. Paths with `admin` have a password.
    fn rules(url: &str) -> String {
        let routes = ["a.test", "a.test/admin", "a.test/admin/open", "*.test", "b.test/blog", "new.test/admin"];
        let routes = routes
            .map(|text| Route { basic_auth: text.ends_with("admin").then(String::new), ..Route::parse(text).unwrap() });
        let routes = RouteTable {
            services: vec![RoutedService { routes: routes.into(), ..RoutedService::default() }],
            awaiting_certificate: ["new.test".to_owned()].into(),
            ..RouteTable::default()
        };
        let table = ProxyTable::default().successor(ProxySettings::default(), &routes, &Arc::default());

        let request = Request::get(format!("http://{url}")).body(()).unwrap();
        let peer = Peer::new([192, 0, 2, 1].into(), false, &table.settings);
        let origin = Origin::of(&peer, request.headers(), &table.settings);
        let name = |served: &Arc<ServedRoute>| format!("{}{}", served.route.host, served.route.path);
        match find_target(&table, &origin, RequestHost::of(&request).as_ref(), &request) {
            Ok(target) => target.ruling_routes().map(name).collect::<Vec<_>>().join(" "),
            Err(answer) => answer.into_response(false).status().as_str().to_owned(),
        }
    }

    #[test]
    fn a_request_must_meet_the_rules_of_every_route_that_it_may_be_taken_for() {
        assert_eq!(rules("A.test.:80/admin/x"), "a.test/admin");
        assert_eq!(rules("a.test/Admin"), "a.test/admin a.test");
        assert_eq!(rules("a.test/admin/open/x"), "a.test/admin/open");
        assert_eq!(rules("a.test/admin/OPEN"), "a.test/admin/open a.test/admin");
        assert_eq!(rules("a.test/admin/open%2Fx"), "a.test/admin a.test/admin/open");
    }

    #[test]
    fn a_wildcard_keeps_the_paths_that_a_host_does_not_have() {
        assert_eq!(["b.test/blog", "b.test/x", "c.b.test/"].map(rules), ["b.test/blog", "*.test", "404"]);
    }

    #[test]
    fn no_password_is_asked_for_while_the_certificate_is_missing() {
        assert_eq!(["new.test/admin", "new.test/ADMIN", "new.test/x"].map(rules), ["503", "503", "*.test"]);
    }
}
