//! The routes in the form in which requests look them up.

use std::{
    borrow::Cow,
    collections::{BTreeMap, HashMap},
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use hoist_link::site::SiteCertificate;
use hoist_proto::spec::{Route, RouteProtocol, RouteTable, RoutedService, ServedCertificate};
use percent_encoding::percent_decode_str;
use rustls::sign::CertifiedKey;
use tokio::sync::Notify;

use crate::{
    access::Passwords,
    control::{ProxySettings, ProxyStatus},
    pool::{TaskPool, Upstream},
    traffic::TrafficCounters,
};

#[derive(Debug, Default)]
pub(crate) struct ProxyTable {
    version: u64,
    pub settings: ProxySettings,
    /// The routes of each host, the longest path first.
    hosts: HashMap<String, Vec<Arc<ServedRoute>>>,
    /// The host to which another one redirects.
    redirects: HashMap<String, String>,
    certificates: HashMap<String, HostCertificate>,
    pub challenges: BTreeMap<String, String>,
    // These are handed from one table to the next.
    pools: BTreeMap<(String, u16, RouteProtocol), Arc<TaskPool>>,
    traffic: BTreeMap<String, Arc<TrafficCounters>>,
    passwords: BTreeMap<String, Arc<Passwords>>,
    draining: Vec<Arc<Upstream>>,
}

#[derive(Debug)]
pub(crate) struct ServedRoute {
    pub route: Route,
    pub service: String,
    pub pool: Arc<TaskPool>,
    pub traffic: Arc<TrafficCounters>,
    pub passwords: Option<Arc<Passwords>>,
}

#[derive(Debug, Clone)]
pub(crate) struct HostCertificate {
    pub key: Arc<CertifiedKey>,
    pub source: ServedCertificate,
}

/// Looks up a host, and then the wildcard that covers it.
fn by_host<'a, T>(map: &'a HashMap<String, T>, host: &str) -> Option<&'a T> {
    map.get(host).or_else(|| map.get(&format!("*.{}", host.split_once('.')?.1)))
}

fn tasks_behind(service: &RoutedService, route: &Route) -> impl Iterator<Item = (String, SocketAddr)> {
    let has_first_port = service.routes.first().is_some_and(|first| first.port == route.port);
    service.backends.iter().filter_map(move |task| {
        let port = task.port.filter(|_| has_first_port).unwrap_or(route.port);
        Some((task.id.clone(), SocketAddr::new(task.address?, port)))
    })
}

impl ProxyTable {
    /// Builds the next table. Requests that this one has routed go on, and only to the tasks of the new one.
    pub fn successor(&self, settings: ProxySettings, routes: &RouteTable, news: &Arc<Notify>) -> Self {
        let mut next =
            Self { version: routes.version, settings, challenges: routes.challenges.clone(), ..Self::default() };
        next.draining.extend(self.draining.iter().filter(|upstream| upstream.has_requests()).cloned());
        for service in &routes.services {
            let traffic = self.traffic.get(&service.name).cloned().unwrap_or_default();
            next.traffic.insert(service.name.clone(), traffic.clone());
            for route in &service.routes {
                let key = (service.name.clone(), route.port, route.protocol);
                let pool = next.pools.entry(key).or_insert_with(|| {
                    self.pool_for(service, route)
                        .unwrap_or_else(|| Arc::new(TaskPool::new(route.protocol, news.clone())))
                });
                let pool = pool.clone();
                next.draining.extend(pool.set_tasks(tasks_behind(service, route)));
                if routes.awaited.contains(&service.name) {
                    pool.end_streams_of_leaving_tasks();
                }

                let passwords = route.basic_auth.as_ref().map(|id| {
                    let users = self
                        .passwords
                        .get(id)
                        .cloned()
                        .unwrap_or_else(|| Arc::new(Passwords::new(routes.passwords.get(id))));
                    next.passwords.entry(id.clone()).or_insert(users).clone()
                });
                let served = ServedRoute {
                    route: route.clone(),
                    service: service.name.clone(),
                    pool,
                    traffic: traffic.clone(),
                    passwords,
                };
                next.hosts.entry(route.host.clone()).or_default().push(Arc::new(served));
                next.redirects.extend(route.redirect_from.iter().map(|from| (from.clone(), route.host.clone())));
            }
        }
        next.hosts
            .values_mut()
            .for_each(|routes| routes.sort_by_key(|served| std::cmp::Reverse(served.route.path.len())));
        let is_kept = |pool| next.pools.values().any(|kept| Arc::ptr_eq(kept, pool));
        let removed = self.pools.iter().filter(|(key, pool)| !next.pools.contains_key(*key) && !is_kept(*pool));
        let left: Vec<_> = removed.flat_map(|(_, pool)| pool.set_tasks(std::iter::empty())).collect();
        next.draining.extend(left);
        for (host, source) in &routes.certificates {
            let parsed = || {
                Some(HostCertificate {
                    key: SiteCertificate::from_pem(source.pem.0.as_bytes()).ok()?.key,
                    source: source.clone(),
                })
            };
            let known = self.certificates.get(host).filter(|known| known.source == *source).cloned();
            next.certificates.extend(known.or_else(parsed).map(|certificate| (host.clone(), certificate)));
        }
        next
    }

    /// Returns the pool with which a route goes on. If the first route's port has changed, its waiting requests follow.
    fn pool_for(&self, service: &RoutedService, route: &Route) -> Option<Arc<TaskPool>> {
        if let Some(pool) = self.pools.get(&(service.name.clone(), route.port, route.protocol)) {
            return Some(pool.clone());
        }

        let before = self.hosts.get(&route.host)?.iter().find(|served| served.route.path == route.path)?;
        let has_moved = before.service == service.name
            && before.route.protocol == route.protocol
            && service.routes.first() == Some(route)
            && service.routes.iter().all(|other| other.port != before.route.port);
        has_moved.then(|| before.pool.clone())
    }

    pub fn trusts(&self, address: IpAddr) -> bool {
        self.settings.trusted_proxies.iter().any(|network| network.contains(&address))
    }

    pub fn certificate(&self, host: &str) -> Option<&HostCertificate> {
        by_host(&self.certificates, host)
    }

    /// Returns the host to which this one redirects.
    pub fn redirect(&self, host: &str) -> Option<&String> {
        self.redirects.get(host)
    }

    pub fn route(&self, host: &str, path: &RequestPath<'_>) -> Option<&Arc<ServedRoute>> {
        by_host(&self.hosts, host)?.iter().find(|served| path.starts_with(&served.route.path))
    }

    pub fn close_idle_connections(&self) {
        self.pools.values().for_each(|pool| pool.close_idle_connections());
    }

    pub fn status(&self) -> ProxyStatus {
        let awaited = self.pools.iter().filter(|(_, pool)| pool.has_waiting_requests());
        ProxyStatus {
            awaited: awaited.map(|((service, ..), _)| service.clone()).collect(),
            version: self.version,
            draining: self
                .draining
                .iter()
                .filter(|upstream| upstream.has_requests())
                .map(|upstream| upstream.task.clone())
                .collect(),
            services: self.traffic.iter().map(|(service, counters)| (service.clone(), counters.read())).collect(),
        }
    }
}

/// A request's path. Routes are chosen by what a server may take it for, so that no other spelling avoids the rules of
/// a route.
pub(crate) struct RequestPath<'a> {
    raw: &'a str,
    decoded: Cow<'a, str>,
}

impl<'a> RequestPath<'a> {
    /// Returns `None` for a path with `.` or `..`, which clients resolve before they send it.
    pub fn parse(raw: &'a str) -> Option<Self> {
        let path = Self { raw, decoded: percent_decode_str(raw).decode_utf8_lossy() };
        let is_plain = raw.starts_with('/') && path.segments().all(|segment| segment != "." && segment != "..");
        is_plain.then_some(path)
    }

    fn segments(&self) -> impl Iterator<Item = &str> {
        let segments = self.decoded.split(['/', '\\']);
        segments.map(|segment| segment.split(';').next().unwrap_or_default()).filter(|segment| !segment.is_empty())
    }

    fn starts_with(&self, prefix: &str) -> bool {
        let mut segments = self.segments();
        prefix.split('/').skip(1).all(|wanted| segments.next() == Some(wanted))
    }

    /// Returns the path without a route's prefix; `None` unless the client has spelled that plainly.
    pub fn strip(&self, prefix: &str) -> Option<&'a str> {
        match self.raw.strip_prefix(prefix)? {
            "" => Some("/"),
            rest => rest.starts_with('/').then_some(rest),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_a_path_finds_its_route() {
        let matches = |raw| RequestPath::parse(raw).map(|path| path.starts_with("/admin"));
        for raw in ["/admin", "/admin/", "//admin/x", "/%61dmin", "/admin%2Fx", "/admin;a=b/x", "/\\admin"] {
            assert_eq!(matches(raw), Some(true), "{raw}");
        }
        assert_eq!(["/", "/administrator", "/x/admin"].map(matches), [Some(false); 3]);
        assert_eq!(["/x/../admin", "/./admin", "/x/%2e%2e/admin", "/x/..;/admin", "*"].map(matches), [None; 5]);
    }

    #[test]
    fn only_a_plain_prefix_is_stripped() {
        let stripped = |raw| RequestPath::parse(raw).unwrap().strip("/api");
        assert_eq!(["/api", "/api/a%20b", "/api%2Fx"].map(stripped), [Some("/"), Some("/a%20b"), None]);
    }
}
