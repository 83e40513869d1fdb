//! Chooses the proxy for a request from the daemon's settings or the usual variables. `NO_PROXY` is interpreted as in
//! Go's programs, and therefore as in dockerd.

use std::net::IpAddr;

use reqwest::{ClientBuilder, Proxy, Url};

use crate::endpoint::{describe, in_network};
use crate::error::Error;
use crate::options::RegistryProxies;

/// Hosts that are reached without a proxy.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct NoProxyList {
    entries: Vec<NoProxyEntry>,
}

/// A host, and the only port to which the entry applies, if it names one.
#[derive(Debug, Clone, PartialEq, Eq)]
struct NoProxyEntry {
    host: NoProxyHost,
    port: Option<u16>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum NoProxyHost {
    All,
    Address(IpAddr),
    /// A network in CIDR notation, such as `10.0.0.0/8`.
    Network(String),
    /// A domain, including all its subdomains.
    Domain(String),
}

impl NoProxyList {
    fn parse(list: &str) -> NoProxyList {
        let entries = list.split(',').map(str::trim).filter(|entry| !entry.is_empty()).map(|entry| {
            if entry == "*" {
                return NoProxyEntry { host: NoProxyHost::All, port: None };
            }
            if entry.contains('/') {
                return NoProxyEntry { host: NoProxyHost::Network(entry.to_owned()), port: None };
            }
            // An IPv6 address contains colons that do not precede a port.
            let whole = entry.trim_matches(['[', ']']).parse::<IpAddr>();
            let (host, port) = match (whole, entry.rsplit_once(':')) {
                (Err(_), Some((host, port))) if port.parse::<u16>().is_ok() => (host, port.parse().ok()),
                _ => (entry, None),
            };
            let host = match host.trim_matches(['[', ']']).parse() {
                Ok(address) => NoProxyHost::Address(address),
                Err(_) => NoProxyHost::Domain(host.trim_start_matches('*').trim_matches('.').to_ascii_lowercase()),
            };
            NoProxyEntry { host, port }
        });
        NoProxyList { entries: entries.collect() }
    }

    fn covers(&self, url: &Url) -> bool {
        let name = url.host_str().unwrap_or_default().trim_matches(['[', ']', '.']).to_ascii_lowercase();
        let address = name.parse::<IpAddr>().ok();
        self.entries.iter().any(|NoProxyEntry { host, port }| {
            let fits = match host {
                NoProxyHost::All => true,
                NoProxyHost::Address(entry) => address == Some(*entry),
                NoProxyHost::Network(network) => address.is_some_and(|address| in_network(network, address)),
                NoProxyHost::Domain(domain) => {
                    let before = name.strip_suffix(domain.as_str());
                    !domain.is_empty() && before.is_some_and(|before| before.is_empty() || before.ends_with('.'))
                }
            };
            fits && port.is_none_or(|port| url.port_or_known_default() == Some(port))
        })
    }
}

/// Configures a client's proxies.
pub(crate) fn apply(builder: ClientBuilder, settings: &RegistryProxies) -> Result<ClientBuilder, Error> {
    let direct = settings.none_for.clone().or_else(|| variable(["NO_PROXY", "no_proxy"]));
    let direct = NoProxyList::parse(&direct.unwrap_or_default());
    let mut builder = builder.no_proxy();
    for (scheme, given, names) in [
        ("http", settings.http.as_deref(), ["HTTP_PROXY", "http_proxy"]),
        ("https", settings.https.as_deref(), ["HTTPS_PROXY", "https_proxy"]),
    ] {
        let address = match given.filter(|text| !text.is_empty()) {
            Some(text) => address(text)?,
            None => match variable(names).or_else(|| variable(["ALL_PROXY", "all_proxy"])).map(|text| address(&text)) {
                Some(Ok(address)) => address,
                Some(Err(error)) => {
                    tracing::warn!(%error, "ignoring a proxy set in the environment");
                    continue;
                }
                None => continue,
            },
        };
        let direct = direct.clone();
        builder = builder
            .proxy(Proxy::custom(move |url| (url.scheme() == scheme && !direct.covers(url)).then(|| address.clone())));
    }
    Ok(builder)
}

fn variable(names: [&str; 2]) -> Option<String> {
    names.into_iter().find_map(|name| std::env::var(name).ok()).filter(|value| !value.trim().is_empty())
}

/// Parses a proxy's address, which may lack a scheme.
fn address(text: &str) -> Result<Url, Error> {
    let invalid = |why: String| Error::invalid(format!("proxy {text}"), why);
    // This also refuses unsupported kinds of proxies.
    Proxy::all(text).map_err(|e| invalid(describe(&e)))?;
    let whole = if text.contains("://") { text.to_owned() } else { format!("http://{text}") };
    Url::parse(&whole).map_err(|e| invalid(e.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_proxy_entries_match_as_in_go() {
        for (list, direct, through) in [
            ("*", &["http://10.0.0.1/", "https://a.example/"][..], &[][..]),
            ("a.example:5000", &["http://a.example:5000/", "http://b.a.example:5000/"], &["http://a.example/"]),
            ("10.0.0.1:443", &["https://10.0.0.1/"], &["http://10.0.0.1/", "https://10.0.0.2/"]),
            ("10.0.0.0/8, ::1", &["http://10.1.2.3:5/", "http://[::1]:5/"], &["http://11.0.0.1/"]),
            ("[fd00::1]:5000,fd00::2", &["http://[fd00::1]:5000/", "http://[fd00::2]/"], &["http://[fd00::1]/"]),
            (".example", &["http://a.example/", "http://example/"], &["http://an-example/", "http://example.org/"]),
            ("*.Example", &["http://a.example/"], &["http://a.test/"]),
            (" ,,", &[], &["http://a.example/"]),
        ] {
            let covers = |url: &&str| NoProxyList::parse(list).covers(&Url::parse(url).unwrap());
            assert!(direct.iter().all(covers), "{list}");
            assert!(!through.iter().any(covers), "{list}");
        }
    }
}
