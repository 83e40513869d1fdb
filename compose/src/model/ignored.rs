//! Finds the keys of services that Docker on Linux accepts, but that have no effect there or here.

use std::collections::BTreeMap;

use super::{Network, Project, Service};

impl Project {
    /// Returns a warning for each key that has no effect, by service.
    pub fn ignored_keys(&self) -> BTreeMap<String, Vec<String>> {
        let warnings = |service: &Service| [foreign_keys(service), self.unused_addresses(service)].concat();
        self.services.values().map(|service| (service.name.clone(), warnings(service))).collect()
    }

    fn unused_addresses(&self, service: &Service) -> Vec<String> {
        let mut warnings = Vec::new();
        for (key, options) in &service.networks {
            let (Some(options), Some(network)) = (options, self.networks.get(key)) else { continue };
            for (version, address) in [(4, &options.ipv4_address), (6, &options.ipv6_address)] {
                if address.is_some() && network.has_unused_subnet(version == 6) {
                    warnings.push(format!("ipv{version}_address is ignored: network {key:?} has no IPv{version}"));
                }
            }
        }
        warnings
    }
}

impl Network {
    /// Returns whether an address family is enabled: by its key, or else by the driver option of the same name.
    pub fn enables_family(&self, v6: bool) -> bool {
        let (given, option) = match v6 {
            true => (self.enable_ipv6, "com.docker.network.enable_ipv6"),
            false => (self.enable_ipv4, "com.docker.network.enable_ipv4"),
        };
        given.or_else(|| hoist_toolbox::parse_bool(self.driver_opts.get(option)?)).unwrap_or(!v6)
    }

    /// Returns whether the network has a subnet of an address family, although that family is disabled.
    pub fn has_unused_subnet(&self, v6: bool) -> bool {
        let mut subnets = self.ipam.config.iter().filter_map(|pool| pool.subnet.as_ref());
        !self.external && !self.enables_family(v6) && subnets.any(|subnet| subnet.contains(':') == v6)
    }
}

impl Service {
    /// Returns whether `userns_mode` is Podman's `keep-id`. Unlike its other modes, this one promises no isolation.
    pub fn keeps_user_id(&self) -> bool {
        self.userns_mode.as_ref().is_some_and(|mode| mode.starts_with("keep-id"))
    }
}

fn foreign_keys(service: &Service) -> Vec<String> {
    let keys = [
        ("cpu_count", service.cpu_count.is_some(), "it applies only to Windows; use cpus"),
        ("cpu_percent", service.cpu_percent.is_some(), "it applies only to Windows; use cpus"),
        ("credential_spec", service.credential_spec.is_some(), "it applies only to Windows"),
        ("userns_mode keep-id", service.keeps_user_id(), "it applies only to Podman"),
    ];
    let given = keys.into_iter().filter(|(_, is_given, _)| *is_given);
    let mut warnings: Vec<String> = given.map(|(key, _, why)| format!("{key} is ignored: {why}")).collect();

    for port in &service.ports {
        if let Some(mode) = port.mode.as_deref().filter(|mode| !matches!(*mode, "" | "ingress" | "host")) {
            warnings.push(format!("mode {mode:?} of port {} is ignored: expected ingress or host", port.target));
        }
    }
    for port in service.expose.iter().filter(|port| port.contains(':')) {
        warnings.push(format!("the host's part of {port:?} in expose is ignored: use ports to publish it"));
    }
    for file in service.secrets.iter().chain(&service.configs) {
        for name in file.uid.iter().chain(&file.gid).filter(|id| id.parse::<u32>().is_err()) {
            warnings.push(format!("the owner {name:?} of {:?} is ignored: uid and gid are numbers", file.source));
        }
    }
    warnings
}
