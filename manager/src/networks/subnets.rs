//! Chooses the identifier and the subnets of a network that spans nodes.

use std::{collections::BTreeSet, net::IpAddr};

use hoist_proto::spec::{ClusterNetwork, IpamPool, NetworkAllocation, NetworkSpec};
use hoist_store::Tables;
use ipnet::{IpNet, Ipv6Net};

/// The first automatically assigned VXLAN identifier, as in Docker; lower identifiers are left for users to choose.
const FIRST_VNI: u32 = 4096;
const LAST_VNI: u32 = (1 << 24) - 1;
const VXLAN_ID_LIST_OPTION: &str = "com.docker.network.driver.overlay.vxlanid_list";

/// Fills in the settings that a network's definition leaves unspecified. The error is for users.
pub(crate) fn allocate(tables: &Tables, network: &ClusterNetwork) -> Result<NetworkAllocation, String> {
    let cluster = tables.cluster().ok_or("there is no cluster")?;
    let vni = identifier(tables, network)?;
    let pools = plan(tables, &network.spec, Some(network), vni)?;
    Ok(NetworkAllocation { vni, port: cluster.spec.data_port, pools })
}

fn identifier(tables: &Tables, network: &ClusterNetwork) -> Result<u32, String> {
    let others = tables.networks().iter().filter(|other| other.id != network.id);
    let used: BTreeSet<u32> = others.filter_map(|other| other.allocation.as_ref()).map(|a| a.vni).collect();
    if let Some(list) = network.spec.options.get(VXLAN_ID_LIST_OPTION) {
        let first = list.split(',').next().unwrap_or_default().trim();
        let vni = first.parse().ok().filter(|vni| (1..=LAST_VNI).contains(vni));
        let vni =
            vni.ok_or_else(|| format!("{VXLAN_ID_LIST_OPTION}={list}: {first:?} is not between 1 and {LAST_VNI}"))?;
        return if used.contains(&vni) {
            Err(format!("VXLAN identifier {vni} belongs to another network"))
        } else {
            Ok(vni)
        };
    }
    (FIRST_VNI..=LAST_VNI).find(|vni| !used.contains(vni)).ok_or_else(|| "no VXLAN identifier is left".to_owned())
}

/// Returns a network's subnets with all unspecified values filled in; `of` is the network itself if it has a record.
///
/// # Errors
/// Returns a message for users that names the part of the request that cannot be met.
pub(crate) fn plan(
    tables: &Tables,
    spec: &NetworkSpec,
    of: Option<&ClusterNetwork>,
    vni: u32,
) -> Result<Vec<IpamPool>, String> {
    let others = |other: &ClusterNetwork| of.is_none_or(|of| of.id != other.id);
    plan_among(tables, spec, &taken(tables, others), of.is_some_and(|network| network.spec.ingress), vni)
}

/// Checks that a new network can get its subnets once the `replaced` ones, and those that are being removed, are gone.
pub(crate) fn check_subnets(tables: &Tables, spec: &NetworkSpec, replaced: &[ClusterNetwork]) -> Result<(), String> {
    let stays = |other: &ClusterNetwork| !other.removing && replaced.iter().all(|old| old.id != other.id);
    plan_among(tables, spec, &taken(tables, stays), false, 0).map(drop)
}

fn plan_among(
    tables: &Tables,
    spec: &NetworkSpec,
    taken: &[(IpNet, String)],
    mesh: bool,
    vni: u32,
) -> Result<Vec<IpamPool>, String> {
    let cluster = tables.cluster().ok_or("there is no cluster")?;
    if !spec.enable_ipv4 && !spec.enable_ipv6 {
        return Err("IPv4 cannot be disabled in a Swarm scoped network without IPv6".into());
    }
    let mut pools = Vec::new();
    for v6 in [false, true] {
        let enabled = if v6 { spec.enable_ipv6 } else { spec.enable_ipv4 };
        let family = if v6 { "IPv6" } else { "IPv4" };
        let given = given(spec, v6)?;
        let pool = match (enabled, given) {
            (false, _) => continue,
            (true, Some((pool, subnet))) if !subnet.addr().is_unspecified() => {
                if let Some((other, name)) = taken.iter().find(|(other, _)| overlap(subnet, *other)) {
                    return Err(format!("subnet {subnet} overlaps with {other} of {name}"));
                }
                complete(pool.clone(), subnet)?
            }
            (true, given) => {
                let bases = cluster.spec.address_pools.iter().filter_map(|text| text.parse::<IpNet>().ok());
                let mut bases: Vec<IpNet> = bases.filter(|base| matches!(base, IpNet::V6(_)) == v6).collect();
                let mut size = cluster.spec.subnet_size;
                if v6 {
                    if bases.is_empty() {
                        bases.push(IpNet::V6(own_range(cluster.id.as_str(), vni)));
                    }
                    size = 64;
                }
                if mesh && !v6 {
                    // Every node and every task with a published port is on the mesh's network, so it gets a large
                    // subnet, far from the others. It takes at most a quarter of a pool, to leave room for them.
                    let quarter = bases.iter().map(|base| base.prefix_len() + 2).max().unwrap_or_default();
                    size = size.min(quarter.max(16));
                }
                // `0.0.0.0/24` requests any subnet of that size.
                if let Some(wanted) = given.map(|(_, subnet)| subnet.prefix_len()).filter(|size| *size > 0) {
                    size = wanted;
                    bases.retain(|base| base.prefix_len() <= size);
                }
                let choose = |avoided: &[IpNet]| {
                    let parts =
                        bases.iter().filter_map(|base| base.subnets(size.max(base.prefix_len())).ok()).flatten();
                    let others = || taken.iter().map(|(other, _)| other).chain(avoided);
                    let free = |subnet: &IpNet| !others().any(|other| overlap(*subnet, *other));
                    match mesh {
                        true => parts.take(1 << 16).filter(free).last(),
                        false => parts.take(1 << 20).find(free),
                    }
                };
                // A VPN may route all private ranges, so the nodes' routes are avoided only if another subnet is
                // available.
                let subnet = choose(&routes(tables, &bases)).or_else(|| choose(&[]));
                let subnet =
                    subnet.ok_or_else(|| format!("the cluster's address pools have no {family} subnet left"))?;
                complete(given.map(|(pool, _)| pool.clone()).unwrap_or_default(), subnet)?
            }
        };
        pools.push(pool);
    }
    Ok(pools)
}

/// Returns the ranges that a new subnet must not overlap: the subnets of other networks, and the nodes' own addresses.
fn taken(tables: &Tables, counts: impl Fn(&ClusterNetwork) -> bool) -> Vec<(IpNet, String)> {
    let others = tables.networks().iter().filter(|other| counts(other));
    let mut all = Vec::new();
    for other in others {
        for pool in other.allocation.iter().flat_map(|allocation| &allocation.pools) {
            if let Some(subnet) = pool.subnet.as_deref().and_then(|text| text.parse().ok()) {
                all.push((subnet, format!("network {}", other.spec.name)));
            }
        }
    }
    for node in tables.nodes().iter() {
        if let Some(address) = node.data_path() {
            all.push((IpNet::from(address), format!("node {}", node.description.hostname)));
        }
    }
    all
}

/// Returns the destinations of the nodes' own routes, except for those that cover a whole pool.
fn routes(tables: &Tables, pools: &[IpNet]) -> Vec<IpNet> {
    let all =
        tables.nodes().iter().flat_map(|node| &node.description.routes).filter_map(|text| text.parse::<IpNet>().ok());
    IpNet::aggregate(&all.filter(|route| !pools.iter().all(|pool| route.contains(pool))).collect())
}

/// Returns the subnets that a definition names and uses.
pub(crate) fn given_subnets(spec: &NetworkSpec) -> Vec<IpNet> {
    let used = spec.ipam.pools.iter().filter(|pool| spec.unused_pools().all(|unused| unused != *pool));
    let given = used.filter_map(|pool| pool.subnet.as_ref()?.parse::<IpNet>().ok());
    given.filter(|subnet| !subnet.addr().is_unspecified()).collect()
}

pub(crate) fn have_common_subnet(one: &NetworkSpec, other: &NetworkSpec) -> bool {
    let taken = given_subnets(other);
    given_subnets(one).into_iter().any(|subnet| taken.iter().any(|taken| overlap(subnet, *taken)))
}

pub(crate) fn overlap(a: IpNet, b: IpNet) -> bool {
    a.contains(&b) || b.contains(&a)
}

/// Returns the unique local subnet (RFC 4193) of a network: the cluster determines the global ID, the network's
/// identifier the subnet ID.
fn own_range(cluster: &str, vni: u32) -> Ipv6Net {
    let digest = hoist_toolbox::json::digest(&cluster);
    let global = u128::from_str_radix(digest.get(..10).unwrap_or("0"), 16).unwrap_or_default();
    let bits = 0xfd << 120 | global << 80 | u128::from(vni & 0xffff) << 64;
    Ipv6Net::new_assert(std::net::Ipv6Addr::from_bits(bits), 64)
}

fn given(spec: &NetworkSpec, v6: bool) -> Result<Option<(&IpamPool, IpNet)>, String> {
    let mut found = None;
    for pool in &spec.ipam.pools {
        let Some(text) = pool.subnet.as_deref() else {
            if *pool == IpamPool::default() {
                continue;
            }
            return Err("an address range, gateway or auxiliary address needs a subnet".into());
        };
        let subnet: IpNet = text.parse().map_err(|_| format!("subnet {text:?} is not ADDRESS/BITS"))?;
        if matches!(subnet, IpNet::V6(_)) == v6 && found.replace((pool, subnet.trunc())).is_some() {
            return Err("only one subnet per IP family is allowed".into());
        }
    }
    Ok(found)
}

fn complete(mut pool: IpamPool, subnet: IpNet) -> Result<IpamPool, String> {
    pool.subnet = Some(subnet.to_string());
    let mut range = subnet;
    if let Some(text) = &pool.ip_range {
        range = text.parse::<IpNet>().map_err(|_| format!("IP range {text:?} is not ADDRESS/BITS"))?.trunc();
        if !subnet.contains(&range) {
            return Err(format!("range {range} is not inside subnet {subnet}"));
        }
    }
    let taken = |address: &IpAddr| pool.aux_addresses.values().any(|other| other == address);
    match pool.gateway {
        Some(gateway) if !subnet.contains(&gateway) => {
            return Err(format!("gateway {gateway} is not inside subnet {subnet}"));
        }
        Some(_) => {}
        None => {
            let usable = |address: &IpAddr| *address != subnet.network() && *address != subnet.broadcast();
            let first = range.hosts().find(|address| usable(address) && !taken(address));
            pool.gateway = Some(first.ok_or_else(|| format!("no address of {range} is left for the gateway"))?);
        }
    }
    Ok(pool)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ipam_pool_gets_defaults_or_is_rejected() {
        let pool = |range: Option<&str>, gateway: Option<&str>| IpamPool {
            ip_range: range.map(str::to_owned),
            gateway: gateway.map(|text| text.parse().unwrap()),
            ..IpamPool::default()
        };
        let subnet = "10.5.0.0/16".parse().unwrap();
        let gateway = |made: Result<IpamPool, String>| made.unwrap().gateway.unwrap().to_string();
        assert_eq!(gateway(complete(pool(None, None), subnet)), "10.5.0.1");
        assert_eq!(gateway(complete(pool(Some("10.5.8.0/24"), None), subnet)), "10.5.8.1");
        assert_eq!(gateway(complete(pool(None, Some("10.5.9.9")), subnet)), "10.5.9.9");
        assert!(complete(pool(None, Some("10.6.0.1")), subnet).unwrap_err().contains("not inside"));
        assert!(complete(pool(Some("10.6.0.0/24"), None), subnet).unwrap_err().contains("not inside"));
    }
}
