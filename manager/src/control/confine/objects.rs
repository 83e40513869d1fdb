//! Whose a volume, a network, a secret, a service or a host is. Records and labels tell, and never names.

use std::collections::BTreeMap;

use hoist_proto::{
    label,
    spec::{Config, ProjectRole, ResourceKind, Route, Secret, ServiceSpec, name_fits},
};
use hoist_store::{RecordIndex, Tables};

use super::{FoundObjects, Review};
use crate::{
    control::{
        StoredFile,
        file_versions::{self, declared_name},
    },
    revisions, routes,
};

/// The networks that every node has.
const BUILT_IN_NETWORKS: [&str; 6] = ["bridge", "default", "host", "none", "ingress", ""];

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Owner {
    /// There is no such object.
    Nobody,
    Project(String),
    /// It belongs to no project.
    Admins,
}

impl Owner {
    fn of(project: Option<&String>) -> Self {
        project.cloned().map_or(Self::Admins, Self::Project)
    }
}

pub(super) fn owner(tables: &Tables, found: &FoundObjects, kind: ResourceKind, name: &str) -> Owner {
    let recorded = match kind {
        ResourceKind::Volume => tables.volumes().named(name).map(|volume| volume.project.as_ref()),
        _ if BUILT_IN_NETWORKS.contains(&name) => return Owner::Admins,
        _ => tables.networks().named(name).map(|network| {
            network.project.as_ref().or(network.spec.labels.get(label::PROJECT).filter(|_| !network.external))
        }),
    };
    let labelled = found.get(&(kind, name.to_owned())).map(Option::as_ref);
    // An anonymous volume has neither a record nor labels.
    let claim = tables.claims().by(RecordIndex::Source, name).next().filter(|_| kind == ResourceKind::Volume);
    let claimed = claim.map(|record| record.claim.project.as_ref());

    match recorded.flatten() {
        Some(project) => Owner::Project(project.clone()),
        None => labelled.or(recorded).or(claimed).map_or(Owner::Nobody, Owner::of),
    }
}

/// Returns whether users who are no admins may deploy a project, so that what it has must not pass for another's.
pub(in crate::control) fn is_under_rules(tables: &Tables, project: Option<&str>) -> bool {
    let entries = tables.access_rules().into_iter().flat_map(|rules| &rules.projects);
    let mut deployed = entries.filter(|(_, rule)| !rule.deploy.is_empty());
    project.is_some_and(|project| deployed.any(|(pattern, _)| name_fits(pattern, project)))
}

/// Returns the other project that has made a volume, if users who are no admins may deploy that project.
pub(in crate::control) fn confined_owner_of_volume(
    tables: &Tables,
    found: &FoundObjects,
    name: &str,
    asking: &str,
) -> Option<String> {
    match owner(tables, found, ResourceKind::Volume, name) {
        Owner::Project(project) if project != asking && is_under_rules(tables, Some(&project)) => Some(project),
        Owner::Project(_) | Owner::Nobody | Owner::Admins => None,
    }
}

/// Returns whether a container of the service may have this name.
fn has_container(spec: &ServiceSpec, name: &str) -> bool {
    let Some(origin) = &spec.compose else { return false };
    let separator = if origin.underscores { '_' } else { '-' };
    let number = name.strip_prefix(&format!("{}{separator}{}{separator}", origin.project, origin.service));

    match &origin.container_name {
        Some(given) => given == name,
        None => number.is_some_and(|number| number.parse::<u32>().is_ok()),
    }
}

fn first_container(spec: &ServiceSpec) -> Option<String> {
    let origin = spec.compose.as_ref()?;
    let separator = if origin.underscores { '_' } else { '-' };

    let numbered = || format!("{}{separator}{}{separator}1", origin.project, origin.service);
    Some(origin.container_name.clone().unwrap_or_else(numbered))
}

impl Review<'_> {
    fn is_own(&self, project: Option<&String>) -> bool {
        project == Some(&self.confinement.project)
    }

    /// Checks a volume or a network that a container gets, and that is created if it does not exist.
    pub(super) fn used_object(&mut self, kind: ResourceKind, name: &str) {
        if !self.confinement.limits.lists_external(name) || name.contains("{{") {
            self.defined_object(kind, name);
        }
    }

    /// Checks a volume or a network that is said to exist. One that does not may become another's at any time.
    pub(super) fn external_object(&mut self, kind: ResourceKind, name: &str) {
        let is_own = matches!(owner(self.tables, self.found, kind, name), Owner::Project(project) if self.is_own(Some(&project)));
        if !is_own && !self.confinement.limits.lists_external(name) {
            self.foreign(&kind.to_string(), name);
        }
    }

    pub(super) fn external_file(&mut self, name: &str, is_secret: bool) {
        let labels = match is_secret {
            true => file_versions::named::<Secret>(self.tables, name).map(|secret| &secret.labels),
            false => file_versions::named::<Config>(self.tables, name).map(|config| &config.labels),
        };
        if !self.is_own(labels.and_then(|labels| labels.get(label::PROJECT)))
            && !self.confinement.limits.lists_external(name)
        {
            self.foreign(if is_secret { "secret" } else { "config" }, name);
        }
    }

    pub(in crate::control) fn own_volume(&mut self, name: &str) {
        self.defined_object(ResourceKind::Volume, name);
    }

    /// Checks that a volume or a network is the project's, or can become that.
    pub(super) fn defined_object(&mut self, kind: ResourceKind, name: &str) {
        if name.contains("{{") {
            return self.needs_trust_if(true, &format!("the template in the name of {kind} {name}"));
        }

        match owner(self.tables, self.found, kind, name) {
            Owner::Project(project) if self.is_own(Some(&project)) => {}
            Owner::Nobody => self.unclaimed_name(&kind.to_string(), name),
            Owner::Project(_) | Owner::Admins => self.foreign(&kind.to_string(), name),
        }
    }

    fn foreign(&mut self, kind: &str, name: &str) {
        if self.confinement.limits.lists_external(name) {
            let what = format!("defining {kind} {name}, which is not the project's own,");
            return self.refuse(self.confinement.needs_change(&what, "declare it as external, without settings"));
        }
        self.needs_listing(&format!("{kind} {name}, which is not the project's own,"), "external", name);
    }

    /// Refuses a new name that another project would get by default, and could then not have.
    pub(super) fn unclaimed_name(&mut self, kind: &str, name: &str) {
        // The projects that have this among their default names.
        let projects = || name.match_indices(['_', '-']).map(|(at, _)| &name[..at]);
        let is_own = projects().any(|project| project == self.confinement.project);

        if !is_own && projects().any(|project| self.is_anothers_project(project)) {
            let what = format!("{kind} {name}, which has a name of another project,");
            let change = format!("choose one such as {}_NAME", self.confinement.project);
            self.refuse(self.confinement.needs_change(&what, &change));
        }
    }

    /// Returns whether this is another project that exists, or that a rule such as `pr-*` keeps for other users. A rule that
    /// begins with `*` keeps none, as it would leave hardly a name free.
    fn is_anothers_project(&self, project: &str) -> bool {
        let mut patterns = self.tables.access_rules().into_iter().flat_map(|rules| rules.projects.keys());
        let is_kept = patterns.any(|pattern| !pattern.starts_with('*') && name_fits(pattern, project));

        self.confinement.other_projects.contains(project)
            || is_kept && !self.confinement.rights.may(ProjectRole::Deploy, project)
    }

    /// Checks a secret or config that is used, by the id of its record.
    pub(super) fn stored_file(&mut self, id: &str) {
        let (secrets, configs) = (self.new_secrets, self.new_configs);
        let secret = describe::<Secret>(self.tables, secrets, id).map(|found| ("secret", found));
        let found = secret.or_else(|| describe::<Config>(self.tables, configs, id).map(|found| ("config", found)));

        // Nodes refuse an id that has no record.
        let Some((kind, (name, labels))) = found else { return };
        if !self.is_own(labels.get(label::PROJECT)) && !self.confinement.limits.lists_external(&name) {
            self.foreign(kind, &name);
        }
    }

    /// Refuses to define a secret or config under a name by which others find theirs.
    pub(super) fn defined_file(&mut self, name: &str, is_secret: bool) {
        let is_taken = if is_secret { self.is_taken::<Secret>(name) } else { self.is_taken::<Config>(name) };
        let kind = if is_secret { "secret" } else { "config" };
        if is_taken { self.foreign(kind, name) } else { self.unclaimed_name(kind, name) }
    }

    fn is_taken<T: StoredFile>(&self, name: &str) -> bool {
        let mut named =
            self.tables.of::<T>().iter().filter(|file| declared_name(&***file).unwrap_or(file.name()) == name);
        named.any(|file| !self.is_own(file.labels().get(label::PROJECT)))
    }

    /// Refuses the full name of a service that exists outside the project.
    pub(super) fn own_service(&mut self, name: &str) {
        let Some(service) = self.tables.services().named(name) else { return };
        let project = service.spec.compose.as_ref().map(|origin| &origin.project);
        self.needs_trust_if(!self.is_own(project), &format!("service {name}, which is not the project's own,"));
    }

    /// Refuses a service whose containers would be named like those of another project, on whichever node.
    pub(super) fn own_container_names(&mut self, spec: &ServiceSpec) {
        let is_named_like =
            |one: &ServiceSpec, other: &ServiceSpec| first_container(one).filter(|name| has_container(other, name));
        let of_others = self.tables.services().iter().map(|service| &service.spec);
        let taken = of_others
            .filter(|other| !self.is_own(other.compose.as_ref().map(|origin| &origin.project)))
            .find_map(|other| is_named_like(spec, other).or_else(|| is_named_like(other, spec)));

        if let Some(name) = taken {
            let what = format!("container {name}, which is a name of another project's service,");
            self.refuse(self.confinement.needs_change(&what, "choose another name"));
        }
    }

    /// Checks a container whose namespaces or mounts another one gets, and with them its privileges.
    pub(super) fn other_container(&mut self, name: &str) {
        let Some(other) = self.services().find(|spec| has_container(spec, name)) else {
            return self.needs_trust_if(true, &format!("container {name}, which no service of the project has,"));
        };

        // A planned one has its own turn.
        if self.planned.iter().all(|planned| planned.name != other.name) && self.shared.insert(other.name.clone()) {
            let shares = format!("{}, which shares with service {}", self.subject, revisions::key(other));
            let subject = std::mem::replace(&mut self.subject, shares);
            self.container(&other.task.container);
            self.subject = subject;
        }
    }

    pub(super) fn host(&mut self, host: &String) {
        let limits = &self.confinement.limits;
        if !limits.hosts.iter().any(|pattern| name_fits(pattern, host)) {
            return self.needs_listing(&format!("a route for {host}"), "hosts", host);
        }

        // Another path of a host gets its cookies, and a host under a wildcard takes its requests.
        let wildcard = Route::wildcard_of(host).filter(|_| !limits.hosts.contains(host));
        let mut routing = routes::projects_of_host(self.tables, host, wildcard.as_ref()).into_iter();
        if routing.any(|project| !self.is_own(Some(&project))) && !limits.lists_external(host) {
            self.needs_listing(&format!("a route for {host}, which another project serves,"), "external", host);
        }
    }
}

/// Returns the name and the labels of a record that is planned or stored.
fn describe<T: StoredFile>(tables: &Tables, planned: &[T], id: &str) -> Option<(String, BTreeMap<String, String>)> {
    let mut all = planned.iter().chain(tables.of::<T>().iter().map(|file| &**file));
    let file = all.find(|file| file.id().to_string() == id)?;
    Some((declared_name(file).unwrap_or(file.name()).to_owned(), file.labels().clone()))
}
