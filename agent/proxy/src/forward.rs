//! Answers one request.

use std::{sync::Arc, time::Instant};

use hoist_proto::spec::{Route, RouteProtocol};
use hoist_toolbox::chain;
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri, Version, header, uri::Authority};
use hyper::{
    body::{Body, Incoming},
    upgrade::OnUpgrade,
};
use hyper_util::rt::TokioIo;

use crate::{
    access::client_address,
    body::{RequestBody, ResponseBody},
    cutoff::{self, StreamCutoff},
    headers::{self, Origin, X_FORWARDED_PROTO, has_token},
    limits::{ClientConnection, OpenRequest},
    pool::{Lease, SendError},
    table::{ProxyTable, RequestPath, ServedRoute},
    traffic::CountedRequest,
};

const CHALLENGE_PATH: &str = "/.well-known/acme-challenge/";
/// Short, because the next request waits for a task again.
const RETRY_AFTER_SECONDS: &str = "5";

/// What counts a request as open, for its client, its service and its task, until its response or tunnel has ended.
type RequestGuards = (OpenRequest, CountedRequest, Lease);
type ProxyResponse = Response<ResponseBody<RequestGuards>>;

/// An answer of the proxy itself.
struct OwnAnswer {
    status: StatusCode,
    text: String,
    header: Option<(header::HeaderName, String)>,
}

impl OwnAnswer {
    fn new(status: StatusCode, text: &str) -> Self {
        Self { status, text: format!("{text}\n"), header: None }
    }

    fn redirect(location: String) -> Self {
        Self { header: Some((header::LOCATION, location)), ..Self::new(StatusCode::PERMANENT_REDIRECT, "Moved") }
    }

    fn into_response(self) -> ProxyResponse {
        let mut response = Response::new(ResponseBody::Text(Some(self.text.into())));
        *response.status_mut() = self.status;
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
        response
            .headers_mut()
            .extend(self.header.and_then(|(name, value)| Some((name, HeaderValue::try_from(value).ok()?))));
        response
    }
}

fn bad_request(text: &str) -> OwnAnswer {
    OwnAnswer::new(StatusCode::BAD_REQUEST, text)
}

pub(crate) async fn respond(
    table: Arc<ProxyTable>,
    client: Arc<ClientConnection>,
    request: Request<Incoming>,
) -> ProxyResponse {
    // A server in front of this one may have found the end of a chunked body elsewhere, so nothing may follow it.
    let is_last = request.headers().contains_key(header::TRANSFER_ENCODING);
    let mut response = match (find_route(&table, &client, &request), client.begin_request()) {
        (_, None) => OwnAnswer::new(StatusCode::TOO_MANY_REQUESTS, "Too many requests").into_response(),
        (Err(answer), _) => answer.into_response(),
        (Ok(target), Some(open)) => {
            drop(table);
            let (began, traffic) = (Instant::now(), target.served.traffic.clone());
            let response = target.serve(request, open).await.unwrap_or_else(OwnAnswer::into_response);
            traffic.record_response(response.status(), began.elapsed());
            response
        }
    };
    if is_last {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

/// Where a request goes, and where it comes from.
struct Target {
    served: Arc<ServedRoute>,
    authority: Authority,
    origin: Origin,
}

fn find_route(table: &ProxyTable, client: &ClientConnection, request: &Request<Incoming>) -> Result<Target, OwnAnswer> {
    let (headers, uri) = (request.headers(), request.uri());
    let codings: Vec<_> = headers.get_all(header::TRANSFER_ENCODING).iter().collect();
    match codings.as_slice() {
        [] => {}
        [only] if only.as_bytes().eq_ignore_ascii_case(b"chunked") && !headers.contains_key(header::CONTENT_LENGTH) => {
        }
        _ => return Err(bad_request("The length of the request is ambiguous")),
    }
    if request.method() == Method::CONNECT {
        return Err(OwnAnswer::new(StatusCode::METHOD_NOT_ALLOWED, "CONNECT is not supported"));
    }
    let authority = authority(request).ok_or_else(|| bad_request("The request needs one host"))?;
    let host = authority.host().trim_end_matches('.').to_ascii_lowercase();
    let path = RequestPath::parse(uri.path()).ok_or_else(|| bad_request("The path is not normalized"))?;
    if let Some(answer) = uri.path().strip_prefix(CHALLENGE_PATH).and_then(|token| table.challenges.get(token)) {
        return Err(OwnAnswer { status: StatusCode::OK, text: answer.clone(), header: None });
    }
    let is_secure = client.is_tls || client.is_trusted && has_token(headers, X_FORWARDED_PROTO, "https");
    let other_host = table.redirect(&host);
    let final_host = other_host.unwrap_or(&host);
    let needs_tls = !is_secure && table.certificate(final_host).is_some_and(|certificate| certificate.source.redirects);
    if needs_tls || other_host.is_some() {
        let port =
            if needs_tls { Some(table.settings.https_port).filter(|port| *port != 443) } else { authority.port_u16() };
        let (scheme, port) =
            (if needs_tls || is_secure { "https" } else { "http" }, port.map(|port| format!(":{port}")));
        let rest = uri.path_and_query().map_or("/", |rest| rest.as_str());
        return Err(OwnAnswer::redirect(format!("{scheme}://{final_host}{}{rest}", port.unwrap_or_default())));
    }
    let served = table
        .route(&host, &path)
        .ok_or_else(|| OwnAnswer::new(StatusCode::NOT_FOUND, "No route has this host and path"))?;
    let origin = Origin {
        peer: client.peer,
        client: client_address(client.peer, headers, |hop| table.trusts(hop)),
        is_tls: client.is_tls,
        is_trusted: client.is_trusted,
    };
    Ok(Target { served: served.clone(), authority, origin })
}

fn authority(request: &Request<Incoming>) -> Option<Authority> {
    let mut hosts = request.headers().get_all(header::HOST).iter();
    let (first, None) = (hosts.next(), hosts.next()) else { return None };
    let authority = request.uri().authority().cloned().or_else(|| Authority::try_from(first?.as_bytes()).ok())?;
    (!authority.as_str().contains('@')).then_some(authority)
}

impl Target {
    async fn serve(self, mut request: Request<Incoming>, open: OpenRequest) -> Result<ProxyResponse, OwnAnswer> {
        let ServedRoute { route, service, pool, traffic, .. } = &*self.served;
        self.check_access(request.headers()).await?;
        // Only requests that are admitted keep a service awake.
        let counted = traffic.begin();
        let headers = request.headers();
        let is_websocket = route.protocol == RouteProtocol::Http
            && has_token(headers, header::CONNECTION, "upgrade")
            && has_token(headers, header::UPGRADE, "websocket");
        let cookie = route.sticky.then(|| format!("hoist-{service}"));
        let preferred = cookie.as_ref().and_then(|name| headers::cookie(headers, name)).map(str::to_owned);
        let upgrade = is_websocket.then(|| hyper::upgrade::on(&mut request));
        let request = self.for_task(request, is_websocket).ok_or_else(|| bad_request("The path is not normalized"))?;
        let wait = route.wait.unwrap_or(Route::DEFAULT_WAIT);
        let (mut response, lease) =
            pool.send(request, preferred.as_deref(), wait).await.map_err(|error| self.failure(error))?;

        let is_switching = response.status() == StatusCode::SWITCHING_PROTOCOLS;
        if !is_switching {
            headers::remove_hop_by_hop(response.headers_mut());
        }
        *response.version_mut() = Version::HTTP_11;
        if let Some(name) = cookie.filter(|_| preferred.as_ref() != Some(&lease.upstream.task)) {
            let secure = if self.origin.is_tls { "; Secure" } else { "" };
            let cookie = format!("{name}={}; Path=/; HttpOnly; SameSite=Lax{secure}", lease.upstream.task);
            HeaderValue::try_from(cookie)
                .into_iter()
                .for_each(|value| _ = response.headers_mut().append(header::SET_COOKIE, value));
        }

        let cutoff = || cutoff::of_response(&response, &lease.upstream.in_the_way);
        match (is_switching, upgrade) {
            (false, _) => {
                let cutoff = response.body().size_hint().exact().is_none().then(cutoff);
                Ok(response.map(|body| ResponseBody::OfTask { body, cutoff, _guards: (open, counted, lease) }))
            }
            (true, Some(upgrade)) => {
                let cutoff = cutoff();
                tokio::spawn(tunnel(upgrade, hyper::upgrade::on(&mut response), cutoff, (open, counted, lease)));
                Ok(response.map(|_| ResponseBody::Text(None)))
            }
            (true, None) => Err(OwnAnswer::new(StatusCode::BAD_GATEWAY, "The service has switched protocols unasked")),
        }
    }

    async fn check_access(&self, headers: &http::HeaderMap) -> Result<(), OwnAnswer> {
        let allowed = &self.served.route.allow;
        if !allowed.is_empty()
            && !self.origin.client.is_some_and(|client| allowed.iter().any(|network| network.contains(&client)))
        {
            return Err(OwnAnswer::new(StatusCode::FORBIDDEN, "This address is not admitted"));
        }
        match &self.served.passwords {
            Some(passwords) if !passwords.admit(headers).await => Err(OwnAnswer {
                header: Some((
                    header::WWW_AUTHENTICATE,
                    format!("Basic realm=\"{}\", charset=\"UTF-8\"", self.served.route.host),
                )),
                ..OwnAnswer::new(StatusCode::UNAUTHORIZED, "A password is required")
            }),
            _ => Ok(()),
        }
    }

    /// Returns the request as the task is to get it.
    fn for_task(&self, request: Request<Incoming>, is_websocket: bool) -> Option<Request<RequestBody>> {
        let (route, (mut head, body)) = (&self.served.route, request.into_parts());
        let mut uri = http::uri::Parts::default();
        uri.path_and_query = match (route.strip, head.uri.query()) {
            (false, _) => head.uri.path_and_query().cloned(),
            (true, query) => {
                let (path, query) =
                    (RequestPath::parse(head.uri.path())?.strip(&route.path)?, query.map(|query| format!("?{query}")));
                Some(format!("{path}{}", query.unwrap_or_default()).parse().ok()?)
            }
        };
        let (headers, host) = (&mut head.headers, HeaderValue::from_str(self.authority.as_str()).ok()?);
        let takes_trailers = has_token(headers, header::TE, "trailers");
        headers::remove_hop_by_hop(headers);
        headers::set_forwarded(headers, &self.origin, &host);
        if route.strip {
            headers.insert("x-forwarded-prefix", route.path.parse().ok()?);
        }
        if takes_trailers {
            headers.insert(header::TE, HeaderValue::from_static("trailers"));
        }
        if is_websocket {
            headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
            headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
        }
        if route.protocol == RouteProtocol::H2c {
            headers.remove(header::HOST);
            (uri.scheme, uri.authority) = (Some(http::uri::Scheme::HTTP), Some(self.authority.clone()));
        } else {
            headers.insert(header::HOST, host);
            if head.version == Version::HTTP_2 {
                headers::join_cookies(headers);
            }
        }
        head.version = if route.protocol == RouteProtocol::H2c { Version::HTTP_2 } else { Version::HTTP_11 };
        head.uri = Uri::from_parts(uri).ok()?;
        Some(Request::from_parts(head, body.into()))
    }

    /// The details are for `hoist route ls`, not for the internet.
    fn failure(&self, error: SendError) -> OwnAnswer {
        let (why, answer) = match error {
            SendError::Unavailable(why) => {
                let answer = OwnAnswer::new(StatusCode::SERVICE_UNAVAILABLE, "The service is not available");
                (why, OwnAnswer { header: Some((header::RETRY_AFTER, RETRY_AFTER_SECONDS.to_owned())), ..answer })
            }
            // The client's body has failed.
            SendError::Failed(error) if error.is_user() => return bad_request("The request is incomplete"),
            SendError::Failed(error) => {
                (chain(&error), OwnAnswer::new(StatusCode::BAD_GATEWAY, "The service has not answered"))
            }
        };
        self.served.traffic.record_error(why);
        answer
    }
}

async fn tunnel(client: OnUpgrade, task: OnUpgrade, cutoff: StreamCutoff, _guards: RequestGuards) {
    let Ok((client, task)) = tokio::try_join!(client, task) else { return };
    let mut client = TokioIo::new(client);
    let mut task = TokioIo::new(task);

    tokio::select! {
        _ = tokio::io::copy_bidirectional(&mut client, &mut task) => {}
        () = cutoff => {}
    }
}
