//! The checks on every request, and the headers of every response.
//!
//! The port is open on the loopback address only, but any page that a browser shows can send requests there. So a request
//! must use one of the dashboard's own names (which stops DNS rebinding), must come with a session, and may change
//! something only if it comes from one of the dashboard's own pages.

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header},
    middleware::Next,
    response::{IntoResponse, Response},
};

use crate::{access, frame, listeners::DashboardEndpoint, pages::enter, session::BrowserSession};

/// The name in links. Browsers send cookies to all ports of a name; only the dashboard uses this one, so that other
/// servers on the loopback address do not get its cookies. All names under `localhost` mean the machine itself.
pub const DASHBOARD_HOST: &str = "hoist.localhost";

/// All host names that the dashboard accepts, with any port, because the port may be forwarded by SSH.
const ALLOWED_HOSTS: [&str; 4] = [DASHBOARD_HOST, "localhost", "127.0.0.1", "[::1]"];

/// Paths that need no session.
const PUBLIC_PATHS: [&str; 4] = ["/enter", "/style.css", "/script.js", "/icon.svg"];

const SECURITY_HEADERS: [(HeaderName, &str); 6] = [
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; connect-src 'self'; \
         form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
    ),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::X_FRAME_OPTIONS, "DENY"),
    // With `no-referrer`, browsers would not send the origin of a form.
    (header::REFERRER_POLICY, "same-origin"),
    (HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
    (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
];

/// Rejects requests that fail the checks, and adds the session to the others.
pub async fn guard(State(door): State<DashboardEndpoint>, mut request: Request, next: Next) -> Response {
    let mut response = match check(&door, &request) {
        Ok(session) => {
            door.app.samples.mark_viewed();
            request.extensions_mut().insert(door.clone());
            match session {
                Some(session) => access::admit(&door, session, request, next).await,
                None => next.run(request).await,
            }
        }
        Err((StatusCode::UNAUTHORIZED, ..)) if door.is_public => enter::ask("").into_response(),
        Err((status, title, text)) => (status, frame::message_page(title, text)).into_response(),
    };
    let headers = response.headers_mut();
    for (name, value) in SECURITY_HEADERS {
        headers.insert(name, HeaderValue::from_static(value));
    }
    headers.entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    response
}

type GuardRejection = (StatusCode, &'static str, &'static str);

fn check(door: &DashboardEndpoint, request: &Request) -> Result<Option<Arc<BrowserSession>>, GuardRejection> {
    let headers = request.headers();
    // On a public port, another name gets neither the cookie nor a session without a password.
    let host = text(headers, &header::HOST).filter(|host| door.is_public || is_ours(host)).ok_or((
        StatusCode::MISDIRECTED_REQUEST,
        "Unknown address",
        "The dashboard is not available under this host name. Run \"hoist dashboard\" for a link.",
    ))?;
    let is_read = is_read(request);
    if !is_read && text(headers, &header::ORIGIN) != Some(door.origin(host).as_str()) {
        return Err((
            StatusCode::FORBIDDEN,
            "Refused",
            "This request does not come from the dashboard's own pages, so nothing was changed.",
        ));
    }
    if PUBLIC_PATHS.contains(&request.uri().path()) {
        return Ok(None);
    }
    let session = cookie(headers, &door.cookie_name()).and_then(|secret| door.app.sessions.find(secret)).ok_or((
        StatusCode::UNAUTHORIZED,
        "Not signed in",
        "Run \"hoist dashboard\" in a terminal on this machine, and open the link that it prints.",
    ))?;
    if !is_read && !session.may_act() && request.uri().path() != "/leave" {
        return Err((StatusCode::FORBIDDEN, "Refused", "Your account has read-only access."));
    }
    Ok(Some(session))
}

/// Returns whether a request changes nothing.
pub fn is_read(request: &Request) -> bool {
    matches!(*request.method(), Method::GET | Method::HEAD) && !request.headers().contains_key(header::UPGRADE)
}

/// Returns a header that must not occur twice.
fn text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    let mut values = headers.get_all(name).iter();
    values.next().filter(|_| values.next().is_none())?.to_str().ok()
}

fn is_ours(host: &str) -> bool {
    let is_port = |port: &str| !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit());
    let name = host.rsplit_once(':').filter(|(_, port)| is_port(port)).map_or(host, |(name, _)| name);
    ALLOWED_HOSTS.iter().any(|ours| ours.eq_ignore_ascii_case(name))
}

fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let all = headers.get_all(header::COOKIE).iter().filter_map(|value| value.to_str().ok());
    all.flat_map(|line| line.split(';')).find_map(|pair| pair.trim().strip_prefix(name)?.strip_prefix('='))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_host_names_are_accepted() {
        for host in ["hoist.localhost:1", "localhost", "LOCALHOST:80", "127.0.0.1:8080", "[::1]:9", "[::1]"] {
            assert!(is_ours(host), "{host}");
        }
        for host in ["example.com", "127.0.0.1.example.com", "localhost.", "x:80", "", "evil.localhost", "127.0.0.1:x"]
        {
            assert!(!is_ours(host), "{host}");
        }
    }

    #[test]
    fn cookies_are_matched_by_exact_name() {
        let mut headers = HeaderMap::new();
        headers.append(header::COOKIE, HeaderValue::from_static("a=1; hoist-80=x; hoist-8080=y=z"));
        assert_eq!(cookie(&headers, "hoist-8080"), Some("y=z"));
        assert_eq!(cookie(&headers, "hoist-80"), Some("x"));
        assert_eq!(cookie(&headers, "hoist-8"), None);
    }
}
