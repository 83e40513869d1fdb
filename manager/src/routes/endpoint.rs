//! The certificate of the endpoint in the access rules. Only managers get its key, unless a route has the same host.

use std::{collections::BTreeMap, net::IpAddr};

use hoist_proto::spec::{Route, RouteTable, RouteTls, SecretText};
use hoist_store::Tables;

use super::{certificates, tls::tls_sources};

/// Returns the endpoint's host if clients other than Hoist's need a certificate for it.
pub(super) fn registry_host(tables: &Tables) -> Option<&str> {
    let (host, _) = tables.access_rules().filter(|rules| rules.registry)?.endpoint_address()?;
    host.parse::<IpAddr>().is_err().then_some(host)
}

/// Adds that host to the routed ones.
pub(crate) fn with_endpoint(tables: &Tables, mut hosts: BTreeMap<String, RouteTls>) -> BTreeMap<String, RouteTls> {
    if let Some(host) = registry_host(tables) {
        hosts.entry(host.to_owned()).or_insert(RouteTls::Auto);
    }
    hosts
}

/// Returns the chain and the key for the endpoint's host, if there are some yet.
pub(crate) fn endpoint_certificate(tables: &Tables) -> Option<SecretText> {
    let (host, _) = tables.access_rules()?.endpoint_address()?;
    let mut table = RouteTable::default();
    certificates::fill(tables, &with_endpoint(tables, tls_sources(tables, &[])), &mut table);

    let served = table.certificates.remove(host).or_else(|| table.certificates.remove(&Route::wildcard_of(host)?));
    served.map(|served| served.pem)
}
