//! Converts a standalone container of another engine into the request that creates it under Hoist.

use hoist_docker::{
    ApiVersion,
    dto::{
        config::Config,
        endpoint::{EndpointSettings, NetworkingConfig},
        host_config::HostConfig,
        network::Network,
    },
    translate::create::{CreateContainerQuery, container as translate},
};

use super::inventory::{self, Container};

/// The label of a migrated container, with the id of the original.
pub const ORIGINAL_ID_LABEL: &str = "hoist.migrated.from";

/// The names of the other engines' default runtimes.
const DEFAULT_RUNTIMES: [&str; 4] = ["runc", "io.containerd.runc.v2", "crun", "oci"];

/// Returns the request, or the reason why Hoist cannot create such a container. `all` are the containers that it may
/// refer to by id.
pub fn create_request(
    container: &Container,
    all: &[Container],
    networks: &[Network],
    is_podman: bool,
) -> Result<Config, String> {
    let mut config = Config { on_build: None, shell: None, args_escaped: false, ..container.config.clone() };
    let mut host = container.host_config.clone();
    config.labels.insert(ORIGINAL_ID_LABEL.to_owned(), container.id.clone());
    host.container_id_file.clear();
    if DEFAULT_RUNTIMES.contains(&host.runtime.as_str()) {
        host.runtime.clear();
    }
    if is_podman {
        remove_podman_defaults(&mut config, &mut host);
    }
    for mode in [&mut host.network_mode, &mut host.ipc_mode, &mut host.pid_mode] {
        let other = mode.strip_prefix("container:").and_then(|id| all.iter().find(|other| other.id == id));
        if let Some(other) = other {
            *mode = format!("container:{}", inventory::name_of(other));
        }
    }
    if let Some(network) = networks.iter().find(|network| network.id == host.network_mode && !network.id.is_empty()) {
        host.network_mode.clone_from(&network.name);
    }
    let shares_network = host.network_mode.starts_with("container:");
    // These values were filled in by the engine.
    if shares_network || host.uts_mode == "host" || container.id.starts_with(&config.hostname) {
        config.hostname.clear();
    }
    if shares_network {
        config.exposed_ports.clear();
    } else if !matches!(host.network_mode.as_str(), "host" | "none") {
        config.networking_config = Some(endpoints(container, networks)?);
    }
    for link in host.links.iter_mut().flatten() {
        *link = short_link(link);
    }
    name_all_mounts(container, &mut host);
    config.host_config = Some(Box::new(host));
    translate(CreateContainerQuery::default(), config.clone(), ApiVersion::NEWEST)
        .map_err(|error| error.to_string())?;
    Ok(config)
}

/// Podman reports its own defaults as if the user had requested them.
fn remove_podman_defaults(config: &mut Config, host: &mut HostConfig) {
    config.env.retain(|variable| variable != "container=podman" && !variable.starts_with("HOSTNAME="));
    host.annotations.retain(|key, _| {
        !["io.podman.", "io.container.", "io.kubernetes.", "org.opencontainers.", "org.systemd."]
            .iter()
            .any(|prefix| key.starts_with(prefix))
    });
    if matches!(host.network_mode.as_str(), "bridge" | "podman" | "slirp4netns" | "pasta") {
        host.network_mode.clear();
    }
    if matches!(host.log_config.kind.as_str(), "k8s-file" | "journald") {
        host.log_config = Default::default();
    }
    if host.uts_mode == "private" {
        host.uts_mode.clear();
    }
    host.cgroup_parent.clear();
    host.memory_swappiness = host.memory_swappiness.filter(|swappiness| *swappiness > 0);
    for limit in host.ulimits.iter_mut().flatten() {
        limit.name = limit.name.trim_start_matches("RLIMIT_").to_lowercase();
    }
    for options in host.tmpfs.values_mut() {
        *options = options
            .split(',')
            .filter(|option| !matches!(*option, "tmpcopyup" | "rprivate"))
            .collect::<Vec<_>>()
            .join(",");
    }
}

/// Returns what was requested for each network, without what the engine has assigned.
fn endpoints(container: &Container, networks: &[Network]) -> Result<NetworkingConfig, String> {
    let mut config = NetworkingConfig::default();
    for (name, endpoint) in &container.network_settings.networks {
        let name = if name == "podman" { "bridge" } else { name.as_str() };
        let Some(driver) = networks.iter().find(|network| network.name == name).map(|network| &network.driver) else {
            // Podman lists the modes of rootless containers as networks.
            continue;
        };
        let ipam_config = endpoint.ipam_config.clone();
        let fixed =
            ipam_config.iter().flat_map(|ipam| [&ipam.ipv4_address, &ipam.ipv6_address]).find(|ip| !ip.is_empty());
        if let Some(address) = fixed.filter(|_| driver == "bridge") {
            return Err(format!(
                "its fixed address {address} is in a subnet that Hoist cannot use too; recreate it by hand"
            ));
        }

        let mut aliases = endpoint.aliases.clone().filter(|_| name != "bridge").unwrap_or_default();
        aliases.retain(|alias| alias.len() < 12 || !container.id.starts_with(alias.as_str()));
        let settings = EndpointSettings {
            ipam_config,
            aliases: Some(aliases),
            links: endpoint.links.clone(),
            driver_opts: endpoint.driver_opts.clone(),
            gw_priority: endpoint.gw_priority,
            ..EndpointSettings::default()
        };
        config.endpoints_config.insert(name.to_owned(), settings);
    }
    Ok(config)
}

/// Converts `/db:/web/alias` to `db:alias`.
fn short_link(link: &str) -> String {
    let (name, alias) = link.split_once(':').unwrap_or((link, link));
    format!("{}:{}", name.trim_start_matches('/'), alias.rsplit('/').next().unwrap_or(alias))
}

/// Mounts by name what the container got anonymously, from its image or from other containers. Otherwise Hoist would
/// create empty volumes in their place.
fn name_all_mounts(container: &Container, host: &mut HostConfig) {
    let mut binds = Vec::new();
    for mount in container.mounts.iter().filter(|mount| matches!(mount.kind.as_str(), "volume" | "bind")) {
        let is_volume = mount.kind == "volume";
        let source = if is_volume { &mount.name } else { &mount.source };
        let mut requested = host.mounts.iter_mut().flatten();
        if let Some(requested) = requested.find(|requested| requested.target.trim_end_matches('/') == mount.destination)
        {
            requested.source.clone_from(source);
            continue;
        }
        let mut options: Vec<&str> =
            mount.mode.split(',').filter(|option| matches!(*option, "z" | "Z" | "nocopy")).collect();
        if !mount.rw {
            options.push("ro");
        }
        if !is_volume && !matches!(mount.propagation.as_str(), "" | "rprivate") {
            options.push(&mount.propagation);
        }
        binds.push(format!("{source}:{}:{}", mount.destination, options.join(",")).trim_end_matches(':').to_owned());
    }
    host.binds = Some(binds);
    host.volumes_from = None;
}
