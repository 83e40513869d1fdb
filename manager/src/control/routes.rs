//! Routes for clients, and for the crate `hoist-automation`, which obtains their certificates.

use std::{collections::BTreeMap, sync::Arc};

use hoist_link::site::{self, SiteCertificate};
use hoist_proto::{
    clock::Timestamp,
    id::NodeId,
    protocol::Protocol,
    spec::{
        AcmeSettings, Certificate, ProxyReport, Route, RouteSummary, RouteTable, RouteTls, RoutedService, SecretText,
        ServiceLoad, is_mailbox,
    },
};
use hoist_store::{Tables, Tx};
use jiff::SignedDuration;
use tokio::sync::watch;

use super::{ControlApi, ControlError, notifications::change_automation};
use crate::{
    protocol_version,
    routes::{self, RouteSnapshot},
    tasks::node_name,
};

/// A user's own certificate is a problem from this long before its end.
const EXPIRY_WARNING: SignedDuration = SignedDuration::from_hours(14 * 24);

type Reports = BTreeMap<NodeId, ProxyReport>;

fn require_routes(tx: &Tx<'_>) -> Result<(), ControlError> {
    protocol_version::require(tx, Protocol::ROUTES, "managing certificates").map_err(ControlError::Precondition)
}

impl ControlApi {
    /// Returns all routes. Only the leader knows the state of the proxies, and the routes of plain containers.
    pub fn routes(&self) -> Vec<RouteSummary> {
        let (reports, now) = (self.inner.routes.reports().borrow().clone(), self.inner.store.clock().now());
        self.inner.store.view(|tables| {
            let services = routes::routed_services(tables).map(|(service, routed)| (routed, service.spec.is_asleep()));
            let containers =
                reports.values().flat_map(|report| &report.containers).map(|routed| (routed.clone(), false));
            let all: Vec<(RoutedService, bool)> = services.chain(containers).collect();
            let hosts = routes::hosts(all.iter().map(|(routed, _)| routed));
            let view = RouteView { tables, reports: &reports, own: &self.inner.node, now };
            let mut summaries = Vec::new();
            for (routed, is_asleep) in &all {
                let summary =
                    |route: &Route| RouteSummary { is_asleep: *is_asleep, ..view.summary(routed, route, &hosts) };
                summaries.extend(routed.routes.iter().map(summary));
            }
            summaries.sort_by(|a, b| (&a.host, &a.path).cmp(&(&b.host, &b.path)));
            summaries
        })
    }

    /// Waits a few seconds at most, until the proxies serve the routes as they are now, with their local certificates.
    pub async fn wait_for_routes(&self) {
        let wanted: Vec<RoutedService> =
            self.inner.store.view(|tables| routes::routed_services(tables).map(|(_, routed)| routed).collect());
        let hosts = routes::hosts(wanted.iter());
        let is_complete = |table: &RouteTable| {
            let has = |wanted: &RoutedService| table.services.iter().any(|service| service == wanted);
            wanted.iter().all(has)
                && hosts.iter().all(|(host, tls)| *tls != RouteTls::Local || table.certificates.contains_key(host))
        };
        self.wait_for_proxies(is_complete).await;
    }

    /// Waits a few seconds at most, until the proxies serve a table that meets a condition. Returns whether they do.
    pub async fn wait_for_proxies(&self, condition: impl Fn(&RouteTable) -> bool) -> bool {
        self.inner.routes.wait_until_served(&self.inner.store, condition).await
    }

    pub fn route_snapshots(&self) -> watch::Receiver<Option<Arc<RouteSnapshot>>> {
        self.inner.routes.snapshots()
    }

    pub fn proxy_reports(&self) -> watch::Receiver<Reports> {
        self.inner.routes.reports()
    }

    /// Returns the requests to a service through all proxies.
    pub fn service_load(&self, service: &str) -> ServiceLoad {
        total_load(&self.proxy_reports().borrow(), service)
    }

    /// Turns the ordering of certificates on or off. Certificates that exist stay.
    #[hoist_toolbox::boxed]
    pub async fn set_acme(&self, settings: Option<AcmeSettings>) -> Result<(), ControlError> {
        settings.iter().try_for_each(check_acme).map_err(ControlError::Refused)?;
        let update = self.inner.store.update(|tx| {
            require_routes(tx)?;
            change_automation(tx, |automation| {
                let account = |settings: &Option<AcmeSettings>| {
                    settings.clone().map(|settings| AcmeSettings { dns_command: None, ..settings })
                };
                automation.acme_account.take_if(|_| account(&automation.acme) != account(&settings));
                automation.acme.clone_from(&settings);
            })?;
            // Whoever has corrected the settings, or the DNS records, should not wait for the backoff.
            let failing = tx.certificates().iter().filter(|certificate| certificate.attempts > 0);
            for id in failing.map(|certificate| certificate.id.clone()).collect::<Vec<_>>() {
                tx.modify::<Certificate>(&id, |record| {
                    (record.attempts, record.retry_at, record.error) = (0, None, None)
                })?;
            }
            Ok(())
        });
        update.await
    }

    /// Returns the certificate and the key of the local authority, which is created when it is first needed.
    #[hoist_toolbox::boxed]
    pub async fn local_authority(&self) -> Result<SecretText, ControlError> {
        let update = self.inner.store.update(|tx| {
            if let Some(authority) = tx.automation().and_then(|automation| automation.local_authority.clone()) {
                return Ok(authority);
            }
            require_routes(tx)?;
            let name = format!("Hoist local authority {}", self.inner.node.short());
            let made =
                site::new_authority(&name, tx.now()).map_err(|error| ControlError::Precondition(error.to_string()))?;
            change_automation(tx, |automation| automation.local_authority.insert(SecretText(made)).clone())
        });
        update.await
    }

    /// Changes the record of a host's certificate, and creates it if necessary.
    pub async fn change_certificate(
        &self,
        host: &str,
        change: impl FnOnce(&mut Certificate) + Send,
    ) -> Result<(), ControlError> {
        let update = self.inner.store.update(|tx| {
            require_routes(tx)?;
            let mut record =
                tx.certificates().named(host).map_or_else(|| Certificate::new(host), |record| (**record).clone());
            change(&mut record);
            Ok(tx.put(record)?)
        });
        update.await
    }

    pub async fn remove_certificate(&self, record: &Certificate) -> Result<(), ControlError> {
        self.inner.store.update(|tx| Ok(tx.remove::<Certificate>(&record.id)?)).await
    }
}

fn check_acme(settings: &AcmeSettings) -> Result<(), String> {
    if !is_mailbox(&settings.email) || !settings.email.contains('@') {
        return Err(format!("invalid mail address {:?}", settings.email));
    }
    if !settings.directory.starts_with("https://") {
        return Err(format!("invalid directory {:?}: expected https://…", settings.directory));
    }
    match settings.dns_command.as_ref().filter(|command| !command.starts_with('/')) {
        Some(command) => Err(format!("invalid DNS command {command:?}: expected the absolute path of a program")),
        None => Ok(()),
    }
}

fn total_load(reports: &Reports, service: &str) -> ServiceLoad {
    let loads = reports.values().filter_map(|report| report.load.get(service));
    loads.fold(ServiceLoad::default(), |sum, load| ServiceLoad {
        open: sum.open.saturating_add(load.open),
        total: sum.total.wrapping_add(load.total),
        error: sum.error.or_else(|| load.error.clone()),
    })
}

struct RouteView<'a> {
    tables: &'a Tables,
    reports: &'a Reports,
    own: &'a NodeId,
    now: Timestamp,
}

impl RouteView<'_> {
    fn summary(&self, routed: &RoutedService, route: &Route, hosts: &BTreeMap<String, RouteTls>) -> RouteSummary {
        let failure = |(node, report): (&NodeId, &ProxyReport)| {
            Some(format!("node {}: {}", node_name(self.tables, node), report.error.as_ref()?))
        };
        let mut summary = RouteSummary {
            host: route.host.clone(),
            path: route.path.clone(),
            service: routed.name.clone(),
            port: route.port,
            ready_tasks: routed.backends.len(),
            proxy_error: self.reports.iter().find_map(failure),
            task_error: total_load(self.reports, &routed.name).error,
            serving_nodes: self.reports.values().filter(|report| report.load.contains_key(&routed.name)).count(),
            ..RouteSummary::default()
        };
        // The error of a host that only redirects is shown with its route.
        for (host, _) in route.hosts().collect::<Vec<_>>().into_iter().rev() {
            let (source, expires, error) = self.certificate(host, &hosts[host]);
            (summary.certificate, summary.expires) = (source.to_owned(), expires);
            summary.certificate_error = error.or(summary.certificate_error.take());
        }
        let report = self.reports.get(self.own);
        let (scheme, usual, port) = match summary.certificate.is_empty() {
            true => ("http", 80, report.map(|report| report.http_port)),
            false => ("https", 443, report.map(|report| report.https_port)),
        };
        let port = port.filter(|port| *port != usual).map(|port| format!(":{port}")).unwrap_or_default();
        summary.url = format!("{scheme}://{}{port}{}/", route.host, route.path);
        summary
    }

    /// Returns the source of a host's certificate, its end, and what is wrong with it.
    fn certificate(&self, host: &str, tls: &RouteTls) -> (&'static str, Option<Timestamp>, Option<String>) {
        let record = self.tables.certificates().named(host);
        let expires = record.and_then(|record| Some(record.issued.as_ref()?.expires));
        let error =
            record.and_then(|record| Some(format!("cannot get a certificate for {host}: {}", record.error.as_ref()?)));
        let has_acme = self.tables.automation().is_some_and(|automation| automation.acme.is_some());
        let expiring = |expires: Option<Timestamp>, advice: &str| {
            let soon = expires.filter(|at| at.duration_since(self.now) < EXPIRY_WARNING)?;
            Some(format!("the certificate of {host} is only valid until {soon}; {advice}"))
        };
        match tls {
            RouteTls::Local => ("local", expires, error),
            RouteTls::Auto if has_acme => ("acme", expires, error),
            RouteTls::Auto if expires.is_some() => {
                ("acme", expires, expiring(expires, "hoist route acme turns renewals on"))
            }
            RouteTls::Auto | RouteTls::Off => ("", None, None),
            RouteTls::Secret(id) => {
                let secret = id.parse().ok().and_then(|id| self.tables.secrets().get(&id));
                let expires = secret.and_then(|secret| Some(SiteCertificate::from_pem(&secret.data).ok()?.not_after));
                ("secret", expires, expiring(expires, "replace its secret"))
            }
        }
    }
}
