//! Conflicts over container names and host ports, which only one service can have.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::{net::IpAddr, sync::Arc};

use hoist_convert::DesiredService;
use hoist_proto::spec::{
    ContainerSpec, DependencyCondition, Mount, MountKind, NetworkMode, PortSpec, Protocol, ResourceKind, Service,
    ServiceLifecycle, ServiceMode, ServiceSpec, TaskState,
};
use hoist_store::{RecordIndex, Tables};

use super::{PreparedPlan, ProjectPlanner};
use crate::{
    control::ControlError,
    networks::is_cluster,
    tasks::{may_be_running, short_name},
};

/// Services by container name, host port and address, so that each is compared only with those that may conflict.
#[derive(Default)]
struct NameAndPortIndex<'a> {
    services: Vec<&'a ServiceSpec>,
    names: HashMap<&'a str, Vec<usize>>,
    ports: HashMap<(Protocol, u16), Vec<usize>>,
    addresses: HashMap<IpAddr, Vec<usize>>,
}

impl<'a> NameAndPortIndex<'a> {
    fn of(services: impl Iterator<Item = &'a ServiceSpec>) -> Self {
        let mut holders = Self::default();
        for (place, spec) in services.enumerate() {
            holders.services.push(spec);
            if let Some(name) = container_name(spec) {
                holders.names.entry(name).or_default().push(place);
            }
            for address in fixed_addresses(spec) {
                holders.addresses.entry(address).or_default().push(place);
            }
            for port in &spec.task.container.ports {
                if let Some(number) = single(port) {
                    holders.ports.entry((port.protocol, number)).or_default().push(place);
                }
            }
        }
        holders
    }

    /// Returns the indices of services that share a name or port with this one, in order.
    fn rivals(&self, spec: &ServiceSpec) -> BTreeSet<usize> {
        let names = container_name(spec).and_then(|name| self.names.get(name));
        let ports = spec.task.container.ports.iter();
        let ports = ports.filter_map(|port| self.ports.get(&(port.protocol, single(port)?)));
        let addresses = fixed_addresses(spec).filter_map(|address| self.addresses.get(&address));
        names.into_iter().chain(ports).chain(addresses).flatten().copied().collect()
    }
}

pub(super) fn check(planner: &ProjectPlanner<'_>) -> Result<(), ControlError> {
    let mut problems = Vec::new();
    let (desired, tables) = (planner.desired, planner.tables);
    let publishes = |wanted: &DesiredService| {
        let scaled = planner.options.scale.get(&wanted.key).map(|&replicas| ServiceMode::Replicated { replicas });
        !planner.options.no_start && publishes_ports(tables, &wanted.spec, scaled.unwrap_or(wanted.spec.mode))
    };
    // Within the project the file's definition counts, not the stored one that it replaces.
    let replaced: HashSet<&str> = desired.services.iter().map(|service| service.spec.name.as_str()).collect();
    let others =
        planner.tables.services().iter().map(|service| &service.spec).filter(|spec| !planner.removes_as_orphan(spec));
    let others = NameAndPortIndex::of(
        others.filter(|spec| spec.lifecycle != ServiceLifecycle::Removed && !replaced.contains(spec.name.as_str())),
    );
    for wanted in &desired.services {
        for rival in others.rivals(&wanted.spec) {
            let other = others.services[rival];
            let has_exited = has_exited(tables, other);
            if has_exited && has_released_name(planner, other, &wanted.spec) {
                continue;
            }
            let both_publish = publishes(wanted) && publishes_ports(tables, other, other.mode) && !has_exited;
            clash(&wanted.key, &wanted.spec, other, both_publish, &mut problems);
        }
        let origin = tables.services().named(&wanted.spec.name).and_then(|there| there.spec.compose.as_ref());
        if let Some(origin) = origin.filter(|origin| origin.project != desired.project) {
            problems.push(format!(
                "service {:?}: its full name {:?} is that of service {:?} of project {:?}; rename one of them",
                wanted.key, wanted.spec.name, origin.service, origin.project
            ));
        }
    }
    let own = NameAndPortIndex::of(desired.services.iter().map(|service| &service.spec));
    for (place, one) in desired.services.iter().enumerate() {
        for rival in own.rivals(&one.spec).range(place + 1..) {
            let other = own.services[*rival];
            let take_turns = !is_cluster(tables) && (runs_after(&one.spec, other) || runs_after(other, &one.spec));
            let both_publish = publishes(one) && publishes(&desired.services[*rival]) && !take_turns;
            clash(&one.key, &one.spec, other, both_publish, &mut problems);
        }
    }
    problems.extend(renamed_writer(planner));
    for name in planner.options.scale.keys() {
        if !desired.known.contains(name) {
            problems.push(format!("no such service: {name}"));
        }
    }
    if let Some(removed) = removed_service(planner) {
        problems.push(format!("service {:?} is being removed; try again once it is gone", removed.spec.name));
    }
    if problems.is_empty() { Ok(()) } else { Err(ControlError::Invalid(problems)) }
}

impl PreparedPlan {
    /// Returns the removed services whose container name, host port, address or data another one takes over, as after a
    /// renaming.
    pub(crate) fn displaced(&self) -> Vec<&Service> {
        let (mut leaving, staying): (Vec<_>, Vec<_>) =
            self.writes.services.iter().partition(|service| service.spec.lifecycle == ServiceLifecycle::Removed);
        let staying = NameAndPortIndex::of(staying.into_iter().map(|service| &service.spec));
        let hands_over_data = |old: &ServiceSpec| {
            let mut new_mounts = staying.services.iter().flat_map(|spec| &spec.task.container.mounts);
            new_mounts.any(|new| old.task.container.mounts.iter().any(|mount| mount.writes_same_data(new)))
        };
        leaving.retain(|service| !staying.rivals(&service.spec).is_empty() || hands_over_data(&service.spec));
        leaving
    }
}

/// Warns of a new service that still runs under the project's earlier name, and writes to the same files. Two projects from
/// one directory may be meant, so this is no error.
pub(super) fn renamed_project(planner: &ProjectPlanner<'_>) -> Option<String> {
    let tables = planner.tables;
    let is_new = |wanted: &&DesiredService| tables.services().named(&wanted.spec.name).is_none();
    let binds_files = |wanted: &&DesiredService| {
        wanted.spec.task.container.mounts.iter().any(|mount| mount.kind == MountKind::Bind && !mount.read_only)
    };

    planner.desired.services.iter().filter(is_new).filter(binds_files).find_map(|wanted| {
        let own = wanted.spec.compose.as_ref()?;
        let is_twin = |other: &Service| {
            let origin = other.spec.compose.as_ref();
            let shares_data = |mount: &Mount| other.spec.task.container.mounts.iter().any(|theirs| mount.writes_same_data(theirs));

            origin.is_some_and(|origin| origin.service == own.service && origin.working_dir == own.working_dir)
                && other.spec.lifecycle == ServiceLifecycle::Running
                && wanted.spec.task.container.mounts.iter().any(shares_data)
        };

        let twin = tables.services().iter().find(|other| is_twin(other))?;
        let project = &twin.spec.compose.as_ref()?.project;
        Some(format!(
            "service {:?} also runs in project {project} from this directory, and both write to the same files; if you have \
             renamed the project, run \"hoist compose -p {project} down\"",
            wanted.key
        ))
    })
}

/// Finds a new service that is an orphan under another name, and would write to its data beside it.
fn renamed_writer(planner: &ProjectPlanner<'_>) -> Option<String> {
    let (desired, tables) = (planner.desired, planner.tables);
    if planner.options.remove_orphans || planner.options.no_start {
        return None;
    }

    let is_running_orphan = |service: &&Arc<Service>| {
        let is_orphan = service.spec.compose.as_ref().is_some_and(|origin| !desired.known.contains(&origin.service));
        let is_only_created = service.spec.lifecycle == ServiceLifecycle::Created;
        let mut started =
            tables.tasks_of(&service.id).filter(|task| !is_only_created || task.desired > TaskState::Ready);
        is_orphan && started.any(|task| may_be_running(tables, task))
    };
    for orphan in tables.services().by(RecordIndex::Project, &desired.project).filter(is_running_orphan) {
        let old = &orphan.spec.task.container;
        let is_same = |new: &ContainerSpec| {
            let shares_data =
                new.mounts.iter().any(|mount| old.mounts.iter().any(|other| mount.writes_same_data(other)));
            shares_data
                && (&new.image, &new.entrypoint, &new.command, &new.env)
                    == (&old.image, &old.entrypoint, &old.command, &old.env)
        };

        let mut new_services =
            desired.services.iter().filter(|wanted| tables.services().named(&wanted.spec.name).is_none());
        if let Some(wanted) = new_services.find(|wanted| is_same(&wanted.spec.task.container)) {
            return Some(format!(
                "service {:?} would write to the data of service {:?}, which is no longer in the file but still runs; if you \
                 have renamed it, add --remove-orphans",
                wanted.key,
                short_name(orphan)
            ));
        }
    }
    None
}

fn removed_service<'a>(planner: &'a ProjectPlanner<'_>) -> Option<&'a Service> {
    planner.desired.services.iter().find_map(|wanted| {
        let there = planner.tables.services().named(&wanted.spec.name)?;
        (there.spec.lifecycle == ServiceLifecycle::Removed).then_some(&**there)
    })
}

/// Returns whether a running service needs its ports. In a cluster, the routing mesh holds them even without a container.
fn publishes_ports(tables: &Tables, spec: &ServiceSpec, mode: ServiceMode) -> bool {
    is_cluster(tables)
        || mode != ServiceMode::Replicated { replicas: 0 } && spec.task.container.network_mode != NetworkMode::Host
}

/// Returns whether all containers of a stored service on a single machine have exited.
fn has_exited(tables: &Tables, spec: &ServiceSpec) -> bool {
    let service = tables.services().named(&spec.name);
    let mut tasks = service.into_iter().flat_map(|service| tables.tasks_of(&service.id)).peekable();
    !is_cluster(tables) && tasks.peek().is_some() && tasks.all(|task| task.status.state.is_final())
}

/// Returns whether the container of another project's service was removed by hand: nothing has its name now, or `wanted`
/// has taken it before. The engine has the last word.
fn has_released_name(planner: &ProjectPlanner<'_>, other: &ServiceSpec, wanted: &ServiceSpec) -> bool {
    let Some(name) = container_name(other) else { return false };
    let stored = planner.tables.services().named(&wanted.name);
    other.compose.as_ref().is_some_and(|origin| origin.project != planner.desired.project)
        && (planner.known.lacks(ResourceKind::Container, name)
            || stored.is_some_and(|stored| container_name(&stored.spec) == Some(name)))
}

/// Returns whether `later` starts only when `earlier` has completed.
fn runs_after(later: &ServiceSpec, earlier: &ServiceSpec) -> bool {
    later.depends_on.iter().any(|dependency| {
        dependency.service == earlier.name && dependency.condition == DependencyCondition::ServiceCompletedSuccessfully
    })
}

fn fixed_addresses(spec: &ServiceSpec) -> impl Iterator<Item = IpAddr> {
    let networks = spec.task.container.networks.iter();
    networks.flat_map(|network| [network.ipv4.map(IpAddr::V4), network.ipv6.map(IpAddr::V6)]).flatten()
}

fn container_name(spec: &ServiceSpec) -> Option<&str> {
    spec.compose.as_ref()?.container_name.as_deref()
}

/// Returns the host port if the service requests one specific port rather than a range.
fn single(port: &PortSpec) -> Option<u16> {
    port.host_port.filter(|(first, last)| first == last).map(|(first, _)| first)
}

fn clash(key: &str, wanted: &ServiceSpec, other: &ServiceSpec, both_publish: bool, problems: &mut Vec<String>) {
    let whose = match &other.compose {
        Some(origin) => format!("service {:?} of project {:?}", origin.service, origin.project),
        None => format!("service {:?}", other.name),
    };
    if let Some(name) = container_name(wanted)
        && container_name(other) == Some(name)
    {
        problems.push(format!("service {key:?}: container name {name:?} is used by {whose}"));
    }
    if !both_publish || other.lifecycle != ServiceLifecycle::Running {
        return;
    }
    for port in &wanted.task.container.ports {
        if let Some(taken) = other.task.container.ports.iter().find(|taken| overlap(port, taken)) {
            let number = taken.host_port.map_or(0, |(first, _)| first);
            problems.push(format!("service {key:?}: port {number}/{} is already published by {whose}", port.protocol));
        }
    }
}

/// Returns whether both port specs request the same host port on the same address.
fn overlap(left: &PortSpec, right: &PortSpec) -> bool {
    let any = |ip: Option<IpAddr>| ip.is_none_or(|ip| ip.is_unspecified());
    left.protocol == right.protocol
        && single(left).is_some()
        && single(left) == single(right)
        && left.host_ip.zip(right.host_ip).is_none_or(|(left, right)| left.is_ipv4() == right.is_ipv4())
        && (any(left.host_ip) || any(right.host_ip) || left.host_ip == right.host_ip)
}
