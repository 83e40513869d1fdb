//! Parses the driver options of networks and endpoints.

use std::{collections::BTreeMap, net::IpAddr};

use hoist_proto::spec::{ENCRYPTED_OPTION, NetworkSpec};

use crate::error::Error;

/// The parsed options of a bridge network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct BridgeSettings {
    /// The bridge's name, if the user has chosen one.
    pub(crate) name: Option<String>,
    pub(crate) masquerade: bool,
    /// Whether containers can reach each other.
    pub(crate) icc: bool,
    pub(crate) mtu: Option<u32>,
    /// The default host address of published ports.
    pub(crate) host_ip: Option<IpAddr>,
    /// The prefix of interface names in containers, which is followed by a number.
    pub(crate) interface_prefix: String,
    /// Whether the bridge gets no IPv4 address.
    pub(crate) inhibit_ipv4: bool,
    /// Whether traffic to other machines is encrypted.
    pub(crate) encrypted: bool,
    ipv4: GatewaySettings,
    ipv6: GatewaySettings,
    /// The host's interfaces from which published ports can be reached at the containers' own addresses.
    pub(crate) trusted_interfaces: Vec<String>,
    /// The options that the driver does not have.
    pub(crate) unknown: Vec<String>,
}

/// How one address family of a bridge is connected to other networks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct GatewaySettings {
    pub(crate) mode: GatewayMode,
    /// The source address of outbound connections; by default, that of the interface through which they leave.
    pub(crate) source: Option<IpAddr>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum GatewayMode {
    /// Containers are hidden behind the host's addresses.
    #[default]
    Nat,
    /// Likewise, but all their ports can also be reached at their own addresses.
    NatUnprotected,
    /// Nothing is translated, and published ports are reached at the containers' addresses.
    Routed,
    /// The host has no address on the bridge.
    Isolated,
}

impl GatewayMode {
    fn parse(value: &str, spec: &NetworkSpec) -> Result<Self, &'static str> {
        match value {
            "nat" => Ok(Self::Nat),
            _ if spec.driver == "overlay" => Err("an overlay network only supports nat; use the driver bridge"),
            "nat-unprotected" => Ok(Self::NatUnprotected),
            "routed" => Ok(Self::Routed),
            "isolated" if spec.internal => Ok(Self::Isolated),
            "isolated" => Err("this mode can only be used for an internal network"),
            _ => Err("expected nat, nat-unprotected, routed or isolated"),
        }
    }
}

impl BridgeSettings {
    pub(crate) fn gateway(&self, v6: bool) -> GatewaySettings {
        if v6 { self.ipv6 } else { self.ipv4 }
    }

    /// Returns whether these settings only work if the host itself routes the bridge's packets.
    pub(crate) fn needs_host_routing(&self) -> bool {
        let needs = |own: GatewaySettings| {
            own.source.is_some() || matches!(own.mode, GatewayMode::NatUnprotected | GatewayMode::Routed)
        };
        needs(self.ipv4) || needs(self.ipv6) || !self.trusted_interfaces.is_empty()
    }

    pub(crate) fn parse(spec: &NetworkSpec, default_mtu: Option<u32>) -> Result<Self, Error> {
        let mut settings = Self {
            name: None,
            masquerade: true,
            icc: true,
            mtu: default_mtu,
            host_ip: None,
            interface_prefix: "eth".into(),
            inhibit_ipv4: false,
            encrypted: false,
            ipv4: GatewaySettings::default(),
            ipv6: GatewaySettings::default(),
            trusted_interfaces: Vec::new(),
            unknown: Vec::new(),
        };
        for (option, value) in &spec.options {
            let wrong = |reason: &str| Error::DriverOption {
                option: option.clone(),
                value: value.clone(),
                reason: reason.to_owned(),
            };
            let yes_or_no = || hoist_toolbox::parse_bool(value).ok_or_else(|| wrong("expected true or false"));
            match option.as_str() {
                // These values select the default.
                "com.docker.network.bridge.name" if value.is_empty() => {}
                "com.docker.network.driver.mtu" if value == "0" => {}
                "com.docker.network.bridge.name" => {
                    check_interface_name(value)?;
                    settings.name = Some(value.clone());
                }
                "com.docker.network.bridge.enable_ip_masquerade" => settings.masquerade = yes_or_no()?,
                "com.docker.network.bridge.enable_icc" => settings.icc = yes_or_no()?,
                "com.docker.network.bridge.inhibit_ipv4" => settings.inhibit_ipv4 = yes_or_no()?,
                // Docker marks its default network with this option.
                "com.docker.network.bridge.default_bridge" => _ = yes_or_no()?,
                "com.docker.network.bridge.host_binding_ipv4" => {
                    // Despite its name, the option takes both families.
                    settings.host_ip = Some(value.parse().map_err(|_| wrong("expected an IP address"))?);
                }
                "com.docker.network.driver.mtu" => {
                    settings.mtu = Some(mtu(value).map_err(wrong)?);
                }
                "com.docker.network.container_iface_prefix" | "com.docker.network.bridge.container_iface_prefix" => {
                    check_interface_name(&format!("{value}0"))?;
                    settings.interface_prefix.clone_from(value);
                }
                "com.docker.network.bridge.gateway_mode_ipv4" => {
                    settings.ipv4.mode = GatewayMode::parse(value, spec).map_err(wrong)?;
                }
                "com.docker.network.host_ipv4" if spec.driver != "overlay" => {
                    let address = value.parse().map_err(|_| wrong("expected an IPv4 address"))?;
                    settings.ipv4.source = Some(IpAddr::V4(address));
                }
                "com.docker.network.bridge.gateway_mode_ipv6" => {
                    settings.ipv6.mode = GatewayMode::parse(value, spec).map_err(wrong)?;
                }
                "com.docker.network.host_ipv6" if spec.driver != "overlay" => {
                    let address = value.parse().map_err(|_| wrong("expected an IPv6 address"))?;
                    settings.ipv6.source = Some(IpAddr::V6(address));
                }
                "com.docker.network.bridge.trusted_host_interfaces" if spec.driver != "overlay" => {
                    for name in value.split(':').filter(|name| !name.is_empty()) {
                        check_interface_name(name)?;
                        settings.trusted_interfaces.push(name.to_owned());
                    }
                }
                // The cluster assigns the identifiers.
                "com.docker.network.driver.overlay.vxlanid_list" if spec.driver == "overlay" => {}
                ENCRYPTED_OPTION if spec.driver == "overlay" => {
                    settings.encrypted =
                        hoist_proto::spec::encrypted(value).ok_or_else(|| wrong("expected true or false"))?;
                }
                _ => settings.unknown.push(option.clone()),
            }
        }
        Ok(settings)
    }
}

/// The parsed driver options of an endpoint.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct EndpointSettings {
    pub(crate) interface: Option<String>,
    /// Names below `/proc/sys` with slashes, and their values; `IFNAME` stands for the interface.
    pub(crate) sysctls: Vec<(String, String)>,
    /// The endpoint options that do not exist.
    pub(crate) unknown: Vec<String>,
}

impl EndpointSettings {
    pub(crate) fn parse(options: &BTreeMap<String, String>) -> Result<Self, Error> {
        let mut settings = Self::default();
        for (option, value) in options {
            let wrong = |reason: &str| Error::DriverOption {
                option: option.clone(),
                value: value.clone(),
                reason: reason.to_owned(),
            };
            match option.as_str() {
                "com.docker.network.endpoint.ifname" => {
                    check_interface_name(value)?;
                    settings.interface = Some(value.clone());
                }
                "com.docker.network.endpoint.sysctls" => {
                    for assignment in value.split(',').filter(|a| !a.is_empty()) {
                        let (name, to) = assignment.split_once('=').ok_or_else(|| wrong("expected name=value"))?;
                        let parts: Vec<&str> = name.split('.').collect();
                        // Only settings of this interface are allowed, because others belong to the container.
                        let of_interface = matches!(parts[..],
                            ["net", "ipv4" | "ipv6" | "mpls", "conf" | "neigh" | "input", "IFNAME", ref rest @ ..]
                                if !rest.is_empty() && rest.iter().all(|p| !p.is_empty() && !p.contains('/')));
                        if !of_interface {
                            return Err(wrong("expected a per-interface sysctl, such as net.ipv4.conf.IFNAME.…"));
                        }
                        settings.sysctls.push((parts.join("/"), to.to_owned()));
                    }
                }
                // Options for other drivers are kept and shown, but have no effect, as in Docker.
                option if !option.starts_with("com.docker.network.endpoint.") => {}
                _ => settings.unknown.push(option.clone()),
            }
        }
        Ok(settings)
    }
}

/// Checks whether the kernel accepts a name for an interface (`dev_valid_name`).
pub(crate) fn check_interface_name(name: &str) -> Result<(), Error> {
    let refuse = |reason: &str| Err(Error::Interface { name: name.to_owned(), reason: reason.to_owned() });
    if name.is_empty() || name.len() > 15 {
        refuse("it must have 1 to 15 characters")
    } else if name == "." || name == ".." || name == "all" || name == "default" {
        refuse("it is reserved")
    } else if !name.bytes().all(|b| b.is_ascii_graphic() && !matches!(b, b'/' | b':' | b'%')) {
        refuse("it contains an invalid character")
    } else {
        Ok(())
    }
}

/// Parses an MTU. Every link must support 68 bytes (RFC 791), and the largest IP packet has 65535.
pub(crate) fn mtu(value: &str) -> Result<u32, &'static str> {
    value.parse().ok().filter(|m| (68..=65535).contains(m)).ok_or("expected a number from 68 to 65535")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(option: &str, value: &str) -> Result<BridgeSettings, String> {
        let mut spec = NetworkSpec { driver: "bridge".into(), ..NetworkSpec::default() };
        spec.options.insert(format!("com.docker.network.{option}"), value.into());
        BridgeSettings::parse(&spec, None).map_err(|e| e.to_string())
    }

    #[test]
    fn bridge_options_are_parsed() {
        assert_eq!(parse("bridge.name", "br-x").unwrap().name.as_deref(), Some("br-x"));
        assert!(!parse("bridge.enable_icc", "false").unwrap().icc);
        assert!(!parse("bridge.enable_ip_masquerade", "0").unwrap().masquerade);
        assert_eq!(parse("driver.mtu", "9000").unwrap().mtu, Some(9000));
    }

    #[test]
    fn invalid_option_error_names_the_option() {
        let refusals = [
            parse("bridge.enable_icc", "maybe"),
            parse("driver.mtu", "12"),
            parse("bridge.name", "a-name-that-is-too-long"),
            parse("bridge.gateway_mode_ipv4", "isolated"),
            parse("host_ipv4", "::1"),
        ]
        .map(Result::unwrap_err);
        insta::assert_snapshot!(refusals.join("\n"), @r#"
        driver option com.docker.network.bridge.enable_icc="maybe": expected true or false
        driver option com.docker.network.driver.mtu="12": expected a number from 68 to 65535
        interface name "a-name-that-is-too-long" cannot be used: it must have 1 to 15 characters
        driver option com.docker.network.bridge.gateway_mode_ipv4="isolated": this mode can only be used for an internal network
        driver option com.docker.network.host_ipv4="::1": expected an IPv4 address
        "#);
    }

    #[test]
    fn endpoint_sysctls_are_limited_to_the_interface() {
        let parse = |value: &str| {
            EndpointSettings::parse(&BTreeMap::from([("com.docker.network.endpoint.sysctls".into(), value.into())]))
        };
        assert_eq!(
            parse("net.ipv4.conf.IFNAME.log_martians=1").unwrap().sysctls,
            [("net/ipv4/conf/IFNAME/log_martians".to_owned(), "1".to_owned())]
        );
        for bad in ["net.ipv4.ip_forward=1", "net.ipv4.conf.IFNAME=1", "net.ipv4.conf.IFNAME.a/../b=1", "x"] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }
}
