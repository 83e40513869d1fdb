//! Who a request comes from, and the headers that tell tasks about it.

use std::net::{IpAddr, SocketAddr};

use http::{HeaderMap, HeaderName, HeaderValue};

use crate::{
    headers::{has_token, is_alike, tokens},
    limits::Peer,
    settings::ProxySettings,
};

const X_FORWARDED: &str = "x-forwarded";
const X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
pub(crate) const X_FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
pub(crate) const X_FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const X_REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");

pub(crate) struct Origin<'a> {
    pub peer: &'a Peer,
    /// The last address on the way that is not a trusted proxy; `None` if a proxy has not said.
    pub client: Option<IpAddr>,
    /// Whether the client uses HTTPS, if only as far as a trusted proxy.
    pub is_secure: bool,
}

impl<'a> Origin<'a> {
    pub fn of(peer: &'a Peer, headers: &HeaderMap, settings: &ProxySettings) -> Self {
        if !peer.is_trusted {
            return Self { peer, client: Some(peer.address), is_secure: peer.is_tls };
        }

        let mut client = Some(peer.address);
        let mut hops = tokens(headers, X_FORWARDED_FOR);
        while let Some(hop) = hops.next_back().filter(|_| client.is_some_and(|last| settings.trusts(last))) {
            client = hop_address(hop);
        }
        Self { peer, client, is_secure: peer.is_tls || has_token(headers, X_FORWARDED_PROTO, "https") }
    }

    pub fn scheme(&self) -> &'static str {
        if self.is_secure { "https" } else { "http" }
    }

    pub fn client_text(&self) -> HeaderValue {
        let other = self.client.filter(|client| *client != self.peer.address);
        other.map_or_else(|| self.peer.text.clone(), address_text)
    }

    /// Says where a request comes from. What its sender has said about that stays only if it is a trusted proxy.
    pub fn set_forwarded(&self, headers: &mut HeaderMap, host: &HeaderValue) {
        // A trusted proxy only vouches for the usual spelling.
        let is_usual = |name: &str| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        headers.retain(|name, _| !tells_origin(name.as_str()) || self.peer.is_trusted && is_usual(name.as_str()));

        let mut hops = self.peer.text.clone();
        if self.peer.is_trusted {
            let all: Vec<_> = tokens(headers, X_FORWARDED_FOR).map(str::as_bytes).chain([hops.as_bytes()]).collect();
            hops = HeaderValue::from_bytes(&all.join(&b", "[..])).unwrap_or(hops);
        }

        headers.insert(X_FORWARDED_FOR, hops);
        headers.insert(X_REAL_IP, self.client_text());
        headers.entry(X_FORWARDED_PROTO).or_insert(HeaderValue::from_static(self.scheme()));
        headers.entry(X_FORWARDED_HOST).or_insert_with(|| host.clone());
    }
}

pub(crate) fn address_text(address: IpAddr) -> HeaderValue {
    HeaderValue::try_from(address.to_string()).expect("an address is ASCII")
}

fn tells_origin(name: &str) -> bool {
    name.get(..X_FORWARDED.len()).is_some_and(|start| is_alike(start, X_FORWARDED))
        || is_alike(name, "x-real-ip")
        || name == "forwarded"
}

/// Some balancers add the client's port, or put brackets around its address.
fn hop_address(hop: &str) -> Option<IpAddr> {
    let with_port = hop.parse::<SocketAddr>().map(|socket| socket.ip());
    Some(with_port.or_else(|_| hop.trim_matches(['[', ']']).parse()).ok()?.to_canonical())
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;
    use crate::headers::{remove_alike, remove_hop_by_hop};

    #[test]
    fn only_trusted_proxies_can_name_the_client() {
        let settings = ProxySettings { trusted_proxies: vec!["10.0.0.0/8".parse().unwrap()], ..Default::default() };
        let client = |peer: &str, forwarded: &str| {
            let headers = HeaderMap::from_iter([(X_FORWARDED_FOR, forwarded.parse().unwrap())]);
            let peer = Peer::new(peer.parse().unwrap(), false, &settings);
            Origin::of(&peer, &headers, &settings).client.map(|client| client.to_string())
        };
        assert_eq!(client("192.0.2.1", "198.51.100.1").unwrap(), "192.0.2.1");
        assert_eq!(client("10.0.0.1", "10.0.0.9, 198.51.100.1, 10.0.0.2").unwrap(), "198.51.100.1");
        assert_eq!(client("10.0.0.1", "198.51.100.1:50000").unwrap(), "198.51.100.1");
        assert_eq!(client("10.0.0.1", "[2001:db8::1]:50000").unwrap(), "2001:db8::1");
        assert_eq!(client("10.0.0.1", "198.51.100.1, unknown"), None);
    }

    const NAMES: &str =
        "[xX][-_.~]forwarded[-_.](for|host|proto)|x[-_.]real[-_.]ip|[rR]emote[-_.]user|connection|other";
    const VALUES: &str = "(forged|x-forwarded-for|x-real-ip|connection|other|[,; \t\"ä]){0,6}";

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(1000))]

        #[test]
        fn no_headers_make_a_cgi_program_believe_the_client(fields in vec((NAMES, VALUES), 0..8)) {
            let mut headers = HeaderMap::new();
            for (name, value) in fields {
                headers.append(HeaderName::try_from(name).unwrap(), HeaderValue::from_bytes(value.as_bytes()).unwrap());
            }

            let settings = ProxySettings::default();
            let peer = Peer::new("192.0.2.1".parse().unwrap(), false, &settings);
            let origin = Origin::of(&peer, &headers, &settings);
            remove_hop_by_hop(&mut headers);
            remove_alike(&mut headers, &[HeaderName::from_static("remote-user")]);
            origin.set_forwarded(&mut headers, &HeaderValue::from_static("shop.test"));

            headers.remove("other");
            let mut values: Vec<_> = headers.values().collect();
            values.sort();
            prop_assert_eq!(values, ["192.0.2.1", "192.0.2.1", "http", "shop.test"]);
        }
    }
}
