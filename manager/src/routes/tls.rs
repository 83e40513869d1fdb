//! Decides where the certificate of a host comes from, which several projects may share.
//!
//! One project decides. The others leave `tls` out, or choose the same.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use hoist_link::site::SiteCertificate;
use hoist_proto::spec::{Route, RouteTls, RoutedService};
use hoist_store::Tables;

use super::{
    files::RouteFiles,
    owners::{self, RouteOwner},
};

#[derive(Debug, thiserror::Error)]
#[error(
    "cannot route {host} to service {service} with tls {}: service {owner} serves that host with {}, and a host has one certificate; {}",
    keyword(.wanted),
    describe(.present),
    remedy(.wanted)
)]
pub(crate) struct TlsConflict {
    host: String,
    service: String,
    wanted: RouteTls,
    owner: String,
    present: RouteTls,
}

fn keyword(tls: &RouteTls) -> &'static str {
    match tls {
        RouteTls::Auto => "auto",
        RouteTls::Local => "local",
        RouteTls::Off => "off",
        RouteTls::Secret(_) => "from a secret",
    }
}

fn describe(tls: &RouteTls) -> String {
    if is_secret(tls) { "its own certificate".to_owned() } else { format!("tls {}", keyword(tls)) }
}

fn remedy(wanted: &RouteTls) -> &'static str {
    match wanted {
        RouteTls::Auto => "choose the same tls",
        _ => "remove tls from this route, or change it in that service first",
    }
}

fn is_secret(tls: &RouteTls) -> bool {
    matches!(tls, RouteTls::Secret(_))
}

fn strength(tls: &RouteTls) -> u8 {
    match tls {
        RouteTls::Auto => 0,
        RouteTls::Off => 1,
        RouteTls::Local => 2,
        RouteTls::Secret(_) => 3,
    }
}

/// What one project wants for a host.
#[derive(Debug, Clone)]
struct TlsChoice<'a> {
    project: &'a str,
    service: &'a str,
    /// The position of its first service among all routed ones, which are sorted by age.
    seniority: usize,
    tls: RouteTls,
    /// Whether one of its routes names a source.
    is_explicit: bool,
    has_all_paths: bool,
}

/// The choices for each host, the oldest project first.
struct TlsChoices<'a> {
    files: RouteFiles<'a>,
    hosts: BTreeMap<&'a String, Vec<TlsChoice<'a>>>,
}

impl<'a> TlsChoices<'a> {
    fn new(files: RouteFiles<'a>, owners: &'a [RouteOwner<'a>]) -> Self {
        let mut choices = Self { files, hosts: BTreeMap::new() };
        for (seniority, owner) in owners.iter().enumerate() {
            for route in &owner.routes {
                for (host, tls) in route.hosts() {
                    let is_explicit = route.tls != RouteTls::Auto;
                    let has_all_paths = route.path.is_empty() || *host != route.host;
                    let RouteOwner { project, name: service, .. } = *owner;
                    choices.add(host, TlsChoice { project, service, seniority, tls, is_explicit, has_all_paths });
                }
            }
        }
        choices
    }

    /// Within a project the strongest source wins, and the newest of its secrets, so that `up SERVICE` renews a certificate.
    fn add(&mut self, host: &'a String, choice: TlsChoice<'a>) {
        let files = self.files;
        let rank = |tls: &RouteTls| match tls {
            RouteTls::Secret(id) => (strength(tls), files.secret(id).map(|secret| secret.meta.created)),
            _ => (strength(tls), None),
        };

        let choices = self.hosts.entry(host).or_default();
        let Some(known) = choices.iter_mut().find(|known| known.project == choice.project) else {
            return choices.push(choice);
        };
        known.is_explicit |= choice.is_explicit;
        known.has_all_paths |= choice.has_all_paths;
        if rank(&choice.tls) > rank(&known.tls) {
            known.service = choice.service;
            known.tls = choice.tls;
        }
    }

    /// Returns the wildcard whose routes get the paths that the host's own ones leave.
    fn fallback(&self, host: &String) -> Option<String> {
        Route::wildcard_of(host).filter(|_| !self.hosts[host].iter().any(|choice| choice.has_all_paths))
    }

    /// Returns the choices for a host, with those of other projects for its wildcard.
    fn of(&self, host: &String, wildcard: Option<&String>) -> Vec<&TlsChoice<'a>> {
        let own = || self.hosts.get(host).into_iter().flatten();
        let of_wildcard = wildcard.and_then(|wildcard| self.hosts.get(wildcard)).into_iter().flatten();
        let foreign = of_wildcard.filter(|choice| own().all(|own| own.project != choice.project));

        let mut choices: Vec<_> = own().chain(foreign).collect();
        choices.sort_by_key(|choice| choice.seniority);
        choices
    }

    /// Returns the strongest explicit choice, unless that would weaken the default of the oldest project.
    fn winner<'c>(&self, choices: &[&'c TlsChoice<'a>]) -> Option<&'c TlsChoice<'a>> {
        let oldest = *choices.first()?;
        let explicit = choices.iter().copied().filter(|choice| choice.is_explicit);
        let strongest = explicit.min_by_key(|choice| Reverse(strength(&choice.tls)));

        let other = strongest.filter(|choice| choice.tls != oldest.tls);
        Some(other.filter(|choice| oldest.is_explicit || !self.is_below_auto(&choice.tls)).unwrap_or(oldest))
    }

    fn source(&self, host: &String) -> RouteTls {
        let mut choices = self.of(host, self.fallback(host).as_ref());

        // A wildcard lends its certificate, but takes none away.
        let is_own = |choice: &TlsChoice<'_>| self.hosts[host].iter().any(|own| own.project == choice.project);
        choices.retain(|choice| is_own(choice) || !self.is_below_auto(&choice.tls));
        self.winner(&choices).map(|winner| winner.tls.clone()).unwrap_or_default()
    }

    fn has_acme(&self) -> bool {
        self.files.tables.automation().is_some_and(|automation| automation.acme.is_some())
    }

    fn is_below_auto(&self, tls: &RouteTls) -> bool {
        *tls == RouteTls::Off || *tls == RouteTls::Local && self.has_acme()
    }

    /// Each project has its own copy of a secret.
    fn is_same(&self, one: &RouteTls, other: &RouteTls) -> bool {
        let leaf = |id: &str| Some(SiteCertificate::from_pem(&self.files.secret(id)?.data).ok()?.leaf().clone());
        match (one, other) {
            (RouteTls::Secret(one), RouteTls::Secret(other)) if one != other => leaf(one) == leaf(other),
            _ => one == other,
        }
    }

    /// Returns the choice of another project that `own`, which is among `after`, contradicts.
    fn opponent<'c>(
        &self,
        own: &TlsChoice<'a>,
        before: &[&'c TlsChoice<'a>],
        after: &[&'c TlsChoice<'a>],
    ) -> Option<&'c TlsChoice<'a>> {
        if let Some(earlier) = before.iter().find(|earlier| earlier.project == own.project) {
            // Projects renew their copies of a certificate one after the other.
            let is_renewal = is_secret(&earlier.tls) && is_secret(&own.tls);
            if is_renewal || earlier.tls == own.tls || !own.is_explicit {
                return None;
            }
        }

        let present = self.winner(before)?;
        let wanted = if own.is_explicit { &own.tls } else { &self.winner(after)?.tls };
        if self.is_same(&present.tls, wanted) {
            return None;
        }

        // A site returns after its `down`, and takes no HTTPS from the paths that others have added.
        let returns = own.has_all_paths
            && present.tls == RouteTls::Auto
            && (!self.has_acme() || is_secret(wanted))
            && !before.iter().any(|choice| choice.has_all_paths);
        let had_site = before.iter().any(|earlier| earlier.project == own.project && earlier.has_all_paths);
        let secures_own_site = had_site && !self.is_below_auto(wanted);
        if present.project != own.project && !returns && !secures_own_site {
            return Some(present);
        }

        // Age alone does not let a project decide for a site to which it has only added a path.
        let objects = |other: &TlsChoice<'_>| other.is_explicit || other.has_all_paths && !present.is_explicit;
        let mut others = after.iter().copied().filter(|other| other.project != own.project);
        others.find(|other| objects(other) && !self.is_same(&other.tls, wanted))
    }
}

/// Returns all routed hosts with the sources of their certificates. The labels of `containers` only decide for hosts that no
/// service has.
pub(crate) fn tls_sources(tables: &Tables, containers: &[RoutedService]) -> BTreeMap<String, RouteTls> {
    let owners = owners::served(tables);
    let choices = TlsChoices::new(RouteFiles::stored(tables), &owners);
    let mut sources: BTreeMap<_, _> =
        choices.hosts.keys().map(|host| ((*host).clone(), choices.source(host))).collect();

    for (host, tls) in containers.iter().flat_map(|container| &container.routes).flat_map(Route::hosts) {
        sources.entry(host.clone()).or_insert(tls);
    }
    sources
}

/// Refuses a change with which one of these projects would decide on another one's certificate.
pub(super) fn check<'a>(
    files: RouteFiles<'a>,
    before: &'a [RouteOwner<'a>],
    after: &'a [RouteOwner<'a>],
    projects: &BTreeSet<&str>,
) -> Result<(), Box<TlsConflict>> {
    let before = TlsChoices::new(files, before);
    let after = TlsChoices::new(files, after);

    for host in after.hosts.keys() {
        let wildcard = after.fallback(host);
        let earlier = before.of(host, wildcard.as_ref());
        let choices = after.of(host, wildcard.as_ref());

        for own in choices.iter().filter(|choice| projects.contains(choice.project)) {
            let Some(other) = after.opponent(own, &earlier, &choices) else { continue };
            return Err(Box::new(TlsConflict {
                host: (*host).clone(),
                service: own.service.to_owned(),
                wanted: if own.is_explicit { own.tls.clone() } else { RouteTls::Auto },
                owner: other.service.to_owned(),
                present: other.tls.clone(),
            }));
        }
    }
    Ok(())
}
