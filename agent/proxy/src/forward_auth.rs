//! Asks another service whether a request is admitted. Only a status of 2xx admits it.

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;
use hoist_proto::spec::{ForwardAuth, Route, RouteHeaders};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode, header, request::Parts};
use http_body_util::{BodyExt, Limited};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use tower::BoxError;

use crate::{
    answer::OwnAnswer,
    headers::{self, tokens},
    origin::{Origin, X_FORWARDED_HOST, X_FORWARDED_PROTO},
    pool::SendError,
    routing::path_and_query,
    served_route::Destination,
    upload::RequestBody,
};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_ANSWER_BYTES: usize = 1 << 20;

#[derive(Debug, thiserror::Error)]
pub(crate) enum AuthError {
    #[error("it does not exist, or has no route")]
    Missing,
    #[error("it is stopped")]
    Stopped,
    #[error("the question is not a valid request")]
    Question(#[from] http::Error),
    #[error(transparent)]
    Send(#[from] SendError),
    #[error("it has not answered within {} seconds", .0.as_secs())]
    Silent(Duration),
    #[error("its answer cannot be read")]
    Answer(#[source] BoxError),
    #[error("it has answered with {0}")]
    Status(StatusCode),
}

pub(crate) enum Verdict {
    Admitted { new_cookies: Vec<HeaderValue> },
    Refused(OwnAnswer),
}

/// The `forward_auth` of one route.
#[derive(Debug)]
pub(crate) struct AuthGate {
    settings: ForwardAuth,
    service: Option<Destination>,
    copied: Vec<HeaderName>,
}

fn header_names<'a>(names: impl IntoIterator<Item = &'a str>) -> Vec<HeaderName> {
    let names: BTreeSet<_> = names.into_iter().filter(|name| !RouteHeaders::is_reserved(name)).collect();
    names.into_iter().filter_map(|name| name.parse().ok()).collect()
}

/// Returns the fields that no client may send to a service with these routes, not even through a public one.
pub(crate) fn identity_headers(routes: &[Route]) -> Vec<HeaderName> {
    let gates = routes.iter().filter_map(|route| route.forward_auth.as_ref());
    let names = gates.flat_map(|auth| auth.headers.iter().map(String::as_str).chain(ForwardAuth::USUAL_HEADERS));
    // With these two, a client proves who it is.
    header_names(names.filter(|name| !matches!(*name, "authorization" | "cookie")))
}

impl AuthGate {
    pub fn new(settings: &ForwardAuth, service: Option<Destination>) -> Self {
        let copied = match settings.headers.as_slice() {
            [] => header_names(ForwardAuth::USUAL_HEADERS),
            listed => header_names(listed.iter().map(String::as_str)),
        };
        Self { settings: settings.clone(), service, copied }
    }

    pub fn service_name(&self) -> &str {
        &self.settings.service
    }

    /// If the request is admitted, it gets the fields that say who its user is.
    pub async fn ask(&self, request: &mut Parts, origin: &Origin<'_>, wait: Duration) -> Result<Verdict, AuthError> {
        let service = self.service.as_ref().ok_or(AuthError::Missing)?;
        if service.is_stopped {
            return Err(AuthError::Stopped);
        }

        let question = service.pool.transport.frame(self.question(request, origin)?, RequestBody::default())?;
        let timeout = if service.pool.has_tasks() { ANSWER_TIMEOUT } else { wait + ANSWER_TIMEOUT };
        let answer = tokio::time::timeout(timeout, exchange(service, question, wait)).await;
        let answer = answer.map_err(|_| AuthError::Silent(timeout))??;

        match answer.status().as_u16() {
            200..300 => {
                self.copy_identity(answer.headers(), &mut request.headers);
                let new_cookies = answer.headers().get_all(header::SET_COOKIE).iter().cloned().collect();
                Ok(Verdict::Admitted { new_cookies })
            }
            300..500 => Ok(Verdict::Refused(self.refusal(answer, request, origin))),
            _ => Err(AuthError::Status(answer.status())),
        }
    }

    fn question(&self, request: &Parts, origin: &Origin<'_>) -> http::Result<Parts> {
        let (mut question, ()) = Request::get(&self.settings.path).body(())?.into_parts();
        question.headers = request.headers.clone();
        // These are about the body or the resource of the original request.
        question.headers.retain(|name, _| {
            !matches!(name.as_str(), "content-length" | "trailer" | "range") && !name.as_str().starts_with("if-")
        });

        // Even a trusted proxy may have passed on what its client has put into these.
        for (name, value) in [
            (X_FORWARDED_PROTO, origin.scheme()),
            (X_FORWARDED_HOST, host(request)),
            (HeaderName::from_static("x-forwarded-method"), request.method.as_str()),
            (HeaderName::from_static("x-forwarded-uri"), path_and_query(&request.uri)),
            (HeaderName::from_static("x-original-method"), request.method.as_str()),
            (HeaderName::from_static("x-original-uri"), path_and_query(&request.uri)),
            (HeaderName::from_static("x-original-url"), &url(request, origin)),
        ] {
            headers::remove_alike(&mut question.headers, std::slice::from_ref(&name));
            question.headers.insert(name, HeaderValue::from_bytes(value.as_bytes())?);
        }
        // Authelia takes the first address of the list for the client's.
        question.headers.insert("x-forwarded-for", origin.client_text());
        Ok(question)
    }

    fn copy_identity(&self, answer: &HeaderMap, request: &mut HeaderMap) {
        headers::remove_alike(request, &self.copied);
        for name in &self.copied {
            for value in answer.get_all(name) {
                request.append(name, value.clone());
            }
        }
    }

    fn refusal(&self, answer: Response<Bytes>, request: &Parts, origin: &Origin<'_>) -> OwnAnswer {
        let is_browser = tokens(&request.headers, header::ACCEPT).any(|kind| kind.starts_with("text/html"));
        let needs_login = is_browser && answer.status() == StatusCode::UNAUTHORIZED;
        // If the page is behind this gate itself, the browser would go in circles.
        let is_elsewhere = |page: &str| page.split('?').next() != Some(request.uri.path());
        let Some(page) = self.settings.sign_in.as_ref().filter(|page| needs_login && is_elsewhere(page)) else {
            return OwnAnswer::relayed(answer);
        };

        // oauth2-proxy only returns to a whole URL if its host is on a list.
        let back = if page.starts_with('/') { path_and_query(&request.uri).to_owned() } else { url(request, origin) };
        let separator = if page.contains('?') { '&' } else { '?' };
        let location = format!("{page}{separator}rd={}", utf8_percent_encode(&back, NON_ALPHANUMERIC));
        OwnAnswer::new(StatusCode::FOUND, "Please sign in").with_header(header::LOCATION, &location)
    }
}

async fn exchange(
    service: &Destination,
    question: Box<Request<RequestBody>>,
    wait: Duration,
) -> Result<Response<Bytes>, AuthError> {
    let _keeps_it_awake = service.traffic.begin();
    let (response, _lease) = service.pool.send(question, None, wait).await?;

    let (mut head, body) = response.into_parts();
    let body = Limited::new(body, MAX_ANSWER_BYTES).collect().await.map_err(AuthError::Answer)?;
    headers::remove_hop_by_hop(&mut head.headers);
    Ok(Response::from_parts(head, body.to_bytes()))
}

fn host(request: &Parts) -> &str {
    request.headers.get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default()
}

fn url(request: &Parts, origin: &Origin<'_>) -> String {
    format!("{}://{}{}", origin.scheme(), host(request), path_and_query(&request.uri))
}
