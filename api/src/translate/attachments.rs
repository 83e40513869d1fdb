//! The networks of a task with its addresses there, in the format that reverse proxies read.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use hoist_proto::{
    id::NetworkId,
    spec::{ClusterNetwork, IpamPool, Task},
};
use serde_json::{Value, json};

use super::time;

/// Returns a task's `NetworksAttachments`: one for each network that spans nodes, including the routing mesh's.
pub fn attachments(task: &Task, networks: &BTreeMap<NetworkId, Arc<ClusterNetwork>>) -> Vec<Value> {
    let known = task.addresses.iter().filter_map(|given| Some((given, networks.get(&given.network)?)));
    let one = |(given, network): (&hoist_proto::spec::NetworkAddresses, &Arc<ClusterNetwork>)| {
        let pools = network.allocation.as_ref().map_or(&network.spec.ipam.pools, |allocation| &allocation.pools);
        let addresses: Vec<String> = given.addresses.iter().map(|address| with_prefix(*address, pools)).collect();
        json!({ "Network": show(network, pools), "Addresses": addresses })
    };
    known.map(one).collect()
}

/// Formats an address with the prefix length of its subnet, such as `10.0.1.3/24`.
fn with_prefix(address: IpAddr, pools: &[IpamPool]) -> String {
    let same_family = |subnet: &&String| subnet.contains(':') == address.is_ipv6();
    let subnet = pools.iter().filter_map(|pool| pool.subnet.as_ref()).find(same_family);
    match subnet.and_then(|subnet| subnet.split_once('/')) {
        Some((_, length)) => format!("{address}/{length}"),
        None => format!("{address}/{}", if address.is_ipv6() { 128 } else { 32 }),
    }
}

/// Converts a network to the format of Swarm's objects.
fn show(network: &ClusterNetwork, pools: &[IpamPool]) -> Value {
    let spec = &network.spec;
    let config = |pool: &IpamPool| {
        let gateway = pool.gateway.map(|address| address.to_string());
        json!({ "Subnet": pool.subnet.clone().unwrap_or_default(), "Gateway": gateway.unwrap_or_default() })
    };
    let configs: Vec<Value> = pools.iter().map(config).collect();
    let asked: Vec<Value> = spec.ipam.pools.iter().map(config).collect();
    let mut options = spec.options.clone();
    if let Some(allocation) = &network.allocation {
        let list = options.entry("com.docker.network.driver.overlay.vxlanid_list".to_owned());
        list.or_insert_with(|| allocation.vni.to_string());
    }
    json!({
        "ID": network.id.to_string(),
        "Version": { "Index": network.meta.version },
        "CreatedAt": time::format_rfc3339(Some(network.meta.created)),
        "UpdatedAt": time::format_rfc3339(Some(network.meta.updated)),
        "Spec": {
            "Name": spec.name,
            "Labels": spec.labels,
            "DriverConfiguration": { "Name": spec.driver, "Options": spec.options },
            "IPv6Enabled": spec.enable_ipv6,
            "Internal": spec.internal,
            "Attachable": spec.attachable,
            "Ingress": spec.ingress,
            "IPAMOptions": { "Driver": {}, "Configs": asked },
            "Scope": "swarm",
        },
        "DriverState": { "Name": spec.driver, "Options": options },
        "IPAMOptions": { "Driver": { "Name": "default" }, "Configs": configs },
    })
}
