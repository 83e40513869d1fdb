//! Determines the address of a registry, and how to connect to it.

use std::error::Error as _;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use reqwest::{Response, Url};
use tokio::sync::Mutex;

use crate::blobs::MAX_DOCUMENT_BYTES;
use crate::error::Error;
use crate::options::{ImagePeer, RegistryOptions, RetryPolicy};
use crate::retry::EndpointHealth;
use crate::{proxy, tls};

/// A registry or mirror, with the client for it.
pub struct RegistryEndpoint {
    /// The name that users know: `docker.io`, `localhost:5000`.
    pub name: String,
    /// `host[:port]` and, for mirrors, a path.
    address: String,
    /// The scheme of a mirror whose address includes one.
    scheme: Option<&'static str>,
    plain_allowed: bool,
    pub client: reqwest::Client,
    pub policy: RetryPolicy,
    pub health: EndpointHealth,
    base: Mutex<Option<Arc<str>>>,
}

/// The reason why a response is missing or incomplete.
pub enum TransportFailure {
    Http(reqwest::Error),
    /// No data arrived for this long.
    Silent(Duration),
}

impl From<reqwest::Error> for TransportFailure {
    fn from(error: reqwest::Error) -> TransportFailure {
        TransportFailure::Http(error)
    }
}

impl TransportFailure {
    /// Returns whether the cause may be that the server unexpectedly requires TLS, or does not support it. That is
    /// impossible if the connection was refused or timed out.
    pub(crate) fn may_be_tls(&self) -> bool {
        let TransportFailure::Http(error) = self else { return false };
        let mut cause: Option<&(dyn std::error::Error + 'static)> = Some(error);
        while let Some(at) = cause {
            if at.downcast_ref::<io::Error>().is_some_and(|e| e.kind() == io::ErrorKind::ConnectionRefused) {
                return false;
            }
            cause = at.source();
        }
        !error.is_timeout()
    }
}

/// Waits for a part of a response, up to a time limit.
pub async fn with_timeout<T>(
    limit: Duration,
    work: impl Future<Output = reqwest::Result<T>>,
) -> Result<T, TransportFailure> {
    match tokio::time::timeout(limit, work).await {
        Ok(result) => Ok(result?),
        Err(_) => Err(TransportFailure::Silent(limit)),
    }
}

impl RegistryEndpoint {
    /// Returns the endpoint for a reference's domain.
    pub(crate) fn for_domain(domain: &str, options: &RegistryOptions) -> Result<RegistryEndpoint, Error> {
        let address = if domain == crate::reference::DEFAULT_DOMAIN { "registry-1.docker.io" } else { domain };
        RegistryEndpoint::new(domain, address, None, &[], options)
    }

    /// Returns the endpoint for a domain with [`insecure_addresses`]. The name is pinned to them, so that a later lookup
    /// cannot lead outside the insecure networks. A proxy resolves the name itself.
    pub(crate) fn for_insecure_addresses(
        domain: &str,
        addresses: &[SocketAddr],
        options: &RegistryOptions,
    ) -> Result<RegistryEndpoint, Error> {
        RegistryEndpoint::new(domain, domain, None, addresses, options)
    }

    /// Returns the endpoint for a mirror, whose address may lack a scheme.
    pub(crate) fn for_mirror(mirror: &str, options: &RegistryOptions) -> Result<RegistryEndpoint, Error> {
        let (scheme, address) = match (mirror.strip_prefix("https://"), mirror.strip_prefix("http://")) {
            (Some(rest), _) => (Some("https"), rest),
            (_, Some(rest)) => (Some("http"), rest),
            _ => (None, mirror),
        };
        let address = address.trim_end_matches('/');
        let host = address.split('/').next().unwrap_or(address);
        let mut endpoint = RegistryEndpoint::new(host, host, scheme, &[], options)?;
        endpoint.address = address.to_owned();
        Ok(endpoint)
    }

    /// Returns the endpoint for another node of the cluster.
    pub(crate) fn for_peer(peer: &ImagePeer, options: &RegistryOptions) -> Result<RegistryEndpoint, Error> {
        let client = reqwest::Client::builder()
            .user_agent(&options.user_agent)
            .tls_backend_preconfigured(tls::config(&tls::RegistryCertFiles::default(), false)?)
            .unix_socket(peer.socket.as_path())
            .no_proxy()
            .build()
            .map_err(|e| Error::invalid(format!("HTTP client for node {}", peer.name), describe(&e)))?;
        Ok(RegistryEndpoint {
            name: format!("node {}", peer.name),
            address: "peer".to_owned(),
            scheme: Some("http"),
            plain_allowed: true,
            client,
            policy: options.retry,
            health: EndpointHealth::default(),
            base: Mutex::default(),
        })
    }

    fn new(
        name: &str,
        host: &str,
        scheme: Option<&'static str>,
        insecure_addresses: &[SocketAddr],
        options: &RegistryOptions,
    ) -> Result<RegistryEndpoint, Error> {
        let loopback = is_loopback(host);
        let insecure = loopback
            || !insecure_addresses.is_empty()
            || options.insecure_registries.iter().any(|entry| covers(entry, host));
        let files = tls::RegistryCertFiles::find(&options.certs_dirs, name);
        let builder = reqwest::Client::builder()
            .tls_backend_preconfigured(tls::config(&files, insecure)?)
            .user_agent(&options.user_agent)
            .connect_timeout(options.retry.connect)
            .pool_max_idle_per_host(4)
            .redirect(reqwest::redirect::Policy::limited(10));
        // The default of 30 s would interrupt an upload while the registry pauses to store the received data.
        #[cfg(target_os = "linux")]
        let builder = builder.tcp_user_timeout(options.retry.stalled);
        let builder = match insecure_addresses {
            [] => builder,
            addresses => builder.resolve_to_addrs(host_only(host), addresses),
        };
        // A proxy on another machine cannot reach this machine's loopback addresses.
        let builder = if loopback { builder.no_proxy() } else { proxy::apply(builder, &options.proxies)? };
        let client = builder.build().map_err(|e| Error::invalid(format!("HTTP client for {name}"), describe(&e)))?;
        Ok(RegistryEndpoint {
            name: name.to_owned(),
            address: host.to_owned(),
            scheme,
            plain_allowed: insecure,
            client,
            policy: options.retry,
            health: EndpointHealth::default(),
            base: Mutex::default(),
        })
    }

    /// Returns `scheme://address`. Where plain HTTP is allowed, a request determines which scheme the registry uses.
    pub(crate) async fn base(&self) -> Result<Arc<str>, Error> {
        let mut base = self.base.lock().await;
        if let Some(base) = &*base {
            return Ok(Arc::clone(base));
        }
        Ok(Arc::clone(base.insert(self.find_base().await?)))
    }

    /// Determines the base again after a request to `before` has failed, and returns it if it has changed: a registry
    /// may have been restarted with or without TLS.
    pub(crate) async fn changed_base(&self, before: &str) -> Option<Arc<str>> {
        if self.scheme.is_some() || !self.plain_allowed {
            return None;
        }
        let mut base = self.base.lock().await;
        if base.as_deref() == Some(before) {
            *base = Some(self.find_base().await.ok()?);
        }
        base.clone().filter(|base| **base != *before)
    }

    async fn find_base(&self) -> Result<Arc<str>, Error> {
        let url = |scheme: &str| format!("{scheme}://{}", self.address);
        if let Some(scheme) = self.scheme {
            return Ok(url(scheme).into());
        }
        if !self.plain_allowed {
            return Ok(url("https").into());
        }
        let ask = async |scheme: &str| {
            with_timeout(self.policy.answer, self.client.get(format!("{}/v2/", url(scheme))).send()).await
        };
        match ask("https").await {
            Ok(_) => Ok(url("https").into()),
            Err(tls_error) => match ask("http").await {
                // A TLS server responds to plain requests with 400, so the first request failed for another reason.
                Ok(answer) if answer.status() == 400 => Err(self.transport_error(tls_error)),
                Ok(_) => Ok(url("http").into()),
                Err(error) => Err(self.transport_error(error)),
            },
        }
    }

    /// Returns the error for a missing or incomplete response.
    pub fn transport_error(&self, failure: TransportFailure) -> Error {
        let registry = self.name.clone();
        match failure {
            TransportFailure::Silent(limit) => {
                let reason = format!("no data received for {} s", limit.as_secs());
                Error::Interrupted { registry, reason, silent: true }
            }
            TransportFailure::Http(error) if error.is_redirect() || error.is_builder() => {
                Error::Protocol { registry, message: describe(&error) }
            }
            TransportFailure::Http(error) if error.is_connect() && !self.health.answered_recently() => {
                Error::Unreachable { registry, reason: describe(&error) }
            }
            TransportFailure::Http(error) => {
                Error::Interrupted { registry, reason: describe(&error), silent: error.is_timeout() }
            }
        }
    }

    /// Reads a response's body, up to the maximum size of a document.
    pub(crate) async fn small_body(&self, mut answer: Response) -> Result<Vec<u8>, Error> {
        let mut body = Vec::new();
        while let Some(chunk) =
            with_timeout(self.policy.stalled, answer.chunk()).await.map_err(|failure| self.transport_error(failure))?
        {
            body.extend_from_slice(&chunk);
            if body.len() as u64 > MAX_DOCUMENT_BYTES {
                let message = format!("the document is larger than {MAX_DOCUMENT_BYTES} bytes");
                return Err(Error::Protocol { registry: self.name.clone(), message });
            }
        }
        Ok(body)
    }
}

/// Returns whether two addresses have the same scheme, host and port. If not, one must not receive the other's
/// credentials.
pub(crate) fn same_origin(one: &Url, other: &Url) -> bool {
    one.origin() == other.origin()
}

/// Returns the innermost cause, as the errors that reqwest wraps around it add no information.
pub(crate) fn describe(error: &reqwest::Error) -> String {
    if error.is_timeout() {
        return "timed out".into();
    }
    let mut cause: &dyn std::error::Error = error;
    while let Some(inner) = cause.source() {
        cause = inner;
    }
    if error.source().is_none() {
        return error.to_string();
    }
    cause.to_string()
}

fn host_only(address: &str) -> &str {
    if let Some(rest) = address.strip_prefix('[') {
        return rest.split(']').next().unwrap_or(rest);
    }
    address.split(':').next().unwrap_or(address)
}

fn is_loopback(address: &str) -> bool {
    let host = host_only(address);
    host == "localhost" || host.ends_with(".localhost") || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// Returns whether an entry in the list of insecure registries covers this host: by name, with or without port, or as a
/// network.
fn covers(entry: &str, address: &str) -> bool {
    if entry == address || entry == host_only(address) {
        return true;
    }
    host_only(address).parse().is_ok_and(|ip| in_network(entry, ip))
}

/// Returns the addresses of a registry's name that are in the networks among the insecure registries.
pub(crate) async fn insecure_addresses(domain: &str, options: &RegistryOptions) -> Vec<SocketAddr> {
    let networks: Vec<&String> = options.insecure_registries.iter().filter(|entry| entry.contains('/')).collect();
    if networks.is_empty() || domain == crate::reference::DEFAULT_DOMAIN {
        return Vec::new();
    }
    // Behind a proxy the name need not resolve here.
    let found = tokio::net::lookup_host((host_only(domain), 0)).await.into_iter().flatten();
    let mut covered: Vec<_> =
        found.filter(|address| networks.iter().any(|network| in_network(network, address.ip()))).collect();
    covered.sort();
    covered
}

/// Returns whether an address is in a network in CIDR form.
pub(crate) fn in_network(network: &str, address: IpAddr) -> bool {
    let Some((network, bits)) = network.split_once('/') else { return false };
    match (network.parse::<IpAddr>(), bits.parse::<u32>(), address) {
        (Ok(IpAddr::V4(net)), Ok(bits @ 0..=32), IpAddr::V4(ip)) => {
            let mask = u32::MAX.checked_shl(32 - bits).unwrap_or(0);
            net.to_bits() & mask == ip.to_bits() & mask
        }
        (Ok(IpAddr::V6(net)), Ok(bits @ 0..=128), IpAddr::V6(ip)) => {
            let mask = u128::MAX.checked_shl(128 - bits).unwrap_or(0);
            net.to_bits() & mask == ip.to_bits() & mask
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_and_insecure_hosts_are_recognized() {
        for yes in ["localhost", "localhost:5000", "127.0.0.1:80", "127.9.9.9", "[::1]:5000", "a.localhost:1"] {
            assert!(is_loopback(yes), "{yes}");
        }
        for no in ["localhost.example", "10.0.0.1", "example.com:5000", "[::2]:1"] {
            assert!(!is_loopback(no), "{no}");
        }
        assert!(covers("10.0.0.0/8", "10.1.2.3:5000") && !covers("10.0.0.0/8", "11.0.0.1"));
        assert!(covers("0.0.0.0/0", "1.2.3.4") && covers("fd00::/8", "[fd00::1]:5000") && covers("a.b", "a.b:5000"));
        assert!(!covers("a.b:5000", "a.b:5001") && !covers("10.0.0.0/99", "10.0.0.1"));
    }
}
