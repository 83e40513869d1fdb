//! Sends requests to one registry or mirror, and interprets its refusals.

use std::collections::HashSet;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use http::{Method, StatusCode, header};
use reqwest::{RequestBuilder, Response, Url};

use crate::answer::{self, server_error};
use crate::auth::Authenticator;
use crate::challenge::{self, AuthChallenge};
use crate::endpoint::{RegistryEndpoint, same_origin, with_timeout};
use crate::error::Error;
use crate::mirrors;
use crate::progress::{PullEvent, TransferProgress};

/// Maximum number of warnings from one registry that are shown during one operation.
const MAX_WARNINGS: usize = 10;

/// A registry or mirror, for one operation.
pub(crate) struct RegistrySession {
    pub(crate) endpoint: Arc<RegistryEndpoint>,
    pub(crate) authenticator: Authenticator,
    pub(crate) mirror: bool,
    /// The largest body that is sent in one request, in bytes; smaller once a larger one was refused.
    pub(crate) largest_body: AtomicU64,
    warnings: Mutex<HashSet<String>>,
}

/// The purpose of a request, on which the meaning of a refusal depends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestPurpose {
    Manifest,
    Tags,
    Blob,
    Push,
    Login,
    Search,
}

/// A request, which may have to be sent more than once.
pub(crate) struct RegistryRequest<'a> {
    pub method: Method,
    /// A path at the registry, or a complete address.
    pub to: &'a str,
    /// How long to wait for the response.
    pub limit: Duration,
    /// Adds headers and the body.
    pub with: &'a (dyn Fn(RequestBuilder) -> RequestBuilder + Sync),
}

impl RequestPurpose {
    fn name(self) -> &'static str {
        match self {
            RequestPurpose::Manifest => "the request for the manifest",
            RequestPurpose::Tags => "the request for the tags",
            RequestPurpose::Blob => "the request for a blob",
            RequestPurpose::Push => "the upload",
            RequestPurpose::Login => "the login",
            RequestPurpose::Search => "the search",
        }
    }
}

impl RegistrySession {
    pub(crate) fn new(endpoint: Arc<RegistryEndpoint>, authenticator: Authenticator, mirror: bool) -> RegistrySession {
        RegistrySession {
            endpoint,
            authenticator,
            mirror,
            largest_body: AtomicU64::new(u64::MAX),
            warnings: Mutex::default(),
        }
    }

    /// Returns a small request without a body.
    pub(crate) fn call<'a>(&self, method: Method, to: &'a str) -> RegistryRequest<'a> {
        RegistryRequest { method, to, limit: self.endpoint.policy.answer, with: &|request| request }
    }

    /// Sends a request with the authentication that the registry requires. The response may still be a refusal.
    pub(crate) async fn send(
        &self,
        call: &RegistryRequest<'_>,
        progress: &dyn TransferProgress,
    ) -> Result<Response, Error> {
        let endpoint = &*self.endpoint;
        let (mut authenticated, mut moved) = (false, false);
        loop {
            let base = endpoint.base().await?;
            let address = if call.to.starts_with('/') { mirrors::join(&base, call.to) } else { call.to.to_owned() };
            let url = parse(&address, endpoint)?;
            // Registries may refer clients to storage on other servers, which must not receive the credentials.
            let own = same_origin(&url, &parse(&base, endpoint)?);
            let mut request = (call.with)(endpoint.client.request(call.method.clone(), url));
            let mut turn = 0;
            if own {
                (request, turn) = self.authenticator.apply(endpoint, request).await?;
            }
            let answer = match with_timeout(call.limit, request.send()).await {
                Ok(answer) => answer,
                Err(failure) => {
                    let other_protocol = own && !moved && failure.may_be_tls();
                    if other_protocol && endpoint.changed_base(&base).await.is_some() {
                        moved = true;
                        continue;
                    }
                    return Err(endpoint.transport_error(failure));
                }
            };
            if !own {
                return Ok(answer);
            }
            endpoint.health.record_response();
            self.show_warnings(&answer, progress);
            match answer.status() {
                // A server that now requires TLS responds to plain HTTP with 400.
                StatusCode::BAD_REQUEST if !moved && base.starts_with("http:") => {
                    moved = true;
                    if endpoint.changed_base(&base).await.is_none() {
                        return Ok(answer);
                    }
                }
                StatusCode::UNAUTHORIZED if !authenticated => {
                    authenticated = true;
                    let challenges = challenges(&answer);
                    if !self.authenticator.handle_challenges(endpoint, turn, &challenges).await? {
                        return Ok(answer);
                    }
                }
                _ => return Ok(answer),
            }
        }
    }

    /// Sends a request, and turns any response but a success into an error about `resource`.
    pub(crate) async fn send_checked(
        &self,
        call: &RegistryRequest<'_>,
        (purpose, resource): (RequestPurpose, &str),
        progress: &dyn TransferProgress,
    ) -> Result<Response, Error> {
        match self.send(call, progress).await {
            Ok(answer) if answer.status().is_success() => Ok(answer),
            Ok(answer) => Err(self.response_error(answer, purpose, resource).await),
            Err(error) => Err(self.map_token_error(error, purpose, resource)),
        }
    }

    /// Returns the error for an unsuccessful response.
    pub(crate) async fn response_error(&self, answer: Response, purpose: RequestPurpose, resource: &str) -> Error {
        let registry = self.endpoint.name.clone();
        let (status, headers) = (answer.status(), answer.headers().clone());
        let basic = challenges(&answer).iter().all(|challenge| *challenge == AuthChallenge::Basic);
        let body = self.endpoint.small_body(answer).await.unwrap_or_default();
        let message = answer::error_text(&body);
        let logged_in = self.authenticator.has_credentials();
        let resource = resource.to_owned();
        let reads = matches!(purpose, RequestPurpose::Manifest | RequestPurpose::Tags);
        match status.as_u16() {
            401 if purpose == RequestPurpose::Login || (basic && !self.authenticator.has_token()) => {
                let why = if logged_in { "incorrect username or password" } else { "it requires a login" };
                let message = message.map_or_else(|| why.to_owned(), |message| format!("{why} ({message})"));
                Error::Unauthorized { registry, message }
            }
            // The registry knows the user. It does not reveal whether the repository exists.
            401 | 404 if reads => Error::NotAtRegistry { reference: resource, registry, logged_in },
            401 => {
                let why = if logged_in {
                    "the repository does not exist, or your credentials do not grant access"
                } else {
                    "it requires a login"
                };
                Error::Denied { registry, resource, message: why.to_owned() }
            }
            403 => Error::Denied { registry, resource, message: message.unwrap_or_else(|| "forbidden".into()) },
            _ => server_error(&self.endpoint, status, &headers, &body, format!("{} ({resource})", purpose.name())),
        }
    }

    /// Maps a token server's refusal of a read token to the same error as a registry's refusal of a read.
    fn map_token_error(&self, error: Error, purpose: RequestPurpose, resource: &str) -> Error {
        let logged_in = self.authenticator.has_credentials();
        let reads = matches!(purpose, RequestPurpose::Manifest | RequestPurpose::Tags);
        match error {
            Error::Denied { registry, .. } if reads => {
                Error::NotAtRegistry { reference: resource.to_owned(), registry, logged_in }
            }
            Error::Unauthorized { registry, .. } if reads && !logged_in => {
                Error::NotAtRegistry { reference: resource.to_owned(), registry, logged_in }
            }
            other => other,
        }
    }

    fn show_warnings(&self, answer: &Response, progress: &dyn TransferProgress) {
        let texts = answer.headers().get_all(header::WARNING).iter().filter_map(|value| value.to_str().ok());
        for text in texts.filter_map(answer::warning) {
            let mut shown = self.warnings.lock().unwrap_or_else(PoisonError::into_inner);
            if shown.len() < MAX_WARNINGS && shown.insert(text.clone()) {
                progress.report(PullEvent::line(format!("Warning from {}: {text}", self.endpoint.name)));
            }
        }
    }
}

fn parse(address: &str, endpoint: &RegistryEndpoint) -> Result<Url, Error> {
    Url::parse(address).map_err(|e| Error::Protocol {
        registry: endpoint.name.clone(),
        message: format!("the address {address:?} is invalid: {e}"),
    })
}

fn challenges(answer: &Response) -> Vec<AuthChallenge> {
    let headers = answer.headers().get_all(header::WWW_AUTHENTICATE);
    headers.iter().filter_map(|value| value.to_str().ok()).flat_map(challenge::parse).collect()
}
