//! Sends an admitted request to a task, and prepares its response for the client.

use hoist_proto::spec::Route;
use hoist_toolbox::chain;
use http::{HeaderValue, Method, Response, StatusCode, header, request::Parts};
use hyper::{
    body::{Body, Incoming},
    upgrade::OnUpgrade,
};
use hyper_util::rt::TokioIo;

use crate::{
    access::AdmittedRequest,
    answer::OwnAnswer,
    body::ResponseBody,
    cutoff::{self, StreamCutoff},
    headers,
    origin::Origin,
    path,
    pool::SendError,
    routing::Target,
    served_route::ServedRoute,
    traffic::CountedRequest,
    upstream::Lease,
};

/// Counts a request as open at its service and at its task.
pub(crate) struct TaskVisit {
    pub lease: Lease,
    /// Set if the task has switched protocols.
    pub tunnel: Option<Tunnel>,
    _counted: CountedRequest,
}

pub(crate) struct Tunnel {
    client: OnUpgrade,
    task: OnUpgrade,
    cutoff: StreamCutoff,
}

pub(crate) async fn forward(
    target: &Target,
    origin: &Origin<'_>,
    mut request: AdmittedRequest,
) -> Result<(Response<ResponseBody>, TaskVisit), OwnAnswer> {
    let served = &*target.served;
    let pool = &served.destination.pool;
    let cookie = served.route.sticky.then(|| format!("hoist-{}", served.service));
    let preferred = cookie.as_ref().and_then(|name| headers::cookie(&request.head.headers, name)).map(str::to_owned);

    let client_upgrade = rewrite_request(target, &mut request)?;
    let upload_error = request.body.error_slot();
    let framed = pool.transport.frame(request.head, request.body);
    let framed = framed.map_err(|_| OwnAnswer::bad_request("The request needs one host"))?;

    // Only requests that are admitted keep a service awake.
    let counted = served.destination.traffic.begin();
    let sent = pool.send(framed, preferred.as_deref(), served.wait()).await;
    let (mut response, lease) = sent.map_err(|error| match upload_error.as_ref().and_then(|slot| slot.get()) {
        Some(clients_fault) => OwnAnswer::from(*clients_fault),
        None => failure(served, &error),
    })?;

    let tunnel = if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        let client = client_upgrade.ok_or_else(|| bad_gateway(served, "a task has switched protocols unasked"))?;
        let cutoff = cutoff::of_response(&response, &lease.upstream.in_the_way);
        Some(Tunnel { client, task: hyper::upgrade::on(&mut response), cutoff })
    } else {
        remove_framing(served, &mut response)?;
        None
    };

    let task = &lease.upstream.task.id;
    let sticky =
        cookie.filter(|_| preferred.as_ref() != Some(task)).and_then(|name| sticky_cookie(&name, task, origin));
    for cookie in request.new_cookies.into_iter().chain(sticky) {
        response.headers_mut().append(header::SET_COOKIE, cookie);
    }

    let is_stream = response.body().size_hint().exact().is_none();
    let cutoff = is_stream.then(|| cutoff::of_response(&response, &lease.upstream.in_the_way));
    Ok((response.map(|body| ResponseBody::OfTask { body, cutoff }), TaskVisit { lease, tunnel, _counted: counted }))
}

/// Returns the client's side of a tunnel, if the task is offered one.
fn rewrite_request(target: &Target, request: &mut AdmittedRequest) -> Result<Option<OnUpgrade>, OwnAnswer> {
    let route = &target.served.route;
    let head = &mut request.head;
    if route.strip {
        strip_prefix(route, head, request.upgrade.is_some())?;
    }

    for served in target.routes_of_service() {
        served.request_headers.apply(&mut head.headers);
    }

    let Some(protocol) = request.upgrade.take().filter(|_| !route.protocol.is_http2()) else { return Ok(None) };
    head.headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    head.headers.insert(header::UPGRADE, protocol);
    Ok(head.extensions.remove())
}

fn strip_prefix(route: &Route, head: &mut Parts, is_upgrade: bool) -> Result<(), OwnAnswer> {
    let query = head.uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    // Relative links would lead out of the route. Other requests have none, and their clients may not follow.
    let is_page = matches!(head.method, Method::GET | Method::HEAD) && !is_upgrade;
    if is_page && head.uri.path() == route.path {
        return Err(OwnAnswer::redirect(&format!("{}/{query}", route.path)));
    }

    let stripped = path::strip(head.uri.path(), &route.path).and_then(|rest| format!("{rest}{query}").parse().ok());
    head.uri = stripped.ok_or_else(|| OwnAnswer::bad_request("The path is not normalized"))?;
    if let Ok(prefix) = route.path.parse() {
        head.headers.insert("x-forwarded-prefix", prefix);
    }
    Ok(())
}

/// Removes what has framed a response between the task and the proxy.
fn remove_framing(served: &ServedRoute, response: &mut Response<Incoming>) -> Result<(), OwnAnswer> {
    let is_stream = response.body().size_hint().exact().is_none();
    let fields = response.headers_mut();
    if headers::has_unknown_coding(fields) && !headers::tokens(fields, header::TRANSFER_ENCODING).eq(["identity"]) {
        return Err(bad_gateway(served, "a task has used another Transfer-Encoding than chunked"));
    }

    // hyper would cut a chunked body to that length, and refuses to send one twice.
    if is_stream {
        fields.remove(header::CONTENT_LENGTH);
    }
    let repeated = headers::tokens(fields, header::CONTENT_LENGTH).nth(1).and_then(|length| length.parse().ok());
    if let Some(length) = repeated {
        fields.insert(header::CONTENT_LENGTH, length);
    }

    headers::remove_hop_by_hop(fields);
    Ok(())
}

fn sticky_cookie(name: &str, task: &str, origin: &Origin<'_>) -> Option<HeaderValue> {
    let secure = if origin.peer.is_tls { "; Secure" } else { "" };
    format!("{name}={task}; Path=/; HttpOnly; SameSite=Lax{secure}").try_into().ok()
}

fn failure(served: &ServedRoute, error: &SendError) -> OwnAnswer {
    match error {
        SendError::NoTask(_) | SendError::Unreachable { .. } => {
            served.destination.traffic.record_error(chain(error));
            OwnAnswer::unavailable("The service is not available")
        }
        // The client's body was shorter than it had said.
        SendError::Failed(error) if error.is_user() => OwnAnswer::bad_request("The request is incomplete"),
        SendError::Tls { .. } | SendError::Failed(_) => bad_gateway(served, &chain(error)),
    }
}

/// The details are for `hoist route ls`, not for the internet.
fn bad_gateway(served: &ServedRoute, why: &str) -> OwnAnswer {
    served.destination.traffic.record_error(why.to_owned());
    OwnAnswer::new(StatusCode::BAD_GATEWAY, "The service has not answered")
}

impl Tunnel {
    pub async fn run(self) {
        let Ok((client, task)) = tokio::try_join!(self.client, self.task) else { return };
        let mut client = TokioIo::new(client);
        let mut task = TokioIo::new(task);

        tokio::select! {
            _ = tokio::io::copy_bidirectional(&mut client, &mut task) => {}
            () = self.cutoff => {}
        }
    }
}
