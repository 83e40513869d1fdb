//! Conflicts over container names and host ports, which only one service can have.

use std::collections::{BTreeSet, HashMap, HashSet};

use hoist_proto::spec::{PortSpec, Protocol, Service, ServiceLifecycle, ServiceSpec};

use super::{PreparedPlan, ProjectPlanner};
use crate::control::ControlError;

/// Services by container name and host port, so that each is compared only with those that may conflict.
#[derive(Default)]
struct NameAndPortIndex<'a> {
    services: Vec<&'a ServiceSpec>,
    names: HashMap<&'a str, Vec<usize>>,
    ports: HashMap<(Protocol, u16), Vec<usize>>,
}

impl<'a> NameAndPortIndex<'a> {
    fn of(services: impl Iterator<Item = &'a ServiceSpec>) -> Self {
        let mut holders = Self::default();
        for (place, spec) in services.enumerate() {
            holders.services.push(spec);
            if let Some(name) = container_name(spec) {
                holders.names.entry(name).or_default().push(place);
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
        names.into_iter().chain(ports).flatten().copied().collect()
    }
}

pub(super) fn check(planner: &ProjectPlanner<'_>) -> Result<(), ControlError> {
    let mut problems = Vec::new();
    let (desired, no_start) = (planner.desired, planner.options.no_start);
    // Within the project the file's definition counts, not the stored one that it replaces.
    let replaced: HashSet<&str> = desired.services.iter().map(|service| service.spec.name.as_str()).collect();
    let is_removed_orphan = |spec: &ServiceSpec| {
        let origin = spec.compose.as_ref().filter(|origin| origin.project == desired.project);
        planner.options.remove_orphans && origin.is_some_and(|origin| !desired.known.contains(&origin.service))
    };
    let others = planner.tables.services().iter().map(|service| &service.spec).filter(|spec| !is_removed_orphan(spec));
    let others = NameAndPortIndex::of(
        others.filter(|spec| spec.lifecycle != ServiceLifecycle::Removed && !replaced.contains(spec.name.as_str())),
    );
    for wanted in &desired.services {
        for rival in others.rivals(&wanted.spec) {
            clash(&wanted.key, &wanted.spec, others.services[rival], no_start, &mut problems);
        }
    }
    let own = NameAndPortIndex::of(desired.services.iter().map(|service| &service.spec));
    for (place, one) in desired.services.iter().enumerate() {
        for rival in own.rivals(&one.spec).range(place + 1..) {
            clash(&one.key, &one.spec, own.services[*rival], no_start, &mut problems);
        }
    }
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
    /// Returns the removed services whose container name or host port another one takes over, as after a renaming.
    pub(crate) fn displaced(&self) -> Vec<&Service> {
        let (mut leaving, staying): (Vec<_>, Vec<_>) =
            self.writes.services.iter().partition(|service| service.spec.lifecycle == ServiceLifecycle::Removed);
        let staying = NameAndPortIndex::of(staying.into_iter().map(|service| &service.spec));
        leaving.retain(|service| !staying.rivals(&service.spec).is_empty());
        leaving
    }
}

fn removed_service<'a>(planner: &'a ProjectPlanner<'_>) -> Option<&'a Service> {
    planner.desired.services.iter().find_map(|wanted| {
        let there = planner.tables.services().named(&wanted.spec.name)?;
        (there.spec.lifecycle == ServiceLifecycle::Removed).then_some(&**there)
    })
}

fn container_name(spec: &ServiceSpec) -> Option<&str> {
    spec.compose.as_ref()?.container_name.as_deref()
}

/// Returns the host port if the service requests one specific port rather than a range.
fn single(port: &PortSpec) -> Option<u16> {
    port.host_port.filter(|(first, last)| first == last).map(|(first, _)| first)
}

fn clash(key: &str, wanted: &ServiceSpec, other: &ServiceSpec, no_start: bool, problems: &mut Vec<String>) {
    let whose = match &other.compose {
        Some(origin) => format!("service {:?} of project {:?}", origin.service, origin.project),
        None => format!("service {:?}", other.name),
    };
    if let Some(name) = container_name(wanted)
        && container_name(other) == Some(name)
    {
        problems.push(format!("service {key:?}: container name {name:?} is used by {whose}"));
    }
    if no_start || other.lifecycle != ServiceLifecycle::Running {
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
    let any = |ip: Option<std::net::IpAddr>| ip.is_none_or(|ip| ip.is_unspecified());
    left.protocol == right.protocol
        && single(left).is_some()
        && single(left) == single(right)
        && (any(left.host_ip) || any(right.host_ip) || left.host_ip == right.host_ip)
}
