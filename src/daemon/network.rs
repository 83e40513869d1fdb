//! Applies the settings for networks.

use std::net::IpAddr;

use hoist_network::NetworksConfig;

use super::{DaemonError, DaemonSettings, settings::invalid_setting};

/// Sets the options of networks from the daemon's settings.
///
/// # Errors
/// Fails for an invalid setting, and names it.
pub fn apply(settings: &DaemonSettings, options: &mut NetworksConfig) -> Result<(), DaemonError> {
    options.mtu = settings.mtu;
    options.relays = settings.userland_proxy.unwrap_or(true);
    options.dns.servers.clone_from(&settings.dns);
    if !settings.default_address_pools.is_empty() {
        options.pools = settings.address_pools()?;
    }
    options.network_options.clone_from(&settings.default_network_opts);
    default_network(settings, options)
}

/// Sets the options of the default network.
fn default_network(settings: &DaemonSettings, options: &mut NetworksConfig) -> Result<(), DaemonError> {
    for (setting, bip, v6) in [("bip", &settings.bip, false), ("bip6", &settings.bip6, true)] {
        let Some(bip) = bip else { continue };
        let subnet = settings.subnet(setting, bip)?;
        if v6 && !subnet.is_ipv6() {
            return Err(invalid_setting(setting, bip, "it is not an IPv6 subnet"));
        }
        options.default_subnets.push(subnet);
        // `bip` is the bridge's address, unless it is the subnet's own.
        let address: Option<IpAddr> = bip.split('/').next().and_then(|a| a.parse().ok());
        options.default_gateways.extend(address.filter(|a| *a != subnet.base()));
    }
    match settings.bridge.as_deref() {
        Some("none") => {
            return Err(invalid_setting(
                "bridge",
                "none",
                "the default network cannot be removed; run containers with --network none instead",
            ));
        }
        Some(_) if settings.bip.is_some() || settings.bip6.is_some() => {
            return Err(invalid_setting(
                "bridge",
                "with bip",
                "an existing bridge already has its addresses: set only one of the two",
            ));
        }
        Some("") | None => {}
        Some(name) => options.bridge = Some(name.to_owned()),
    }
    options.default_ipv6 = settings.ipv6;
    for (setting, text, v6) in
        [("fixed-cidr", &settings.fixed_cidr, false), ("fixed-cidr-v6", &settings.fixed_cidr_v6, true)]
    {
        let Some(text) = text else { continue };
        let range = settings.subnet(setting, text)?;
        if range.is_ipv6() != v6 {
            return Err(invalid_setting(
                setting,
                text,
                if v6 { "it is not an IPv6 subnet" } else { "it is not an IPv4 subnet" },
            ));
        }
        // Without a subnet that contains it, the range is the subnet, as in dockerd.
        match options.default_subnets.iter().find(|subnet| subnet.is_ipv6() == v6) {
            None => options.default_subnets.push(range),
            Some(subnet) if subnet.covers(range) => options.default_ranges.push(range),
            Some(subnet) => return Err(invalid_setting(setting, text, &format!("it is not inside {subnet}"))),
        }
    }
    let routers = [
        ("default-gateway", settings.default_gateway.map(IpAddr::V4)),
        ("default-gateway-v6", settings.default_gateway_v6.map(IpAddr::V6)),
    ];
    for (setting, router) in routers {
        let Some(router) = router else { continue };
        if !options.default_subnets.iter().any(|subnet| subnet.contains(router)) {
            return Err(invalid_setting(
                setting,
                &router.to_string(),
                "set the default network's subnet too, with bip",
            ));
        }
        options.default_routers.push(router);
    }
    let mut option = |name: &str, value: String| {
        options.default_options.insert(format!("com.docker.network.bridge.{name}"), value);
    };
    if settings.icc == Some(false) {
        option("enable_icc", "false".to_owned());
    }
    if settings.ip_masq == Some(false) {
        option("enable_ip_masquerade", "false".to_owned());
    }
    match settings.ip {
        Some(IpAddr::V4(address)) => option("host_binding_ipv4", address.to_string()),
        Some(address) => return Err(invalid_setting("ip", &address.to_string(), "expected an IPv4 address")),
        None => {}
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn applied(text: &str) -> Result<NetworksConfig, String> {
        let map = serde_json::from_str(text).expect("an object");
        let settings = DaemonSettings::of(map)?;
        let mut options = NetworksConfig::new("", "");
        apply(&settings, &mut options).map_err(|err| err.chain())?;
        Ok(options)
    }

    #[test]
    fn default_network_follows_daemon_settings() {
        let options = applied(
            r#"{"bip": "10.1.0.5/16", "fixed-cidr": "10.1.7.0/24", "default-gateway": "10.1.0.9", "icc": false,
                "ip-masq": true, "ip": "127.0.0.1", "fixed-cidr-v6": "fd00:7::/64", "ipv6": true,
                "default-network-opts": {"bridge": {"com.docker.network.driver.mtu": "1400"}}}"#,
        )
        .unwrap();
        assert_eq!(
            options.default_subnets.iter().map(ToString::to_string).collect::<Vec<_>>(),
            ["10.1.0.0/16", "fd00:7::/64"]
        );
        assert_eq!(options.default_gateways, ["10.1.0.5".parse::<IpAddr>().unwrap()]);
        assert_eq!(options.default_ranges[0].to_string(), "10.1.7.0/24");
        assert_eq!(options.default_options.len(), 2);
        assert_eq!(options.network_options["bridge"]["com.docker.network.driver.mtu"], "1400");
        for (text, words) in [
            (r#"{"fixed-cidr": "x"}"#, "fixed-cidr"),
            (r#"{"fixed-cidr": "fd00::/64"}"#, "not an IPv4 subnet"),
            (r#"{"bip": "10.1.0.1/16", "fixed-cidr": "10.2.0.0/24"}"#, "not inside 10.1.0.0/16"),
            (r#"{"default-gateway": "10.1.0.9"}"#, "bip"),
            (r#"{"bridge": "none"}"#, "cannot be removed"),
            (r#"{"bridge": "br0", "bip": "10.1.0.1/16"}"#, "only one of the two"),
            (r#"{"ip": "::1"}"#, "expected an IPv4 address"),
        ] {
            let said = applied(text).unwrap_err();
            assert!(said.contains(words), "{text}: {said}");
        }
    }
}
