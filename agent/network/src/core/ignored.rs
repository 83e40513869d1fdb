//! Finds the settings that are accepted, as in Docker, but have no effect. Invalid ones are refused when they are used.

use std::collections::BTreeMap;

use hoist_proto::spec::NetworkSpec;
use hoist_toolbox::parse_bool;

use super::direct::DirectSettings;
use super::network::is_direct;
use crate::ipam::family_name;
use crate::settings::{BridgeSettings, EndpointSettings};

/// Returns a warning for each setting of a network that has no effect.
pub fn ignored_network_settings(spec: &NetworkSpec) -> Vec<String> {
    // A template has no driver yet.
    if spec.config_only {
        return Vec::new();
    }

    let mut warnings = Vec::new();
    for subnet in spec.unused_pools().filter_map(|pool| pool.subnet.as_ref()) {
        warnings.push(format!("subnet {subnet} is ignored: {} is not enabled", family_name(subnet.contains(':'))));
    }

    let driver = if spec.driver.is_empty() { "bridge" } else { &spec.driver };
    for option in unknown_options(spec) {
        let value = spec.options.get(&option).and_then(|value| parse_bool(value));
        let why = match option.as_str() {
            NetworkSpec::ENABLE_IPV4_OPTION if value == Some(spec.enable_ipv4) => continue,
            NetworkSpec::ENABLE_IPV6_OPTION if value == Some(spec.enable_ipv6) => continue,
            NetworkSpec::ENABLE_IPV4_OPTION => "use --ipv4 or enable_ipv4".to_owned(),
            NetworkSpec::ENABLE_IPV6_OPTION => "use --ipv6 or enable_ipv6".to_owned(),
            "mtu" => "use com.docker.network.driver.mtu".to_owned(),
            _ => format!("the {driver} driver has no such option"),
        };
        warnings.push(format!("driver option {option} is ignored: {why}"));
    }
    warnings
}

/// Returns a warning for each unknown option of a container's connection to a network.
pub fn ignored_endpoint_options(options: &BTreeMap<String, String>) -> Vec<String> {
    let unknown = EndpointSettings::parse(options).unwrap_or_default().unknown;
    unknown.iter().map(|option| format!("driver option {option} is ignored: endpoints have no such option")).collect()
}

fn unknown_options(spec: &NetworkSpec) -> Vec<String> {
    let unknown = if is_direct(&spec.driver) {
        DirectSettings::parse(spec, None).map(|settings| settings.unknown)
    } else {
        BridgeSettings::parse(spec, None).map(|settings| settings.unknown)
    };
    unknown.unwrap_or_default()
}
