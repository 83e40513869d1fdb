//! Authentication to a registry: Basic, or Bearer with a token from the server that the registry names.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use hoist_proto::spec::RegistryCredentials;
use hoist_toolbox::json;
use reqwest::{RequestBuilder, Response, Url};
use serde::Deserialize;

use crate::answer::{error_text, server_error};
use crate::challenge::AuthChallenge;
use crate::endpoint::{RegistryEndpoint, with_timeout};
use crate::error::Error;
use crate::scope;

const OAUTH_CLIENT_ID: &str = "hoist";
/// Lifetime of tokens that do not state one, in seconds (distribution's token specification).
const DEFAULT_TOKEN_TTL_SECS: u64 = 60;

#[derive(Clone)]
enum Authorization {
    Basic,
    Bearer { token: String, until: Instant },
}

/// The token server that a registry names.
#[derive(Clone)]
struct TokenRealm {
    address: String,
    service: Option<String>,
}

/// The authentication to one endpoint with one set of credentials, for one operation: all its requests use the same
/// token.
pub(crate) struct Authenticator {
    auth: Option<RegistryCredentials>,
    state: Mutex<AuthenticatorState>,
    /// Held while a token is fetched, so that other requests wait for it instead of fetching their own.
    renewing: tokio::sync::Mutex<()>,
    /// Whether to request a refresh token, which can be stored instead of the password.
    offline: bool,
}

#[derive(Default)]
struct AuthenticatorState {
    /// The requested scopes; that of the operation itself comes first.
    scopes: Vec<String>,
    realm: Option<TokenRealm>,
    current: Option<Authorization>,
    /// Number of the current authorization; increases with each new one.
    turn: u64,
    refresh_token: Option<String>,
}

/// A token server's response.
#[derive(Debug, PartialEq, Eq)]
pub struct BearerToken {
    pub token: String,
    /// How long the token can be used.
    pub life: Duration,
    /// Allows further tokens to be fetched without the password.
    pub refresh_token: Option<String>,
}

#[derive(Deserialize)]
struct TokenResponse {
    #[serde(default)]
    token: Option<String>,
    #[serde(default)]
    access_token: Option<String>,
    #[serde(default)]
    refresh_token: Option<String>,
    #[serde(default)]
    expires_in: Option<u64>,
}

impl Authenticator {
    pub(crate) fn new(auth: Option<RegistryCredentials>, scopes: Vec<String>) -> Authenticator {
        let state = Mutex::new(AuthenticatorState { scopes, ..AuthenticatorState::default() });
        Authenticator { auth, state, renewing: tokio::sync::Mutex::default(), offline: false }
    }

    /// Returns an authenticator that also requests a refresh token.
    pub(crate) fn for_login(auth: RegistryCredentials) -> Authenticator {
        Authenticator { offline: true, ..Authenticator::new(Some(auth), Vec::new()) }
    }

    fn with<T>(&self, work: impl FnOnce(&mut AuthenticatorState) -> T) -> T {
        work(&mut self.state.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns whether there are any credentials.
    pub(crate) fn has_credentials(&self) -> bool {
        self.auth.is_some()
    }

    /// Returns whether the registry uses tokens: then it knows the user, and a refusal concerns the requested resource.
    pub(crate) fn has_token(&self) -> bool {
        self.with(|state| matches!(state.current, Some(Authorization::Bearer { .. })))
    }

    /// Returns the refresh token, if the server has issued one.
    pub(crate) fn refresh_token(&self) -> Option<String> {
        self.with(|state| state.refresh_token.clone())
    }

    /// Adds a scope that the operation also needs.
    pub(crate) fn add_scope(&self, scope: String) {
        self.with(|state| state.scopes.push(scope));
    }

    /// Adds the current authorization to a request, and returns its number as well.
    pub(crate) async fn apply(
        &self,
        endpoint: &RegistryEndpoint,
        request: RequestBuilder,
    ) -> Result<(RequestBuilder, u64), Error> {
        if let Some(token) = self.auth.as_ref().and_then(|a| a.registry_token.as_ref()) {
            return Ok((request.bearer_auth(token), 0));
        }
        let ended = |state: &mut AuthenticatorState| match &state.current {
            Some(Authorization::Bearer { until, .. }) if *until <= Instant::now() => {
                state.realm.clone().map(|realm| (realm, state.turn))
            }
            _ => None,
        };
        // Renew the token in advance, as the registry might only report an expired token after a whole layer was sent.
        if let Some((realm, turn)) = self.with(ended) {
            self.renew(endpoint, &realm, turn).await?;
        }
        let (current, turn) = self.with(|state| (state.current.clone(), state.turn));
        let request = match (current, &self.auth) {
            (Some(Authorization::Basic), Some(auth)) => request.basic_auth(&auth.username, Some(&auth.password)),
            (Some(Authorization::Bearer { token, .. }), _) => request.bearer_auth(token),
            _ => request,
        };
        Ok((request, turn))
    }

    /// Responds to the challenges for a request that was sent with the authorization `turn`. Returns `Ok(false)` if a
    /// further attempt would be pointless.
    pub(crate) async fn handle_challenges(
        &self,
        endpoint: &RegistryEndpoint,
        turn: u64,
        challenges: &[AuthChallenge],
    ) -> Result<bool, Error> {
        if self.auth.as_ref().is_some_and(|auth| auth.registry_token.is_some()) {
            return Ok(false);
        }
        for challenge in challenges {
            match challenge {
                AuthChallenge::Bearer { realm, service, scope, error } => {
                    let refused = self.with(|state| {
                        let lacks = scope::missing_scopes(&state.scopes, scope.as_deref().unwrap_or_default());
                        let same = lacks.is_empty() && state.turn == turn;
                        state.scopes.extend(lacks);
                        same && state.current.is_some() && error.as_deref() == Some("insufficient_scope")
                    });
                    // A new token would not grant more access.
                    if refused {
                        return Ok(false);
                    }
                    let realm = TokenRealm { address: realm.clone(), service: service.clone() };
                    self.renew(endpoint, &realm, turn).await?;
                    return Ok(true);
                }
                AuthChallenge::Basic if self.auth.as_ref().is_some_and(|auth| !auth.username.is_empty()) => {
                    return Ok(self.with(|state| {
                        // Credentials that were refused are not sent again.
                        let news = !matches!(state.current, Some(Authorization::Basic)) || state.turn != turn;
                        state.current = Some(Authorization::Basic);
                        state.turn += u64::from(news);
                        news
                    }));
                }
                AuthChallenge::Basic => {}
            }
        }
        Ok(false)
    }

    /// Fetches a token, unless another request has done so since `turn`.
    async fn renew(&self, endpoint: &RegistryEndpoint, realm: &TokenRealm, turn: u64) -> Result<(), Error> {
        let _one_at_a_time = self.renewing.lock().await;
        let (scopes, now) = self.with(|state| (state.scopes.clone(), state.turn));
        if now != turn {
            return Ok(());
        }
        let found = match self.token(endpoint, realm, &scopes).await {
            // Some servers refuse everything if one of several scopes is not available, such as that of a mount's
            // source.
            Err(Error::Unauthorized { .. } | Error::Denied { .. }) if scopes.len() > 1 => {
                self.token(endpoint, realm, &scopes[..1]).await?
            }
            found => found?,
        };
        self.with(|state| {
            state.current = Some(Authorization::Bearer { token: found.token, until: Instant::now() + found.life });
            state.realm = Some(realm.clone());
            state.turn += 1;
            state.refresh_token = found.refresh_token.or(state.refresh_token.take());
        });
        Ok(())
    }

    /// Requests a token from the token server (distribution's "Token Authentication Specification" and "OAuth2").
    async fn token(
        &self,
        endpoint: &RegistryEndpoint,
        realm: &TokenRealm,
        scopes: &[String],
    ) -> Result<BearerToken, Error> {
        let protocol = |message: String| Error::Protocol { registry: endpoint.name.clone(), message };
        let TokenRealm { address, service } = realm;
        let url =
            Url::parse(address).map_err(|e| protocol(format!("token server address {address:?} is invalid: {e}")))?;
        let secure = endpoint.base().await?.starts_with("https:");
        if !matches!(url.scheme(), "https" | "http") || (secure && self.auth.is_some() && url.scheme() != "https") {
            return Err(protocol(format!(
                "token server address {address:?} is not secure, so no credentials are sent to it"
            )));
        }
        let scopes: Vec<&str> = scopes.iter().map(String::as_str).filter(|scope| !scope.is_empty()).collect();
        let service = service.as_deref().map(|service| ("service", service));
        let joined = scopes.join(" ");
        let form = |grant: &[(&'static str, &str)]| {
            let mut form: Vec<(&str, &str)> = service.into_iter().collect();
            form.extend((!joined.is_empty()).then_some(("scope", joined.as_str())));
            form.push(("client_id", OAUTH_CLIENT_ID));
            form.extend(grant);
            endpoint.client.post(url.clone()).form_body(&form)
        };
        let identity = self.auth.as_ref().and_then(|a| a.identity_token.as_deref());
        let mut answer = match identity {
            Some(token) => {
                self.send(endpoint, form(&[("grant_type", "refresh_token"), ("refresh_token", token)])).await?
            }
            None => {
                let mut with_query = url.clone();
                {
                    let mut pairs = with_query.query_pairs_mut();
                    pairs.extend_pairs(scopes.iter().map(|scope| ("scope", scope)));
                    pairs.extend_pairs(service);
                    pairs.append_pair("client_id", OAUTH_CLIENT_ID);
                    if let Some(auth) = &self.auth {
                        pairs.append_pair("account", &auth.username);
                    }
                    if self.offline {
                        pairs.append_pair("offline_token", "true");
                    }
                }
                let mut request = endpoint.client.get(with_query);
                if let Some(auth) = &self.auth {
                    request = request.basic_auth(&auth.username, Some(&auth.password));
                }
                self.send(endpoint, request).await?
            }
        };
        // Some servers only support OAuth2.
        if identity.is_none()
            && matches!(answer.status().as_u16(), 404 | 405)
            && let Some(auth) = &self.auth
        {
            let kind = if self.offline { "offline" } else { "online" };
            let (username, password) = (auth.username.as_str(), auth.password.as_str());
            let grant =
                [("grant_type", "password"), ("access_type", kind), ("username", username), ("password", password)];
            answer = self.send(endpoint, form(&grant)).await?;
        }
        let (status, headers) = (answer.status(), answer.headers().clone());
        let body = endpoint.small_body(answer).await?;
        let registry = endpoint.name.clone();
        match status.as_u16() {
            200..=299 => read_token(&body).map_err(protocol),
            400 | 401 => {
                let message = error_text(&body).unwrap_or_else(|| "the token server refused the credentials".into());
                Err(Error::Unauthorized { registry, message })
            }
            403 => {
                let resource =
                    scopes.first().and_then(|scope| scope.split(':').nth(1)).unwrap_or("the registry").to_owned();
                let message = error_text(&body).unwrap_or_else(|| "the token server refused the request".into());
                Err(Error::Denied { registry, resource, message })
            }
            _ => Err(server_error(endpoint, status, &headers, &body, "the request for a token".into())),
        }
    }

    async fn send(&self, endpoint: &RegistryEndpoint, request: RequestBuilder) -> Result<Response, Error> {
        let request = request.header(http::header::ACCEPT, "application/json");
        with_timeout(endpoint.policy.answer, request.send()).await.map_err(|failure| {
            match endpoint.transport_error(failure) {
                Error::Interrupted { registry, reason, silent } => Error::Interrupted {
                    registry,
                    reason: format!("the token server did not respond: {reason}"),
                    silent,
                },
                Error::Unreachable { registry, reason } => {
                    Error::Unreachable { registry, reason: format!("the token server did not respond: {reason}") }
                }
                other => other,
            }
        })
    }
}

/// Parses a token server's response. The error describes the problem.
pub fn read_token(body: &[u8]) -> Result<BearerToken, String> {
    let answer: TokenResponse =
        json::from_slice(body).map_err(|e| format!("the token server's response is malformed: {e}"))?;
    let text = |text: Option<String>| text.filter(|text| !text.is_empty());
    // Both names are valid, and the other field may be present but empty.
    let token = text(answer.token).or(text(answer.access_token)).ok_or("the token server returned no token")?;
    // The token is renewed shortly before it expires.
    let life = answer.expires_in.unwrap_or(DEFAULT_TOKEN_TTL_SECS).clamp(20, 24 * 3600) - 10;
    Ok(BearerToken { token, life: Duration::from_secs(life), refresh_token: text(answer.refresh_token) })
}

trait FormBody {
    fn form_body(self, pairs: &[(&str, &str)]) -> Self;
}

impl FormBody for RequestBuilder {
    /// Sets the body to the pairs as `application/x-www-form-urlencoded`.
    fn form_body(self, pairs: &[(&str, &str)]) -> Self {
        let mut url = Url::parse("http://form/").expect("a constant address is valid");
        url.query_pairs_mut().extend_pairs(pairs);
        let body = url.query().unwrap_or_default().to_owned();
        self.header(http::header::CONTENT_TYPE, "application/x-www-form-urlencoded").body(body)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_and_access_token_fields_are_accepted() {
        for body in [r#"{"token":"","access_token":"t"}"#, r#"{"token":"t","access_token":null}"#] {
            assert_eq!(read_token(body.as_bytes()).unwrap().token, "t", "{body}");
        }
        assert!(read_token(br#"{"token":"","access_token":""}"#).unwrap_err().contains("no token"));
    }
}
