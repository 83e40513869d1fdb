//! The routes in the form in which requests look them up.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, HashMap},
    net::SocketAddr,
    sync::Arc,
};

use bytes::Bytes;
use hoist_link::site::SiteCertificate;
use hoist_proto::spec::{Route, RouteTable, RouteTls, RoutedService, ServedCertificate};
use rustls::sign::CertifiedKey;
use tokio::sync::Notify;

use crate::{
    control::ProxyStatus,
    forward_auth::{self, AuthGate},
    headers::HeaderRules,
    passwords::Passwords,
    pool::TaskPool,
    served_route::{Destination, ServedRoute},
    settings::ProxySettings,
    traffic::TrafficCounters,
    transport::{Transport, TransportKey},
    upstream::{TaskAddress, Upstream},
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
    pub awaiting_certificate: BTreeSet<String>,
    pub maintenance: BTreeSet<String>,
    // These are handed from one table to the next.
    pools: BTreeMap<PoolKey, Arc<TaskPool>>,
    traffic: BTreeMap<String, Arc<TrafficCounters>>,
    passwords: BTreeMap<String, Arc<Passwords>>,
    draining: Vec<Arc<Upstream>>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct PoolKey {
    service: String,
    port: u16,
    transport: TransportKey,
}

impl PoolKey {
    fn of(service: &RoutedService, route: &Route) -> Self {
        Self { service: service.name.clone(), port: route.port, transport: TransportKey::of(route) }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct HostCertificate {
    pub key: Arc<CertifiedKey>,
    source: ServedCertificate,
}

/// Looks up a host, and then the wildcard that covers it.
fn by_host<'a, T>(map: &'a HashMap<String, T>, host: &str) -> impl Iterator<Item = &'a T> {
    let wildcard = std::iter::once_with(move || map.get(&["*.", host.split_once('.')?.1].concat()));
    map.get(host).into_iter().chain(wildcard.flatten())
}

fn tasks_behind(service: &RoutedService, route: &Route) -> impl Iterator<Item = TaskAddress> {
    let has_first_port = service.routes.first().is_some_and(|first| first.port == route.port);
    service.backends.iter().filter_map(move |task| {
        let port = task.port.filter(|_| has_first_port).unwrap_or(route.port);
        Some(TaskAddress {
            id: task.id.clone(),
            node: task.node.clone(),
            address: SocketAddr::new(task.address?, port),
        })
    })
}

impl ProxyTable {
    /// Builds the next table. Requests that this one has routed go on, and only to the tasks of the new one.
    pub fn successor(&self, settings: ProxySettings, routes: &RouteTable, news: &Arc<Notify>) -> Self {
        let mut next = Self {
            version: routes.version,
            settings,
            challenges: routes.challenges.clone(),
            awaiting_certificate: routes.awaiting_certificate.clone(),
            maintenance: routes.maintenance.clone(),
            ..Self::default()
        };

        next.take_over_tasks(self, routes, news);
        next.take_over_secrets(self, routes);
        next.add_routes(routes);
        next
    }

    fn take_over_tasks(&mut self, before: &Self, routes: &RouteTable, news: &Arc<Notify>) {
        self.draining.extend(before.busy_draining_tasks().cloned());
        for service in &routes.services {
            self.traffic.insert(service.name.clone(), before.traffic.get(&service.name).cloned().unwrap_or_default());
            for route in &service.routes {
                let pool = self.pools.entry(PoolKey::of(service, route)).or_insert_with_key(|key| {
                    let new = || Arc::new(TaskPool::new(Transport::new(&key.transport, routes), news.clone()));
                    before.pools.get(key).or_else(|| before.moved_pool(service, route)).cloned().unwrap_or_else(new)
                });
                self.draining.extend(pool.set_tasks(tasks_behind(service, route)));
                if routes.awaited.contains(&service.name) {
                    pool.end_streams_of_leaving_tasks();
                }
            }
        }

        for (key, pool) in &before.pools {
            if !self.pools.contains_key(key) && !self.pools.values().any(|kept| Arc::ptr_eq(kept, pool)) {
                self.draining.extend(pool.set_tasks(std::iter::empty()));
            }
        }

        for upstream in self.upstreams() {
            upstream.set_node_down(routes.lost_nodes.contains(&upstream.task.node));
        }
    }

    /// Returns the pool of a first route whose port has changed, so that its waiting requests follow.
    fn moved_pool(&self, service: &RoutedService, route: &Route) -> Option<&Arc<TaskPool>> {
        let before = self.hosts.get(&route.host)?.iter().find(|served| served.route.path == route.path)?;
        let has_moved = before.service == service.name
            && TransportKey::of(&before.route) == TransportKey::of(route)
            && service.routes.first() == Some(route)
            && service.routes.iter().all(|other| other.port != before.route.port);
        has_moved.then_some(&before.destination.pool)
    }

    fn take_over_secrets(&mut self, before: &Self, routes: &RouteTable) {
        for (id, secret) in &routes.passwords {
            let users = before.passwords.get(id).cloned().unwrap_or_else(|| Arc::new(Passwords::new(secret)));
            self.passwords.insert(id.clone(), users);
        }

        for (host, source) in &routes.certificates {
            let parsed = || {
                let key = SiteCertificate::from_pem(source.pem.0.as_bytes()).ok()?.key;
                Some(HostCertificate { key, source: source.clone() })
            };
            let known = before.certificates.get(host).filter(|known| known.source == *source).cloned();
            self.certificates.extend(known.or_else(parsed).map(|certificate| (host.clone(), certificate)));
        }
    }

    fn add_routes(&mut self, routes: &RouteTable) {
        let pages: HashMap<_, _> = routes.pages.iter().map(|(id, html)| (id, Bytes::from(html.clone()))).collect();
        let services: HashMap<_, _> = routes.services.iter().map(|service| (&service.name, service)).collect();
        let destination = |service: &RoutedService, route: &Route| Destination {
            pool: self.pools[&PoolKey::of(service, route)].clone(),
            traffic: self.traffic[&service.name].clone(),
            is_stopped: routes.stopped.contains(&service.name),
        };
        let first_port_of = |name: &String| {
            let service = services.get(name)?;
            Some(destination(service, service.routes.first()?))
        };

        for service in &routes.services {
            let identity_headers = forward_auth::identity_headers(&service.routes);
            for route in &service.routes {
                let own_pages = route.error_pages.iter().filter_map(|(page, id)| Some((*page, pages.get(id)?.clone())));
                let served = ServedRoute {
                    route: route.clone(),
                    service: service.name.clone(),
                    destination: destination(service, route),
                    // A secret that is missing admits nobody.
                    passwords: route.basic_auth.as_ref().map(|id| self.passwords.get(id).cloned().unwrap_or_default()),
                    gate: route.forward_auth.as_ref().map(|auth| AuthGate::new(auth, first_port_of(&auth.service))),
                    identity_headers: identity_headers.clone(),
                    request_headers: HeaderRules::new(&route.headers.request),
                    response_headers: HeaderRules::new(&route.headers.response),
                    pages: own_pages.collect(),
                };
                self.hosts.entry(route.host.clone()).or_default().push(Arc::new(served));
                self.redirects.extend(route.redirect_from.iter().map(|from| (from.clone(), route.host.clone())));
            }
        }

        for routes in self.hosts.values_mut() {
            routes.sort_by_key(|served| Reverse(served.route.path.len()));
        }
    }

    pub fn certificate(&self, host: &str) -> Option<&HostCertificate> {
        by_host(&self.certificates, host).next()
    }

    /// Returns whether requests for a host, and for one of its routes, are redirected to HTTPS.
    pub fn wants_https(&self, host: &str, route: Option<&Route>) -> bool {
        let certificate = match route {
            Some(Route { https_redirect: Some(choice), .. }) => return *choice,
            // Not that of a wildcard, which may belong to another project.
            Some(Route { tls: RouteTls::Off, host, .. }) => self.certificates.get(host),
            _ => self.certificate(host),
        };
        certificate.is_some_and(|certificate| certificate.source.redirects)
    }

    /// Returns the host to which this one redirects.
    pub fn redirect(&self, host: &str) -> Option<&String> {
        self.redirects.get(host)
    }

    /// Returns a host's routes in the order in which they are tried: its own, and then those of its wildcard.
    pub fn routes(&self, host: &str) -> impl Iterator<Item = &Arc<ServedRoute>> {
        by_host(&self.hosts, host).flatten()
    }

    pub fn close_idle_connections(&self) {
        self.upstreams().for_each(|upstream| upstream.close_idle_connections());
    }

    fn upstreams(&self) -> impl Iterator<Item = Arc<Upstream>> {
        self.pools.values().flat_map(|pool| pool.tasks()).chain(self.draining.iter().cloned())
    }

    fn busy_draining_tasks(&self) -> impl Iterator<Item = &Arc<Upstream>> {
        self.draining.iter().filter(|upstream| upstream.open_requests() > 0)
    }

    pub fn status(&self, log_error: Option<String>) -> ProxyStatus {
        let awaited = self.pools.iter().filter(|(_, pool)| pool.has_waiting_requests());
        ProxyStatus {
            awaited: awaited.map(|(key, _)| key.service.clone()).collect(),
            version: self.version,
            draining: self.busy_draining_tasks().map(|upstream| upstream.task.id.clone()).collect(),
            services: self.traffic.iter().map(|(service, counters)| (service.clone(), counters.read())).collect(),
            log_error,
        }
    }
}
