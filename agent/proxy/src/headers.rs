//! The headers that a proxy removes and adds (RFC 9110, section 7.6).

use std::net::IpAddr;

use http::{
    HeaderMap, HeaderName, HeaderValue,
    header::{self, Entry},
};

pub(crate) const X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
pub(crate) const X_FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const X_FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const X_REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");

fn tokens(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    headers.get_all(name).into_iter().flat_map(|value| value.to_str().unwrap_or_default().split(',')).map(str::trim)
}

pub(crate) fn has_token(headers: &HeaderMap, name: HeaderName, token: &str) -> bool {
    tokens(headers, name).any(|found| found.eq_ignore_ascii_case(token))
}

fn remove_all(headers: &mut HeaderMap, is_removed: impl Fn(&HeaderMap, &str) -> bool) {
    let names: Vec<HeaderName> = headers.keys().filter(|name| is_removed(headers, name.as_str())).cloned().collect();
    names.iter().for_each(|name| _ = headers.remove(name));
}

/// Removes the headers that only concern one connection.
pub(crate) fn remove_hop_by_hop(headers: &mut HeaderMap) {
    remove_all(headers, |headers, name| {
        matches!(
            name,
            "connection" | "keep-alive" | "te" | "transfer-encoding" | "upgrade" | "expect" | "http2-settings"
        ) || name == "proxy"
            || name.starts_with("proxy-")
            || has_token(headers, header::CONNECTION, name)
    });
}

/// Who a request comes from.
pub(crate) struct Origin {
    pub peer: IpAddr,
    pub client: Option<IpAddr>,
    pub is_tls: bool,
    pub is_trusted: bool,
}

/// Says where a request comes from. What its sender has said about that stays only if it is a trusted proxy.
pub(crate) fn set_forwarded(headers: &mut HeaderMap, origin: &Origin, host: &HeaderValue) {
    if !origin.is_trusted {
        // Many servers take `_` for `-`.
        remove_all(headers, |_, name| {
            let name = if name.starts_with('x') && name.contains('_') { &name.replace('_', "-") } else { name };
            name.starts_with("x-forwarded") || name == "forwarded" || name == "x-real-ip"
        });
    }
    let mut hops: String = tokens(headers, X_FORWARDED_FOR).flat_map(|hop| [hop, ", "]).collect();
    hops += &origin.peer.to_string();
    let addresses = [(X_FORWARDED_FOR, hops), (X_REAL_IP, origin.client.unwrap_or(origin.peer).to_string())];
    for (name, value) in
        addresses.into_iter().filter_map(|(name, text)| Some((name, HeaderValue::try_from(text).ok()?)))
    {
        headers.insert(name, value);
    }
    headers.entry(X_FORWARDED_PROTO).or_insert(HeaderValue::from_static(if origin.is_tls { "https" } else { "http" }));
    headers.entry(X_FORWARDED_HOST).or_insert_with(|| host.clone());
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

pub(crate) fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let mut all =
        headers.get_all(header::COOKIE).into_iter().flat_map(|value| value.to_str().unwrap_or_default().split(';'));
    all.find_map(|cookie| cookie.trim().strip_prefix(name)?.strip_prefix('='))
}
