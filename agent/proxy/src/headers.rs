//! The headers that a proxy removes and adds (RFC 9110, section 7.6), and those that routes change.

use hoist_proto::spec::{HeaderChanges, RouteHeaders};
use http::{
    HeaderMap, HeaderName, HeaderValue,
    header::{self, Entry},
};

/// Returns the items of a field that is a list. One that is not UTF-8 is empty, and does not hide the others.
fn items(headers: &HeaderMap, name: HeaderName, separator: u8) -> impl DoubleEndedIterator<Item = &str> {
    let values = headers.get_all(name).into_iter();
    let items = values.flat_map(move |value| value.as_bytes().split(move |byte| *byte == separator));
    items.map(|item| str::from_utf8(item.trim_ascii()).unwrap_or_default())
}

pub(crate) fn tokens(headers: &HeaderMap, name: HeaderName) -> impl DoubleEndedIterator<Item = &str> {
    items(headers, name, b',')
}

pub(crate) fn has_token(headers: &HeaderMap, name: HeaderName, token: &str) -> bool {
    tokens(headers, name).any(|found| found.eq_ignore_ascii_case(token))
}

pub(crate) fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    items(headers, header::COOKIE, b';').find_map(|cookie| cookie.strip_prefix(name)?.strip_prefix('='))
}

/// Compares names in lower case as CGI and its heirs do, for which all punctuation is the same.
pub(crate) fn is_alike(name: &str, other: &str) -> bool {
    let letter = |byte: u8| byte.is_ascii_alphanumeric().then_some(byte);
    name.len() == other.len() && name.bytes().map(letter).eq(other.bytes().map(letter))
}

/// Removes fields in every spelling.
pub(crate) fn remove_alike(headers: &mut HeaderMap, names: &[HeaderName]) {
    if !names.is_empty() {
        headers.retain(|name, _| !names.iter().any(|removed| is_alike(name.as_str(), removed.as_str())));
    }
}

/// Removes the headers that only concern one connection.
pub(crate) fn remove_hop_by_hop(headers: &mut HeaderMap) {
    // Nearly every message lists keep-alive, which is removed below without being looked up.
    let listed =
        tokens(headers, header::CONNECTION).filter(|name| *name != "keep-alive" && headers.contains_key(*name));
    for name in listed.map(str::to_owned).collect::<Vec<_>>() {
        headers.remove(name);
    }

    headers.retain(|name, _| match name.as_str() {
        "connection" | "keep-alive" | "te" | "transfer-encoding" | "upgrade" | "expect" | "http2-settings" => false,
        name => name != "proxy" && !name.starts_with("proxy-"),
    });
}

/// Returns whether a message has a transfer coding that hyper does not remove from its body.
pub(crate) fn has_unknown_coding(headers: &HeaderMap) -> bool {
    let mut codings = tokens(headers, header::TRANSFER_ENCODING);
    codings.next().is_some_and(|first| !first.eq_ignore_ascii_case("chunked")) || codings.next().is_some()
}

/// Returns the protocol that a client asks to switch to. Not one that carries HTTP: its requests would avoid all rules.
pub(crate) fn upgrade(headers: &HeaderMap) -> Option<HeaderValue> {
    let wanted = headers.get(header::UPGRADE).filter(|_| has_token(headers, header::CONNECTION, "upgrade"))?;
    let protocols = wanted.to_str().ok()?.to_ascii_lowercase();

    let carries_http = protocols.contains("h2c")
        || protocols.split([',', '/', ' ', '\t']).any(|name| matches!(name, "h2" | "http" | "tls"));
    (!carries_http).then(|| wanted.clone())
}

/// Joins the cookies that HTTP/2 sends one by one.
pub(crate) fn join_cookies(headers: &mut HeaderMap) {
    if let Entry::Occupied(mut cookies) = headers.entry(header::COOKIE)
        && let Ok(joined) =
            HeaderValue::from_bytes(&cookies.iter().map(HeaderValue::as_bytes).collect::<Vec<_>>().join(&b"; "[..]))
    {
        cookies.insert(joined);
    }
}

/// One direction of a route's `headers`.
#[derive(Debug, Default)]
pub(crate) struct HeaderRules {
    removed: Vec<HeaderName>,
    added: Vec<(HeaderName, HeaderValue)>,
}

impl HeaderRules {
    /// The manager has refused what is left out here.
    pub fn new(changes: &HeaderChanges) -> Self {
        let mut rules = Self::default();
        for (name, value) in changes.iter().filter(|(name, _)| !RouteHeaders::is_reserved(name)) {
            let Ok(name) = HeaderName::try_from(name) else { continue };
            let value = value.as_ref().and_then(|value| HeaderValue::from_bytes(value.as_bytes()).ok());

            rules.added.extend(value.map(|value| (name.clone(), value)));
            rules.removed.push(name);
        }
        rules
    }

    pub fn apply(&self, headers: &mut HeaderMap) {
        remove_alike(headers, &self.removed);
        for (name, value) in &self.added {
            headers.insert(name, value.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_cookies_do_not_hide_one() {
        let value = HeaderValue::from_bytes(b"a=\xe4; b=\xc3\xa4; hoist-web2=x; hoist-web=y").unwrap();
        assert_eq!(cookie(&HeaderMap::from_iter([(header::COOKIE, value)]), "hoist-web"), Some("y"));
    }

    #[test]
    fn a_client_can_switch_to_any_protocol_but_http() {
        let is_passed = |protocol: &str| {
            let fields = [(header::CONNECTION, "keep-alive, Upgrade"), (header::UPGRADE, protocol)];
            upgrade(&fields.into_iter().map(|(name, value)| (name, value.parse().unwrap())).collect()).is_some()
        };
        assert_eq!(["WebSocket", "tailscale-control-protocol", "SPDY/3.1"].map(is_passed), [true; 3]);
        assert_eq!(["h2c", "websocket, H2C", "TLS/1.2", "HTTP/2.0"].map(is_passed), [false; 4]);
    }
}
