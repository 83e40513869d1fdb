//! Plans a project's networks.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
};

use hoist_proto::{
    config_hash,
    id::NetworkId,
    label::{COMPOSE_VERSION, CONFIG_HASH, JOB, STACK},
    spec::{ClusterNetwork, NetworkSpec, OVERLAY_DRIVER, PlanAction, RecordMeta, ResourceKind, ServiceSpec},
};
use hoist_store::{StoreError, Tables, Tx};
use ipnet::Ipv4Net;

use super::{ProjectPlanner, exact_image};
use crate::{
    control::{ControlError, confine::is_under_rules},
    networks::{
        given_subnets, is_cluster, overlap,
        replacement::{self, running_on},
    },
    placement::is_out_of_reach,
    tasks::node_name,
};

/// Plans the networks; returns the record's id for each key.
pub(super) fn plan(planner: &mut ProjectPlanner<'_>) -> Result<BTreeMap<String, NetworkId>, ControlError> {
    check_fixed_addresses(planner)?;

    let mut ids = BTreeMap::new();
    let desired = planner.desired;
    // Several keys may name the same network. A definition counts before an external declaration.
    let (external, own): (Vec<_>, Vec<_>) = desired.networks.iter().partition(|wanted| wanted.external);
    let mut by_name = BTreeMap::<&String, NetworkId>::new();
    for wanted in own.into_iter().chain(external) {
        let name = &wanted.spec.name;
        if let Some(id) = by_name.get(name) {
            ids.insert(wanted.key.clone(), id.clone());
            continue;
        }
        let there = planner.tables.networks().named(name).cloned();
        let spec = fit(planner, &wanted.spec, wanted.external);
        let outdated =
            there.as_ref().and_then(|there| recreate_cause(planner.tables, &there.spec, &wanted.spec, &spec));
        let new = |external: bool| ClusterNetwork {
            id: NetworkId::random(),
            meta: RecordMeta::default(),
            spec: spec.clone(),
            project: (!external).then(|| desired.project.clone()),
            key: (!external).then(|| wanted.key.clone()),
            external,
            removing: false,
            allocation: None,
            replaced: None,
        };
        let id = match there {
            Some(there) if wanted.external => there.id.clone(),
            None if wanted.external && planner.known.lacks(ResourceKind::Network, name) => {
                let driver = if is_cluster(planner.tables) { "-d overlay --attachable " } else { "" };
                return Err(ControlError::Conflict(format!(
                    "network {name} declared as external, but could not be found: create it with \"hoist network create \
                     {driver}{name}\""
                )));
            }
            None if wanted.external => {
                let network = new(true);
                let id = network.id.clone();
                planner.planned.writes.networks.push(network);
                id
            }
            None => {
                check_subnets_are_free(planner, &spec)?;
                let network = new(false);
                let id = network.id.clone();
                planner.step(PlanAction::Create, ResourceKind::Network, name, None, "it does not exist");
                planner.planned.writes.networks.push(network);
                id
            }
            Some(there) if there.project.as_deref() != Some(&desired.project) => {
                let whose = there
                    .project
                    .as_ref()
                    .map_or_else(|| "outside of any project".into(), |p| format!("of project {p:?}"));
                if is_under_rules(planner.tables, there.project.as_deref()) {
                    return Err(ControlError::Conflict(format!(
                        "network {name:?} {whose} already exists; declare it as external to use it"
                    )));
                }
                planner.warn(format!(
                    "network {name:?} {whose} already exists and is used as it is; declare it as external"
                ));
                there.id.clone()
            }
            Some(there) if outdated.is_some() => {
                check_subnets_are_free(planner, &spec)?;
                check_users_are_recreated(planner, &there)?;
                check_users_are_reachable(planner.tables, &there)?;
                let replaced = can_return(planner, &there.spec, &spec)
                    .then(|| Box::new(replacement::remember(planner.tables, &there)));
                let network = ClusterNetwork { replaced, ..new(false) };
                let id = network.id.clone();
                planner.step(PlanAction::Recreate, ResourceKind::Network, name, None, outdated.unwrap_or_default());
                planner.planned.writes.remove_networks.push((*there).clone());
                planner.planned.writes.networks.push(network);
                id
            }
            Some(there) => {
                if there.removing {
                    let mut kept = (*there).clone();
                    kept.removing = false;
                    planner.planned.writes.networks.push(kept);
                }
                planner.step(PlanAction::Keep, ResourceKind::Network, name, None, "it exists");
                there.id.clone()
            }
        };
        by_name.insert(name, id.clone());
        ids.insert(wanted.key.clone(), id);
    }
    Ok(ids)
}

/// Returns whether a failed release may bring a network's earlier definition back.
fn can_return(planner: &ProjectPlanner<'_>, earlier: &NetworkSpec, new: &NetworkSpec) -> bool {
    // A network from before the cluster would not connect containers on several nodes.
    let is_outgrown = earlier.driver.is_empty() && new.driver == OVERLAY_DRIVER;

    // The user's other services keep their new release, which must not get a network that only an admin may define.
    !is_outgrown && planner.review(|review| review.network(earlier)).is_ok()
}

/// Refuses a fixed address that no container can get. The node would only notice once the old container is gone.
fn check_fixed_addresses(planner: &ProjectPlanner<'_>) -> Result<(), ControlError> {
    let desired = planner.desired;
    for service in desired.services.iter().filter(|service| !service.spec.is_scaled_to_zero()) {
        for attachment in &service.spec.task.container.networks {
            let network = desired.networks.iter().find(|one| !one.external && one.spec.name == attachment.network);
            let Some((network, address)) = network.zip(attachment.ipv4) else { continue };

            if let Some(owner) = reserved_for(&network.spec, address) {
                return Err(ControlError::invalid(format!(
                    "service {:?}: ipv4_address {address} is the {owner} of network {}; choose another address",
                    service.key, attachment.network
                )));
            }
        }
    }
    Ok(())
}

fn reserved_for(network: &NetworkSpec, address: Ipv4Addr) -> Option<&'static str> {
    // With other drivers or with options, a network may have no gateway.
    let is_plain = matches!(network.driver.as_str(), "" | "bridge") && network.options.is_empty();

    network.ipam.pools.iter().filter(|_| is_plain).find_map(|pool| {
        let subnet = pool.subnet.as_ref()?.parse::<Ipv4Net>().ok().filter(|subnet| subnet.prefix_len() < 31)?;
        let default_gateway =
            subnet.hosts().next().filter(|_| pool.ip_range.is_none() && pool.aux_addresses.is_empty());

        if pool.gateway.or(default_gateway.map(Into::into)) == Some(address.into()) {
            Some("gateway")
        } else {
            [subnet.network(), subnet.broadcast()].contains(&address).then_some("network or broadcast address")
        }
    })
}

/// Refuses to replace a network on which containers would stay. The others would be removed and then wait in vain.
fn check_users_are_recreated(planner: &ProjectPlanner<'_>, network: &ClusterNetwork) -> Result<(), ControlError> {
    let (desired, options) = (planner.desired, planner.options);
    let names: BTreeSet<&str> = desired.services.iter().map(|service| service.spec.name.as_str()).collect();
    let leaves = |spec: &ServiceSpec| {
        names.contains(spec.name.as_str()) && !options.no_recreate || planner.removes_as_orphan(spec)
    };
    let mut users = running_on(planner.tables, network);
    match users.find(|task| planner.tables.services().get(&task.service).is_some_and(|service| !leaves(&service.spec)))
    {
        None => Ok(()),
        Some(task) => Err(ControlError::Conflict(format!(
            "network {} must be recreated, but container {} would keep running on it: {}",
            network.spec.name,
            task.name,
            if task.project.as_deref() == Some(&desired.project) {
                "run \"hoist up\" for all its services, or stop that container first"
            } else {
                "stop that container's service first, and start it again afterwards"
            }
        ))),
    }
}

/// Refuses to replace a network while one of its containers can be neither recreated nor started elsewhere. It may still
/// be serving the others, whose new containers could not reach it.
fn check_users_are_reachable(tables: &Tables, network: &ClusterNetwork) -> Result<(), ControlError> {
    let away = running_on(tables, network).find(|task| is_out_of_reach(tables, task));
    let Some((task, node)) = away.and_then(|task| Some((task, task.node.as_ref()?))) else { return Ok(()) };

    Err(ControlError::Precondition(format!(
        "network {} must be recreated, but container {} is on node {}, which does not answer: try again when the \
         node is back, or once you have restored the container's data on another one",
        network.spec.name,
        task.name,
        node_name(tables, node)
    )))
}

/// Takes along to a network's successor what the plan has not: stopped services, those of other projects, and the definitions
/// to which a failed release is rolled back.
pub(super) fn carry_over(tx: &mut Tx<'_>, old: &ClusterNetwork) -> Result<(), StoreError> {
    let Some(new) = tx.networks().named(&old.spec.name).map(|network| network.id.clone()) else { return Ok(()) };
    let services = tx.services().iter().filter(|service| !service.spec.labels.contains_key(JOB));

    let moved = services.filter_map(|before| {
        let mut service = replacement::moved_to(before, &old.id, &new)?;
        if service.spec_hash != before.spec_hash {
            service.spec.task.image = exact_image(tx, before);
        }
        if let Some(previous) = &mut service.previous {
            replacement::renumber(tx, previous, Some(&service.spec));
        }
        Some(service)
    });
    moved.collect::<Vec<_>>().into_iter().try_for_each(|service| replacement::store(tx, service))
}

/// Refuses a bridge whose subnet another one in use has, before any container is stopped to be moved there.
fn check_subnets_are_free(planner: &ProjectPlanner<'_>, spec: &NetworkSpec) -> Result<(), ControlError> {
    let subnets = |spec: &NetworkSpec| match spec.driver.as_str() {
        "" | "bridge" => given_subnets(spec),
        _ => Vec::new(),
    };
    // In a cluster, the two bridges may be on different nodes.
    for subnet in subnets(spec).into_iter().filter(|_| planner.tables.nodes().len() < 2) {
        let in_the_way = planner.tables.networks().iter().find(|other| {
            subnets(&other.spec).into_iter().any(|taken| overlap(subnet, taken))
                && planner.desired.networks.iter().all(|wanted| wanted.spec.name != other.spec.name)
                && running_on(planner.tables, other).next().is_some()
        });
        if let Some(other) = in_the_way {
            let remedy = match other.project.as_ref() == Some(&planner.desired.project) {
                true => {
                    "a renamed network needs another subnet, because the old one stays until its containers have left"
                }
                false => "choose another, or run \"hoist down\" in that network's project first",
            };
            return Err(ControlError::Conflict(format!(
                "network {}: subnet {subnet} overlaps that of network {}; {remedy}",
                spec.name, other.spec.name
            )));
        }
    }
    Ok(())
}

/// Returns why an existing network must be replaced by `fitted`, which is `wanted` adapted to this cluster.
fn recreate_cause(
    tables: &Tables,
    there: &NetworkSpec,
    wanted: &NetworkSpec,
    fitted: &NetworkSpec,
) -> Option<&'static str> {
    if has_changed(there, wanted) {
        return Some("its definition changed");
    }
    if there.driver == fitted.driver {
        return None;
    }
    // A project that ran before `hoist swarm init` keeps running as it is until other nodes can take part.
    let was_local = there.driver.is_empty() && wanted.driver.is_empty();
    match (was_local, tables.nodes().len() > 1) {
        (true, false) => None,
        (true, true) => Some("the network must now span several nodes"),
        (false, _) => Some("its definition changed"),
    }
}

/// Returns whether a network's definition has changed. A change of the driver alone may go unnoticed.
fn has_changed(there: &NetworkSpec, wanted: &NetworkSpec) -> bool {
    if !config_hash::is_legacy(&there.labels) {
        return there.labels.get(CONFIG_HASH) != wanted.labels.get(CONFIG_HASH);
    }

    let definition = |spec: &NetworkSpec| {
        let mut spec = spec.clone();
        spec.labels.retain(|label, _| ![COMPOSE_VERSION, CONFIG_HASH, STACK].contains(&label.as_str()));
        // `fit` may have set these two in the record.
        spec.driver.clear();
        spec.attachable |= wanted.driver.is_empty();
        spec
    };
    definition(there) != definition(wanted)
}

/// Makes a network without a driver span nodes, if the cluster is open for other nodes to join.
fn fit(planner: &mut ProjectPlanner<'_>, wanted: &NetworkSpec, external: bool) -> NetworkSpec {
    let mut spec = wanted.clone();
    if external || !is_cluster(planner.tables) {
        return spec;
    }
    match spec.driver.as_str() {
        "" => {
            spec.driver = OVERLAY_DRIVER.to_owned();
            // On a single machine every container can be connected to every network, so allow that here too.
            spec.attachable = true;
        }
        "bridge" if planner.tables.nodes().len() > 1 => planner.warn(format!(
            "network {:?} has the driver bridge: its containers reach only those on the same node, so they are kept \
             together where they fit; leave the driver out, or use overlay, for one that spans nodes",
            spec.name
        )),
        _ => {}
    }
    spec
}
