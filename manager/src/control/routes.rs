//! Routes for clients, and for the crate `hoist-automation`, which obtains their certificates.

use std::{collections::BTreeMap, sync::Arc};

use hoist_link::site::{self, SiteCertificate};
use hoist_proto::{
    clock::Timestamp,
    id::NodeId,
    protocol::Protocol,
    spec::{
        AcmePause, AcmeSettings, Certificate, PauseEnd, PauseScope, ProxyReport, Route, RouteSummary, RouteTable,
        RouteTls, RoutedService, SecretText, ServiceLoad, is_mailbox,
    },
};
use hoist_store::{Tables, Tx};
use jiff::SignedDuration;
use tokio::sync::watch;

use super::{ControlApi, ControlError, notifications::change_automation};
use crate::{
    protocol_version,
    routes::{self, CertificateNeeds, Choice, HostCertificates, RouteSnapshot, ServingState},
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
        let reports = self.inner.routes.reports().borrow().clone();
        let containers = routed_containers(&reports);
        let now = self.inner.store.clock().now();

        self.inner.store.view(|tables| {
            let hosts = routes::tls_sources(tables, &containers);
            let pauses = tables.certificates().iter().filter_map(|record| record.active_pause(now));
            let view = RouteView {
                tables,
                hosts: &hosts,
                certificates: HostCertificates::new(tables, &hosts),
                shared_pause: pauses.filter(|pause| pause.scope != PauseScope::Host).max_by_key(|pause| pause.scope),
                reports: &reports,
                own: &self.inner.node,
                now,
            };

            let services = routes::served_services(tables).into_iter().map(|served| (served.routed, served.state));
            let containers = containers.into_iter().map(|routed| (routed, ServingState::Running));
            let mut summaries = Vec::new();
            for (routed, state) in services.chain(containers) {
                summaries.extend(routed.routes.iter().map(|route| view.summary(&routed, route, state)));
            }
            summaries.sort_by(|a, b| (&a.host, &a.path).cmp(&(&b.host, &b.path)));
            summaries
        })
    }

    /// Waits a few seconds at most, until the proxies serve the routes as they are now, with their local certificates.
    pub async fn wait_for_routes(&self) {
        let mut wanted = self.inner.store.view(routes::served_services);
        wanted.retain(|served| served.state != ServingState::Stopped);
        let hosts = self.inner.store.view(|tables| routes::tls_sources(tables, &[]));

        let is_complete = |table: &RouteTable| {
            let has_local = |host| table.certificates.get(host).is_some_and(|served| !served.redirects);
            wanted.iter().all(|served| table.services.contains(&served.routed))
                && hosts.iter().all(|(host, tls)| *tls != RouteTls::Local || has_local(host))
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

    /// Reads the hosts and their certificates at one time. A snapshot's hosts may name a secret that has been replaced.
    pub fn certificate_needs(&self) -> CertificateNeeds {
        let containers = routed_containers(&self.proxy_reports().borrow());
        let now = self.inner.store.clock().now();
        self.inner.store.view(|tables| {
            HostCertificates::new(tables, &routes::with_endpoint(tables, routes::tls_sources(tables, &containers)))
                .needs(now)
        })
    }

    /// Turns the ordering of certificates on or off. Certificates that exist stay.
    #[hoist_toolbox::boxed]
    pub async fn set_acme(&self, settings: Option<AcmeSettings>) -> Result<(), ControlError> {
        settings.iter().try_for_each(check_acme).map_err(ControlError::Refused)?;
        let update = self.inner.store.update(|tx| {
            require_routes(tx)?;
            let before = tx.automation().and_then(|automation| automation.acme.as_ref());
            let keeps_account =
                before.zip(settings.as_ref()).is_some_and(|(before, after)| is_same_account(before, after));
            change_automation(tx, |automation| {
                automation.acme_account.take_if(|_| !keeps_account);
                automation.acme.clone_from(&settings);
            })?;

            // A user who has corrected the settings, or the DNS records, should only wait if the authority asks for it.
            let waiting = tx.certificates().iter().filter(|record| record.retry_at.is_some() || record.pause.is_some());
            for id in waiting.map(|record| record.id.clone()).collect::<Vec<_>>() {
                tx.modify::<Certificate>(&id, |record| {
                    record.attempts = 0;
                    record.retry_at = None;
                    record.pause.take_if(|pause| !keeps_account || !matches!(pause.end, PauseEnd::Requested(_)));
                    record.error.take_if(|_| record.pause.is_none());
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

/// An external account is only needed to register, so a command that omits it means the same account.
fn is_same_account(before: &AcmeSettings, after: &AcmeSettings) -> bool {
    before.directory == after.directory
        && (after.external_account.is_none() || before.external_account == after.external_account)
}

fn routed_containers(reports: &Reports) -> Vec<RoutedService> {
    reports.values().flat_map(|report| report.containers.iter().cloned()).collect()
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
    hosts: &'a BTreeMap<String, RouteTls>,
    certificates: HostCertificates<'a>,
    /// A pause that holds up the orders of all hosts.
    shared_pause: Option<&'a AcmePause>,
    reports: &'a Reports,
    own: &'a NodeId,
    now: Timestamp,
}

#[derive(Default)]
struct CertificateStatus {
    source: &'static str,
    expires: Option<Timestamp>,
    error: Option<String>,
}

impl RouteView<'_> {
    fn summary(&self, routed: &RoutedService, route: &Route, state: ServingState) -> RouteSummary {
        let is_stopped = state == ServingState::Stopped;
        let failure = |(node, report): (&NodeId, &ProxyReport)| {
            Some(format!("node {}: {}", node_name(self.tables, node), report.error.as_ref()?))
        };
        let mut summary = RouteSummary {
            host: route.host.clone(),
            path: route.path.clone(),
            service: routed.name.clone(),
            port: route.port,
            ready_tasks: routed.backends.len(),
            is_asleep: state == ServingState::Asleep,
            is_stopped,
            in_maintenance: self
                .tables
                .automation()
                .is_some_and(|automation| automation.maintenance.contains(&route.host)),
            proxy_error: self.reports.iter().find_map(failure),
            task_error: total_load(self.reports, &routed.name).error.filter(|_| !is_stopped),
            serving_nodes: self.reports.values().filter(|report| report.load.contains_key(&routed.name)).count(),
            ..RouteSummary::default()
        };

        let status = self.certificate(&route.host);
        summary.certificate = status.source.to_owned();
        summary.expires = status.expires;
        // The error of a host that only redirects is shown with its route.
        summary.certificate_error =
            status.error.or_else(|| route.redirect_from.iter().find_map(|host| self.certificate(host).error));

        let report = self.reports.get(self.own);
        let (scheme, usual, port) = match summary.certificate.is_empty() {
            true => ("http", 80, report.map(|report| report.http_port)),
            false => ("https", 443, report.map(|report| report.https_port)),
        };
        let port = port.filter(|port| *port != usual).map(|port| format!(":{port}")).unwrap_or_default();
        summary.url = format!("{scheme}://{}{port}{}/", route.host, route.path);
        summary
    }

    fn certificate(&self, host: &str) -> CertificateStatus {
        match self.hosts.get(host) {
            None | Some(RouteTls::Off) => CertificateStatus::default(),
            Some(RouteTls::Auto) => self.automatic_certificate(host),
            Some(RouteTls::Local) => {
                let record = self.tables.certificates().named(host);
                let expires = record.and_then(|record| Some(record.local_certificate()?.expires));
                let why = record.and_then(|record| record.error.as_ref()).filter(|_| expires.is_none());
                let error = why.map(|why| format!("cannot get a certificate for {host}: {why}"));
                CertificateStatus { source: "local", expires, error }
            }
            Some(RouteTls::Secret(id)) => {
                let secret = id.parse().ok().and_then(|id| self.tables.secrets().get(&id));
                let expires = secret.and_then(|secret| Some(SiteCertificate::from_pem(&secret.data).ok()?.not_after));
                CertificateStatus {
                    source: "secret",
                    expires,
                    error: self.expiry_warning(host, expires, "replace its secret"),
                }
            }
        }
    }

    fn automatic_certificate(&self, host: &str) -> CertificateStatus {
        let has_acme = self.tables.automation().is_some_and(|automation| automation.acme.is_some());
        let choice = self.certificates.choose(host);
        let (source, expires) = match &choice {
            Some(Choice::Own(issued)) => ("acme", Some(issued.expires)),
            Some(Choice::Wildcard(wildcard) | Choice::Leftover(wildcard)) => {
                (if wildcard.issuer.is_some() { "acme" } else { "secret" }, Some(wildcard.expires))
            }
            None if has_acme => ("acme", None),
            None => return CertificateStatus::default(),
        };

        let error = match self.certificates.covering_wildcard(host, self.now) {
            Some(wildcard) if choice.is_none() => self.order_error(&wildcard),
            // The wildcard's own route reports its problems, once for all hosts.
            Some(_) => None,
            None if has_acme => self.order_error(host),
            None => self.expiry_warning(host, expires, "hoist route acme turns renewals on"),
        };
        CertificateStatus { source, expires, error }
    }

    /// Returns why a host's certificate is not obtained or renewed, and when that is tried again.
    fn order_error(&self, host: &str) -> Option<String> {
        let record = self.tables.certificates().named(host);
        let is_due =
            record.and_then(|record| record.acme_certificate()).is_none_or(|issued| issued.renew_at <= self.now);
        let has_order = record.is_some_and(|record| record.order.is_some());
        let shared = self.shared_pause.filter(|pause| is_due && (!has_order || pause.scope == PauseScope::Authority));

        let why = record.and_then(|record| record.error.as_ref()).or(shared.map(|pause| &pause.reason))?;
        let pause = record.and_then(|record| record.active_pause(self.now)).or(shared);
        let next = match pause.map(|pause| pause.end) {
            Some(PauseEnd::Requested(end)) => format!("; the authority asks to wait until {end:.0}"),
            Some(PauseEnd::Never) => "; run hoist route acme --email again to retry".to_owned(),
            Some(PauseEnd::Backoff(_)) | None => String::new(),
        };
        Some(format!("cannot get a certificate for {host}: {why}{next}"))
    }

    fn expiry_warning(&self, host: &str, expires: Option<Timestamp>, advice: &str) -> Option<String> {
        let soon = expires.filter(|at| at.duration_since(self.now) < EXPIRY_WARNING)?;
        Some(format!("the certificate of {host} is only valid until {soon}; {advice}"))
    }
}
