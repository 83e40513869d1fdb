//! Decides which certificate serves each host, and which hosts need one of their own.
//!
//! The table of the proxies, the list of routes and the orders all follow from [`HostCertificates`], so they agree.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
};

use hoist_link::site::SiteCertificate;
use hoist_proto::{
    clock::Timestamp,
    spec::{
        AcmeSettings, Certificate, CertificateIssuer, IssuedCertificate, PauseEnd, PauseScope, Route, RouteTable,
        RouteTls, SecretText, ServedCertificate,
    },
};
use hoist_store::Tables;
use jiff::SignedDuration;

use super::{files::RouteFiles, owners};

/// Hosts stop relying on a wildcard's certificate in the last tenth of its lifetime, but no earlier than this.
const MAX_WILDCARD_MARGIN: SignedDuration = SignedDuration::from_hours(7 * 24);
/// How long, and for how many orders, hosts wait for a wildcard's certificate.
const MAX_WILDCARD_WAIT: SignedDuration = SignedDuration::from_mins(15);
const MAX_WILDCARD_ATTEMPTS: u32 = 2;

/// Sets the certificates, the challenges and the hosts that await a certificate.
pub(super) fn fill(tables: &Tables, hosts: &BTreeMap<String, RouteTls>, table: &mut RouteTable) {
    let certificates = HostCertificates::new(tables, hosts);

    for (host, tls) in hosts {
        let record = certificates.record(host);
        table.challenges.extend(record.and_then(|record| record.challenge.clone()));

        let trusted = |pem: &SecretText| ServedCertificate { pem: pem.clone(), redirects: true };
        let local = || Some(ServedCertificate { pem: record?.local_certificate()?.pem.clone(), redirects: false });
        let served = match tls {
            RouteTls::Off => None,
            RouteTls::Local => local().or_else(|| Some(trusted(&record?.acme_certificate()?.pem))),
            RouteTls::Secret(id) => secret(tables, id).as_ref().map(trusted),
            RouteTls::Auto => match certificates.choose(host) {
                Some(Choice::Own(issued)) => Some(trusted(&issued.pem)),
                Some(Choice::Leftover(wildcard)) => Some(trusted(&wildcard.pem)),
                // The proxy finds it under the wildcard's name.
                Some(Choice::Wildcard(_)) => continue,
                None => local(),
            },
        };

        let needs_redirect = match tls {
            RouteTls::Auto => certificates.settings.is_some(),
            RouteTls::Secret(_) => true,
            RouteTls::Local | RouteTls::Off => false,
        };
        if needs_redirect && !served.as_ref().is_some_and(|served| served.redirects) {
            table.awaiting_certificate.insert(host.clone());
        }
        table.certificates.extend(served.map(|served| (host.clone(), served)));
    }
}

/// What the leader has to obtain and to keep.
#[derive(Debug, Default)]
pub struct CertificateNeeds {
    /// All routed hosts.
    pub hosts: BTreeMap<String, RouteTls>,
    /// The hosts that need a certificate of their own from the ACME authority.
    pub ordered: BTreeSet<String>,
    /// The values of [`Certificate::spare`], by wildcard.
    pub spares: BTreeMap<String, SecretText>,
}

/// The certificate of a host with `tls: auto`.
pub(crate) enum Choice<'a> {
    Own(&'a IssuedCertificate),
    Wildcard(&'a WildcardCertificate),
    /// No route has it any more. It serves until the host has its own.
    Leftover(&'a WildcardCertificate),
}

pub(crate) struct WildcardCertificate {
    pub name: String,
    /// `None` for a secret.
    pub issuer: Option<CertificateIssuer>,
    pub expires: Timestamp,
    reliable_until: Timestamp,
    pem: SecretText,
}

pub(crate) struct HostCertificates<'a> {
    tables: &'a Tables,
    hosts: &'a BTreeMap<String, RouteTls>,
    settings: Option<&'a AcmeSettings>,
    routed: BTreeMap<String, WildcardCertificate>,
    leftovers: BTreeMap<String, WildcardCertificate>,
    /// The projects that route each host.
    projects: OnceCell<BTreeMap<String, BTreeSet<String>>>,
}

impl<'a> HostCertificates<'a> {
    pub(crate) fn new(tables: &'a Tables, hosts: &'a BTreeMap<String, RouteTls>) -> Self {
        let settings = tables.automation().and_then(|automation| automation.acme.as_ref());
        let mut this = Self {
            tables,
            hosts,
            settings,
            routed: BTreeMap::new(),
            leftovers: BTreeMap::new(),
            projects: OnceCell::new(),
        };

        let names: BTreeSet<String> = this.automatic_hosts().filter_map(|host| Route::wildcard_of(host)).collect();
        for name in names {
            let record = this.record(&name);
            let ordered = || {
                let issued = record?.acme_certificate()?;
                WildcardCertificate::read(&name, issued.pem.clone(), Some(issued.issuer.clone()))
            };
            let routed = match hosts.get(&name) {
                Some(RouteTls::Auto) => ordered(),
                Some(RouteTls::Secret(id)) => {
                    secret(tables, id).and_then(|pem| WildcardCertificate::read(&name, pem, None))
                }
                Some(RouteTls::Local | RouteTls::Off) | None => None,
            };

            if let Some(certificate) = routed {
                this.routed.insert(name, certificate);
            } else if settings.is_some() {
                let spare = record.and_then(|record| WildcardCertificate::read(&name, record.spare.clone()?, None));
                let leftover = spare.or_else(ordered);
                this.leftovers.extend(leftover.map(|certificate| (name, certificate)));
            }
        }
        this
    }

    /// Returns the certificate that clients trust for a host with `tls: auto`, if there is one.
    pub(crate) fn choose(&self, host: &str) -> Option<Choice<'_>> {
        let own = self.record(host).and_then(Certificate::acme_certificate);
        let Some(name) = self.usable_wildcard(host) else { return own.map(Choice::Own) };
        let Some(wildcard) = self.routed.get(&name) else {
            return own.map(Choice::Own).or_else(|| self.leftovers.get(&name).map(Choice::Leftover));
        };

        // The one that lasts longer is valid whenever the other is, so the table does not depend on the time.
        let rank = |issuer, expires| (self.is_current(issuer), expires);
        let wildcard_rank = rank(wildcard.issuer.as_ref(), wildcard.expires);
        let better = own.filter(|own| rank(Some(&own.issuer), own.expires) > wildcard_rank);
        Some(better.map_or(Choice::Wildcard(wildcard), Choice::Own))
    }

    /// Returns the wildcard whose certificate, present or expected, saves a host with `tls: auto` its own order.
    pub(crate) fn covering_wildcard(&self, host: &str, now: Timestamp) -> Option<String> {
        self.usable_wildcard(host).filter(|name| {
            let present = self.routed.get(name).filter(|wildcard| self.is_current(wildcard.issuer.as_ref()));
            present.is_some_and(|wildcard| now < wildcard.reliable_until) || self.is_expected(name, now)
        })
    }

    pub(crate) fn needs(&self, now: Timestamp) -> CertificateNeeds {
        let mut needs = CertificateNeeds { hosts: self.hosts.clone(), ..CertificateNeeds::default() };
        if self.settings.is_none() {
            return needs;
        }

        for host in self.automatic_hosts() {
            if self.covering_wildcard(host, now).is_none() {
                needs.ordered.insert(host.clone());
            }
            if let Some(Choice::Wildcard(wildcard) | Choice::Leftover(wildcard)) = self.choose(host)
                && wildcard.issuer.is_none()
                && wildcard.expires > now
            {
                needs.spares.entry(wildcard.name.clone()).or_insert_with(|| wildcard.pem.clone());
            }
        }

        // A host with only some paths takes the source of its wildcard, and is `auto` again when that goes.
        for (host, tls) in self.hosts {
            if let RouteTls::Secret(id) = tls
                && let Some(name) = Route::wildcard_of(host).filter(|name| self.hosts.get(name) == Some(tls))
            {
                needs.spares.extend(secret(self.tables, id).map(|pem| (name, pem)));
            }
        }
        needs
    }

    /// Another project's secret, which clients may not trust, does not displace a certificate that a host already has.
    fn usable_wildcard(&self, host: &str) -> Option<String> {
        let name = Route::wildcard_of(host)?;
        let is_secret = matches!(self.hosts.get(&name), Some(RouteTls::Secret(_)));
        let has_own = self.settings.is_some() && self.record(host).and_then(Certificate::acme_certificate).is_some();

        (!is_secret || !has_own || self.have_same_projects(host, &name)).then_some(name)
    }

    fn have_same_projects(&self, one: &str, other: &str) -> bool {
        let projects = self.projects.get_or_init(|| {
            let mut projects: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
            for owner in owners::served(self.tables) {
                for (host, _) in owner.routes.iter().flat_map(Route::hosts) {
                    projects.entry(host.clone()).or_default().insert(owner.project.to_owned());
                }
            }
            projects
        });
        projects.get(one) == projects.get(other)
    }

    /// Returns whether a wildcard's order is likely to succeed soon.
    fn is_expected(&self, name: &str, now: Timestamp) -> bool {
        let can_order = self.settings.is_some_and(|settings| settings.dns_command.is_some());
        let is_stuck = |record: &Certificate| {
            let pause = record.active_pause(now).filter(|pause| pause.scope == PauseScope::Host);
            let is_paused = pause.is_some_and(|pause| match pause.end {
                PauseEnd::Requested(end) | PauseEnd::Backoff(end) => end.duration_since(now) > MAX_WILDCARD_WAIT,
                PauseEnd::Never => true,
            });
            let is_slow = record.order.iter().any(|order| now.duration_since(order.created) > MAX_WILDCARD_WAIT);
            is_paused || is_slow || record.attempts > MAX_WILDCARD_ATTEMPTS
        };

        can_order && self.hosts.get(name) == Some(&RouteTls::Auto) && !self.record(name).is_some_and(is_stuck)
    }

    /// Returns `false` for an authority that has been replaced, such as one for staging.
    fn is_current(&self, issuer: Option<&CertificateIssuer>) -> bool {
        match (issuer, self.settings) {
            (Some(CertificateIssuer::Acme(directory)), Some(settings)) => *directory == settings.directory,
            _ => true,
        }
    }

    fn automatic_hosts(&self) -> impl Iterator<Item = &String> {
        self.hosts.iter().filter(|(_, tls)| **tls == RouteTls::Auto).map(|(host, _)| host)
    }

    fn record(&self, host: &str) -> Option<&'a Certificate> {
        self.tables.certificates().named(host).map(|record| &**record)
    }
}

impl WildcardCertificate {
    fn read(name: &str, pem: SecretText, issuer: Option<CertificateIssuer>) -> Option<Self> {
        let parsed = SiteCertificate::from_pem(pem.0.as_bytes()).ok()?;
        let margin = (parsed.not_after.duration_since(parsed.not_before) / 10).min(MAX_WILDCARD_MARGIN);

        Some(Self {
            name: name.to_owned(),
            issuer,
            expires: parsed.not_after,
            reliable_until: parsed.not_after - margin,
            pem,
        })
    }
}

fn secret(tables: &Tables, id: &str) -> Option<SecretText> {
    Some(SecretText(String::from_utf8_lossy(&RouteFiles::stored(tables).secret(id)?.data).into()))
}

#[cfg(test)]
mod tests {
    use hoist_link::site;
    use hoist_proto::spec::Automation;
    use hoist_store::StoreError;

    use super::*;
    use crate::testing::TestControlPlane;

    const DIRECTORY: &str = "https://ca.test/dir";
    const HOST: &str = "a.shop.test";
    const WILDCARD: &str = "*.shop.test";

    fn day(number: i64) -> Timestamp {
        Timestamp::UNIX_EPOCH + SignedDuration::from_hours(24 * (20_000 + number))
    }

    fn ordered_on(start: i64, host: &str) -> Certificate {
        let pem = SecretText(site::issue(&site::new_authority("test", day(0)).unwrap(), host, day(start)).unwrap());
        let issuer = CertificateIssuer::Acme(DIRECTORY.into());
        let issued = IssuedCertificate { pem, issuer, expires: day(start + 90), renew_at: day(start + 60) };
        Certificate { issued: Some(issued), ..Certificate::new(host) }
    }

    /// Returns the table for hosts with `tls: auto`, and whether [`HOST`] needs its own certificate.
    async fn outcome(hosts: &[&str], records: &[Certificate], today: i64) -> (RouteTable, bool) {
        let world = TestControlPlane::new(1).await;
        let dns_command = Some("/dns".into());
        let acme =
            AcmeSettings { email: String::new(), directory: DIRECTORY.into(), external_account: None, dns_command };
        let hosts = hosts.iter().map(|host| (host.to_string(), RouteTls::Auto)).collect();

        let update = world.store.update(|tx| {
            tx.put(Automation { acme: Some(acme), ..Automation::new(tx.cluster().unwrap().id.clone()) })?;
            records.iter().try_for_each(|record| tx.put(record.clone()))?;

            let mut table = RouteTable::default();
            fill(tx, &hosts, &mut table);
            Ok::<_, StoreError>((table, HostCertificates::new(tx, &hosts).needs(day(today)).ordered.contains(HOST)))
        });
        update.await.unwrap()
    }

    #[tokio::test]
    async fn a_host_waits_for_the_order_of_its_wildcard_unless_that_keeps_failing() {
        for (attempts, expected) in [(1, false), (3, true)] {
            let (table, orders) =
                outcome(&[HOST, WILDCARD], &[Certificate { attempts, ..Certificate::new(WILDCARD) }], 0).await;
            assert!(table.awaiting_certificate.contains(HOST));
            assert_eq!(orders, expected);
        }
    }

    #[tokio::test]
    async fn a_wildcard_that_cannot_be_renewed_covers_one_label_until_shortly_before_it_expires() {
        let records = [Certificate { attempts: 9, ..ordered_on(0, WILDCARD) }];
        for (today, expected) in [(82, false), (84, true)] {
            let (table, orders) = outcome(&[HOST, WILDCARD, "b.a.shop.test", "shop.test"], &records, today).await;
            assert_eq!(Vec::from_iter(table.awaiting_certificate), ["b.a.shop.test", "shop.test"]);
            assert_eq!(orders, expected);
        }
    }

    #[tokio::test]
    async fn a_covered_host_serves_its_own_certificate_only_if_that_lasts_longer() {
        for (start, expected) in [(-10, false), (10, true)] {
            let (table, _) = outcome(&[HOST, WILDCARD], &[ordered_on(0, WILDCARD), ordered_on(start, HOST)], 20).await;
            assert_eq!(table.certificates.contains_key(HOST), expected);
        }
    }

    #[tokio::test]
    async fn a_removed_wildcard_serves_a_host_while_its_own_certificate_is_ordered() {
        let (table, orders) = outcome(&[HOST], &[ordered_on(0, WILDCARD)], 1).await;
        assert_eq!(Vec::from_iter(table.certificates.keys()), [HOST]);
        assert!(orders && table.awaiting_certificate.is_empty());
    }
}
