//! Networks, addresses and ports.

use std::collections::{BTreeMap, BTreeSet};

use hoist_compose::model::{self, Project, Service};
use hoist_proto::spec::{IpamPool, IpamSpec, NetworkAttachment, NetworkMode, NetworkSpec, PortSpec, PublishMode};

use super::{ConversionErrors, DesiredResource, resource_labels, security::first_container};
use crate::pairs::pairs;

/// The networks that a service is on, the most important first.
fn keys(project: &Project, service: &Service) -> Vec<String> {
    if let Some(name) = network_of_mode(service) {
        let own = project.networks.iter().filter(|(_, network)| network.name == name);
        return own.map(|(key, _)| key.clone()).collect();
    }
    if service.network_mode.is_some() || predefined(project, service).is_some() {
        return Vec::new();
    }
    service.networks_by_priority().into_iter().map(str::to_owned).collect()
}

/// Returns the network that `network_mode` names, as `--network` does.
fn network_of_mode(service: &Service) -> Option<&str> {
    let is_name = |mode: &&str| !matches!(*mode, "" | "bridge" | "default" | "none" | "host") && !mode.contains(':');
    service.network_mode.as_deref().filter(is_name)
}

/// Like [`keys`], with only the first of several keys that name the same network.
pub(super) fn distinct_keys(project: &Project, service: &Service) -> Vec<String> {
    let (mut keys, mut names) = (keys(project, service), BTreeSet::new());
    keys.retain(|key| project.networks.get(key).is_none_or(|network| names.insert(&network.name)));
    keys
}

/// Returns `host` or `none` if the service uses it as an external network, which is how stacks set `network_mode`.
fn predefined<'a>(project: &'a Project, service: &Service) -> Option<&'a str> {
    let external = service.networks.keys().filter_map(|key| project.networks.get(key)).filter(|one| one.external);
    external.map(|network| network.name.as_str()).find(|name| matches!(*name, "host" | "none"))
}

pub(super) fn network(
    project: &Project,
    key: &str,
    network: &model::Network,
    problems: &mut ConversionErrors,
) -> DesiredResource<NetworkSpec> {
    let only_name = model::Network { name: network.name.clone(), external: true, ..model::Network::default() };
    let network = if network.external { &only_name } else { network };

    let mut address = |text: &Option<String>, what: &str| {
        let text = text.as_deref()?;
        let parsed = text.parse().ok();
        if parsed.is_none() {
            problems.of_project(format!("network {key:?}: {what} {text:?} is not an IP address"));
        }
        parsed
    };
    let mut pools = Vec::new();
    for pool in &network.ipam.config {
        let gateway = address(&pool.gateway, "gateway");
        let aux_addresses = pool
            .aux_addresses
            .iter()
            .filter_map(|(name, text)| Some((name.clone(), address(&Some(text.clone()), "auxiliary address")?)))
            .collect::<BTreeMap<_, _>>();
        pools.push(IpamPool { subnet: pool.subnet.clone(), ip_range: pool.ip_range.clone(), gateway, aux_addresses });
    }
    let own = network.labels.iter().map(|(key, value)| (key.clone(), value.clone()));
    let spec = NetworkSpec {
        name: network.name.clone(),
        driver: network.driver.clone().unwrap_or_default(),
        options: pairs(&network.driver_opts),
        labels: resource_labels(&project.name, "network", key, own, network),
        internal: network.internal,
        attachable: network.attachable,
        ingress: false,
        enable_ipv4: network.enables_family(false),
        enable_ipv6: network.enables_family(true),
        ipam: IpamSpec {
            // In Compose, `default` means the built-in driver.
            driver: network.ipam.driver.clone().filter(|driver| driver != "default").unwrap_or_default(),
            options: pairs(&network.ipam.options),
            pools,
        },
        ..NetworkSpec::default()
    };
    DesiredResource { key: key.to_owned(), spec, external: network.external }
}

pub(super) fn mode(project: &Project, service: &Service, problems: &mut ConversionErrors) -> NetworkMode {
    let predefined = predefined(project, service);
    if let Some(name) = predefined.filter(|_| service.networks.len() > 1) {
        problems.add(&service.name, format!("network {name} cannot be combined with other networks"));
    }
    match service.network_mode.as_deref().or(predefined) {
        None | Some("" | "bridge" | "default") => NetworkMode::Networks,
        Some(_) if network_of_mode(service).is_some() => NetworkMode::Networks,
        Some("none") => NetworkMode::None,
        Some("host") => NetworkMode::Host,
        Some(text) => match (text.strip_prefix("service:"), text.strip_prefix("container:")) {
            (Some(other), _) => NetworkMode::Container(first_container(project, other)),
            (_, Some(container)) => NetworkMode::Container(container.to_owned()),
            _ => {
                problems.add(
                    &service.name,
                    format!(
                        "invalid network_mode {text:?}: expected none, host, a network, service:NAME or container:NAME"
                    ),
                );
                NetworkMode::Networks
            }
        },
    }
}

pub(super) fn attachments(
    project: &Project,
    service: &Service,
    problems: &mut ConversionErrors,
) -> Vec<NetworkAttachment> {
    let mut attachments: Vec<NetworkAttachment> = Vec::new();
    for (position, key) in keys(project, service).into_iter().enumerate() {
        let options = service.networks.get(&key).and_then(Option::as_ref).cloned().unwrap_or_default();
        let Some(network) = project.networks.get(&key) else {
            problems.add(&service.name, format!("network {key:?} is not defined"));
            continue;
        };
        let mut aliases = vec![service.name.clone()];
        aliases.extend(options.aliases.iter().filter(|alias| **alias != service.name).cloned());
        let mut fail = |what: &str, text: &str| {
            problems.add(&service.name, format!("network {key:?}: {what} {text:?} is not an IP address"));
        };
        let ipv4 =
            options.ipv4_address.as_deref().and_then(|text| text.parse().map_err(|_| fail("ipv4_address", text)).ok());
        let ipv6 =
            options.ipv6_address.as_deref().and_then(|text| text.parse().map_err(|_| fail("ipv6_address", text)).ok());
        let ipv4 = ipv4.filter(|_| !network.has_unused_subnet(false));
        let ipv6 = ipv6.filter(|_| !network.has_unused_subnet(true));
        let link_local = options
            .link_local_ips
            .iter()
            .filter_map(|text| text.parse().map_err(|_| fail("link-local address", text)).ok())
            .collect();
        // Several keys may name the same network, to which a container is connected only once.
        if let Some(first) = attachments.iter_mut().find(|first| first.network == network.name) {
            aliases.retain(|alias| !first.aliases.contains(alias));
            first.aliases.extend(aliases);
            (first.ipv4, first.ipv6) = (first.ipv4.or(ipv4), first.ipv6.or(ipv6));
            continue;
        }
        let service_mac = service.mac_address.clone().filter(|_| position == 0);
        attachments.push(NetworkAttachment {
            network: network.name.clone(),
            aliases,
            links: to_services(project, service),
            ipv4,
            ipv6,
            link_local,
            mac: options.mac_address.clone().or(service_mac),
            interface_name: options.interface_name.clone(),
            driver_options: pairs(&options.driver_opts),
            priority: options.priority.unwrap_or(0.0) as i32,
            gateway_priority: options.gw_priority.unwrap_or(0.0) as i32,
        });
    }

    if let Some(name) = network_of_mode(service).filter(|_| attachments.is_empty()) {
        let mac = service.mac_address.clone();
        attachments.push(NetworkAttachment { network: name.to_owned(), mac, ..NetworkAttachment::default() });
    }
    attachments
}

/// Returns links to containers that must already exist. On a network, a link to a service of the project is only a
/// name, and belongs to [`attachments`]: the service may be created later.
pub(super) fn links(project: &Project, service: &Service) -> Vec<String> {
    let own = if keys(project, service).is_empty() { to_services(project, service) } else { Vec::new() };
    own.into_iter().chain(service.external_links.iter().cloned()).collect()
}

/// Returns the services whose containers [`links`] names.
pub(super) fn linked_services(project: &Project, service: &Service) -> Vec<String> {
    let links = if keys(project, service).is_empty() { service.links.as_slice() } else { &[] };
    links.iter().map(|link| link.split(':').next().unwrap_or(link).to_owned()).collect()
}

fn to_services(project: &Project, service: &Service) -> Vec<String> {
    let link = |link: &String| {
        let (target, alias) = link.split_once(':').unwrap_or((link, link));
        format!("{}:{alias}", first_container(project, target))
    };
    service.links.iter().map(link).collect()
}

pub(super) fn ports(service: &Service, problems: &mut ConversionErrors) -> Vec<PortSpec> {
    let mut ports = Vec::new();
    for port in &service.ports {
        let mut fail = |what: String| problems.add(&service.name, format!("port {}: {what}", port.target));
        let protocol = match port.protocol().to_ascii_lowercase().parse() {
            Ok(protocol) => protocol,
            Err(error) => {
                fail(error);
                continue;
            }
        };
        let host_ip = match port.host_ip.as_deref().filter(|ip| !ip.is_empty()).map(str::parse) {
            None => None,
            Some(Ok(ip)) => Some(ip),
            Some(Err(_)) => {
                fail(format!("host_ip {:?} is not an IP address", port.host_ip.as_deref().unwrap_or_default()));
                continue;
            }
        };
        let host_port = port.published_range();
        if host_port.is_none() && port.published.as_deref().is_some_and(|text| !text.is_empty() && text != "0") {
            fail(format!("published {:?} is not a port or a range", port.published.as_deref().unwrap_or_default()));
        }
        let mode = if port.mode.as_deref() == Some("host") { PublishMode::Host } else { PublishMode::Ingress };
        ports.push(PortSpec {
            host_ip,
            host_port,
            container_port: (port.target, port.target),
            protocol,
            mode,
            name: port.name.clone(),
            app_protocol: port.app_protocol.clone(),
        });
    }
    ports
}
