//! Address management without side effects: chooses the subnets of networks and the addresses of their containers.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv6Addr},
};

use hoist_proto::spec::{IpamPool, NetworkSpec};

use crate::error::Error;
use crate::ident::fnv;
use crate::model::NetworkSubnet;
use crate::options::SubnetPool;
use crate::subnet::Subnet;

/// The subnets in use, against which a new one is checked.
#[derive(Debug, Default)]
pub(crate) struct UsedSubnets {
    /// Subnets of our networks, with the networks' names.
    pub(crate) networks: Vec<(Subnet, String)>,
    pub(crate) routes: Vec<UsedRoute>,
    /// The host's name servers, which would become unreachable inside a new subnet.
    pub(crate) name_servers: Vec<Subnet>,
}

/// A route of the host.
#[derive(Debug)]
pub(crate) struct UsedRoute {
    pub(crate) destination: Subnet,
    pub(crate) interface: String,
    /// Whether the destination is reached directly, without a gateway.
    pub(crate) on_link: bool,
}

/// Shorter prefixes stand for a default route: VPNs override it with `0.0.0.0/1` and `128.0.0.0/1`.
const MIN_SPECIFIC_ROUTE_PREFIX: u8 = 8;

impl UsedSubnets {
    /// Chooses a subnet that no route overlaps. As a VPN may route all private ranges, the second choice is one inside
    /// a wider route through a gateway.
    fn choose(&self, pools: &[SubnetPool]) -> Option<Subnet> {
        [false, true].into_iter().find_map(|inside_routes| {
            pools.iter().find_map(|pool| {
                let is_avoided = |route: &&UsedRoute| {
                    let prefix = route.destination.prefix();
                    prefix >= MIN_SPECIFIC_ROUTE_PREFIX && (!inside_routes || route.on_link || prefix >= pool.size)
                };
                self.first_free(pool, self.routes.iter().filter(is_avoided).map(|route| route.destination))
            })
        })
    }

    /// Returns the first subnet of a pool that overlaps no other, with one sort and one pass, however full the pool is.
    fn first_free(&self, pool: &SubnetPool, routes: impl Iterator<Item = Subnet>) -> Option<Subnet> {
        let all =
            self.networks.iter().map(|(subnet, _)| *subnet).chain(routes).chain(self.name_servers.iter().copied());
        let mut others: Vec<Subnet> = all.filter(|subnet| subnet.overlaps(pool.base)).collect();
        others.sort();
        let mut free = pool.base.parts(pool.size).next()?;
        for other in others {
            if other.base() > free.last() {
                break;
            }
            if other.overlaps(free) {
                let last = pool.base.offset(other.last().max(free.last()))?;
                free = Subnet::new(pool.base.nth(last.checked_add(1)?)?, pool.size)?;
            }
        }
        Some(free)
    }

    /// Checks a subnet that the user chose. It may lie inside a wider route of the host, since the more specific route
    /// wins. It must not hide a route that is equally or more specific.
    fn check(&self, subnet: Subnet) -> Result<(), Error> {
        if let Some((other, network)) = self.networks.iter().find(|(s, _)| s.overlaps(subnet)) {
            return Err(Error::Overlap { subnet, other: *other, network: network.clone() });
        }
        match self.routes.iter().find(|route| subnet.covers(route.destination)) {
            Some(route) => {
                Err(Error::OverlapRoute { subnet, route: route.destination, interface: route.interface.clone() })
            }
            None => Ok(()),
        }
    }
}

/// Completes the address plan of a specification, and rejects inconsistent values.
///
/// # Errors
/// [`Error::Plan`], [`Error::Overlap`], [`Error::OverlapRoute`], [`Error::PoolsExhausted`].
pub(crate) fn plan(spec: &NetworkSpec, pools: &[SubnetPool], taken: &UsedSubnets) -> Result<Vec<NetworkSubnet>, Error> {
    if !matches!(spec.ipam.driver.as_str(), "" | "default") {
        return Err(Error::IpamDriver(spec.ipam.driver.clone()));
    }
    if !spec.enable_ipv4 && !spec.enable_ipv6 {
        return Err(Error::Plan("IPv4 and IPv6 are both disabled".into()));
    }
    let mut plan = Vec::new();
    for v6 in [false, true] {
        let enabled = if v6 { spec.enable_ipv6 } else { spec.enable_ipv4 };
        match (enabled, given(spec, v6)?) {
            (false, _) => {}
            (true, Some((subnet, pool))) if !subnet.base().is_unspecified() => {
                taken.check(subnet)?;
                plan.push(complete(pool, subnet)?);
            }
            (true, given) => {
                // `0.0.0.0/24` requests any subnet of that size.
                let size = given.map(|(subnet, _)| subnet.prefix()).filter(|size| *size > 0);
                let pools: Vec<SubnetPool> = pools
                    .iter()
                    .map(|pool| SubnetPool { base: pool.base, size: size.unwrap_or(pool.size) })
                    .filter(|pool| pool.base.is_ipv6() == v6 && pool.base.prefix() <= pool.size)
                    .collect();
                if let Some(size) = size.filter(|_| pools.is_empty()) {
                    return Err(Error::Plan(format!("no default address pool is large enough for a /{size} subnet")));
                }
                let subnet = taken.choose(&pools).ok_or(Error::PoolsExhausted(family_name(v6)))?;
                plan.push(complete(given.map_or(&IpamPool::default(), |(_, pool)| pool), subnet)?);
            }
        }
    }
    Ok(plan)
}

/// Returns the only pool with a subnet of this family.
fn given(spec: &NetworkSpec, v6: bool) -> Result<Option<(Subnet, &IpamPool)>, Error> {
    let mut found = None;
    for pool in &spec.ipam.pools {
        let Some(subnet) = &pool.subnet else {
            if *pool == IpamPool::default() {
                continue;
            }
            return Err(Error::Plan("an address range, gateway or auxiliary address needs a subnet".into()));
        };
        let subnet: Subnet = subnet.parse()?;
        if subnet.is_ipv6() == v6 && found.replace((subnet, pool)).is_some() {
            return Err(Error::Plan(format!("more than one {} subnet is given", family_name(v6))));
        }
    }
    Ok(found)
}

/// Checks the parts of a pool against its subnet, and chooses the gateway if none is given.
fn complete(pool: &IpamPool, subnet: Subnet) -> Result<NetworkSubnet, Error> {
    let ip_range = pool.ip_range.as_deref().map(str::parse::<Subnet>).transpose()?;
    if let Some(range) = ip_range
        && !subnet.covers(range)
    {
        return Err(Error::Plan(format!("range {range} is not inside subnet {subnet}")));
    }
    for (name, address) in &pool.aux_addresses {
        if !subnet.is_usable(*address) {
            return Err(Error::Plan(format!("auxiliary address {name}={address} is not inside subnet {subnet}")));
        }
    }
    let taken = |a: &IpAddr| pool.aux_addresses.values().any(|aux| aux == a);
    let gateway = match pool.gateway {
        Some(gateway) if !subnet.is_usable(gateway) => {
            return Err(Error::Plan(format!("gateway {gateway} is not inside subnet {subnet}")));
        }
        Some(gateway) if taken(&gateway) => {
            return Err(Error::Plan(format!("gateway {gateway} is also an auxiliary address")));
        }
        Some(gateway) => gateway,
        None => {
            let range = ip_range.unwrap_or(subnet);
            let first = (0..).map_while(|n| range.nth(n)).find(|a| subnet.is_usable(*a) && !taken(a));
            first.ok_or_else(|| Error::Plan(format!("no address of {range} is left for the gateway")))?
        }
    };
    Ok(NetworkSubnet { subnet, ip_range, gateway, aux_addresses: pool.aux_addresses.clone() })
}

pub(crate) fn family_name(v6: bool) -> &'static str {
    if v6 { "IPv6" } else { "IPv4" }
}

/// Returns the private IPv6 range (RFC 4193) for this machine's subnets. The range is derived from `seed`, so it is
/// stable and unlikely to collide with another machine's.
pub(crate) fn unique_local_pool(seed: &[u8]) -> SubnetPool {
    let hash = fnv(seed);
    let base = (0xfd_u128 << 120) | (u128::from(hash & 0xff_ffff_ffff) << 80);
    let base = Subnet::new(Ipv6Addr::from_bits(base).into(), 48).expect("48 is a valid prefix length");
    SubnetPool { base, size: 64 }
}

/// The addresses of one family on one network, with their holders.
#[derive(Debug)]
pub(crate) struct AddressAllocator {
    network: String,
    subnet: Subnet,
    range: Subnet,
    held: BTreeMap<IpAddr, String>,
    /// No address of the range below this offset is free.
    lowest: u128,
}

impl AddressAllocator {
    /// Starts with all addresses free except the gateway and the auxiliary addresses.
    pub(crate) fn new(network: &str, own: &NetworkSubnet) -> Self {
        let NetworkSubnet { subnet, ip_range, gateway, aux_addresses } = own;
        let mut held: BTreeMap<_, _> =
            aux_addresses.iter().map(|(name, a)| (*a, format!("auxiliary address {name}"))).collect();
        held.insert(*gateway, "the gateway".to_owned());
        Self { network: network.to_owned(), subnet: *subnet, range: ip_range.unwrap_or(*subnet), held, lowest: 0 }
    }

    /// Returns the prefix length for interfaces.
    pub(crate) fn prefix(&self) -> u8 {
        self.subnet.prefix()
    }

    /// Allocates the lowest free address of the range.
    pub(crate) fn take(&mut self, holder: &str) -> Result<IpAddr, Error> {
        while let Some(address) = self.range.nth(self.lowest) {
            if self.subnet.is_usable(address) && !self.held.contains_key(&address) {
                self.held.insert(address, holder.to_owned());
                return Ok(address);
            }
            self.lowest += 1;
        }
        Err(Error::AddressesExhausted { network: self.network.clone(), range: self.range })
    }

    /// Allocates a specific address, which may lie outside the range.
    pub(crate) fn take_static(&mut self, address: IpAddr, holder: &str) -> Result<IpAddr, Error> {
        let refuse = |reason: String| Err(Error::Address { address, network: self.network.clone(), reason });
        if !self.subnet.contains(address) {
            return refuse(format!("it is not in subnet {}", self.subnet));
        }
        if !self.subnet.is_usable(address) {
            return refuse("it is the subnet's network or broadcast address".into());
        }
        match self.held.get(&address) {
            Some(holder) => {
                let holder = holder.clone();
                Err(Error::AddressInUse { address, network: self.network.clone(), holder })
            }
            None => {
                self.held.insert(address, holder.to_owned());
                Ok(address)
            }
        }
    }

    pub(crate) fn release(&mut self, address: IpAddr) {
        if self.held.remove(&address).is_some()
            && let Some(offset) = self.range.offset(address)
        {
            self.lowest = self.lowest.min(offset);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn subnet(s: &str) -> Subnet {
        s.parse().unwrap()
    }

    fn route(destination: &str, interface: &str) -> UsedRoute {
        UsedRoute { destination: subnet(destination), interface: interface.into(), on_link: true }
    }

    fn spec(configs: &[(&str, Option<&str>, Option<&str>)]) -> NetworkSpec {
        let mut spec = NetworkSpec { name: "n".into(), ..NetworkSpec::default() };
        for (s, range, gateway) in configs {
            spec.ipam.pools.push(IpamPool {
                subnet: Some((*s).to_owned()),
                ip_range: range.map(str::to_owned),
                gateway: gateway.map(|g| g.parse().unwrap()),
                ..IpamPool::default()
            });
        }
        spec
    }

    fn planned(spec: &NetworkSpec, taken: &UsedSubnets) -> Result<String, String> {
        let mut pools = SubnetPool::defaults();
        pools.push(unique_local_pool(b"machine"));
        plan(spec, &pools, taken)
            .map(|p| {
                let show = |own: &NetworkSubnet| format!("{} {}", own.subnet, own.gateway);
                p.iter().map(show).collect::<Vec<_>>().join(", ")
            })
            .map_err(|e| e.to_string())
    }

    #[test]
    fn subnet_allocation_skips_used_subnets() {
        let mut taken = UsedSubnets::default();
        assert_eq!(planned(&spec(&[]), &taken).unwrap(), "172.17.0.0/16 172.17.0.1");
        taken.networks.push((subnet("172.17.0.0/16"), "bridge".into()));
        taken.routes.push(route("172.18.4.0/24", "wg0"));
        assert_eq!(planned(&spec(&[]), &taken).unwrap(), "172.19.0.0/16 172.19.0.1");
        taken.routes.push(route("172.16.0.0/12", "vpn"));
        assert_eq!(planned(&spec(&[]), &taken).unwrap(), "192.168.0.0/22 192.168.0.1");
        taken.routes.push(route("192.168.0.0/16", "eth0"));
        assert_eq!(
            planned(&spec(&[]), &taken).unwrap_err(),
            "no free IPv4 subnet is left in the default address pools: specify one, remove unused networks, or set \
             default-address-pools"
        );
    }

    #[test]
    fn subnet_lies_inside_a_vpn_route_only_if_no_other_is_free() {
        let through_gateway = |destination| UsedRoute { on_link: false, ..route(destination, "vpn") };
        let routes = vec![route("0.0.0.0/1", "tun0"), route("128.0.0.0/1", "tun0")];
        let mut taken = UsedSubnets { routes, ..UsedSubnets::default() };
        assert_eq!(planned(&spec(&[]), &taken).unwrap(), "172.17.0.0/16 172.17.0.1");
        taken.routes.push(through_gateway("172.16.0.0/12"));
        assert_eq!(planned(&spec(&[]), &taken).unwrap(), "192.168.0.0/22 192.168.0.1");
        taken.routes.extend([through_gateway("192.168.0.0/16"), through_gateway("172.17.0.0/16")]);
        taken.name_servers.push(subnet("172.18.0.53/32"));
        assert_eq!(planned(&spec(&[]), &taken).unwrap(), "172.19.0.0/16 172.19.0.1");
    }

    #[test]
    fn unspecified_subnet_requests_a_size() {
        let taken = UsedSubnets { networks: vec![(subnet("172.17.0.0/16"), "bridge".into())], ..Default::default() };
        let plan = |subnet| planned(&spec(&[(subnet, None, None)]), &taken);
        assert_eq!(plan("0.0.0.0/24").unwrap(), "172.18.0.0/24 172.18.0.1");
        assert_eq!(plan("0.0.0.0/15").unwrap(), "172.20.0.0/15 172.20.0.1");
        assert_eq!(plan("0.0.0.0/0").unwrap(), "172.18.0.0/16 172.18.0.1");
        assert!(plan("0.0.0.0/8").unwrap_err().contains("large enough for a /8"));
    }

    #[test]
    fn pools_fit_hundreds_of_networks() {
        let mut taken = UsedSubnets::default();
        for count in 0..800 {
            let plan = planned(&spec(&[]), &taken).unwrap_or_else(|error| panic!("network {count}: {error}"));
            taken.networks.push((subnet(plan.split(' ').next().unwrap()), format!("n{count}")));
        }
        assert_eq!(taken.networks[3].0.to_string(), "172.20.0.0/22");
    }

    #[test]
    fn plan_allocates_ipv4_and_ipv6_subnets() {
        let mut both = spec(&[]);
        both.enable_ipv6 = true;
        let plan = planned(&both, &UsedSubnets::default()).unwrap();
        assert!(plan.starts_with("172.17.0.0/16 172.17.0.1, fd") && plan.ends_with("::1"), "{plan}");
        both.enable_ipv4 = false;
        assert!(planned(&both, &UsedSubnets::default()).unwrap().starts_with("fd"));
        both.enable_ipv6 = false;
        assert_eq!(
            planned(&both, &UsedSubnets::default()).unwrap_err(),
            "invalid address plan: IPv4 and IPv6 are both disabled"
        );
    }

    #[test]
    fn user_specified_subnets_are_validated() {
        let taken = UsedSubnets {
            networks: vec![(subnet("10.1.0.0/16"), "other".into())],
            routes: vec![route("10.0.0.0/8", "vpn"), route("192.168.1.0/24", "eth0")],
            name_servers: Vec::new(),
        };
        let plan = |s, r, g| planned(&spec(&[(s, r, g)]), &taken);
        assert_eq!(plan("10.2.0.0/16", None, None).unwrap(), "10.2.0.0/16 10.2.0.1");
        assert_eq!(plan("10.2.0.0/16", Some("10.2.8.0/24"), None).unwrap(), "10.2.0.0/16 10.2.8.0");
        assert_eq!(plan("10.2.0.0/16", None, Some("10.2.0.254")).unwrap(), "10.2.0.0/16 10.2.0.254");
        let refusals = [
            plan("10.1.2.0/24", None, None),
            plan("192.168.0.0/16", None, None),
            plan("10.2.0.0/16", Some("10.3.0.0/24"), None),
            plan("10.2.0.0/16", None, Some("10.3.0.1")),
            plan("10.2.0.0/24", None, Some("10.2.0.255")),
            planned(&spec(&[("10.2.0.0/16", None, None), ("10.3.0.0/16", None, None)]), &taken),
        ];
        let refusals: Vec<_> = refusals.into_iter().map(Result::unwrap_err).collect();
        insta::assert_snapshot!(refusals.join("\n"), @r"
        subnet 10.1.2.0/24 overlaps 10.1.0.0/16 of network other
        subnet 192.168.0.0/16 overlaps the host's route 192.168.1.0/24 on eth0
        invalid address plan: range 10.3.0.0/24 is not inside subnet 10.2.0.0/16
        invalid address plan: gateway 10.3.0.1 is not inside subnet 10.2.0.0/16
        invalid address plan: gateway 10.2.0.255 is not inside subnet 10.2.0.0/24
        invalid address plan: more than one IPv4 subnet is given
        ");
    }

    #[test]
    fn addresses_are_allocated_lowest_first_and_reused() {
        let config = plan(&spec(&[("10.0.0.0/29", None, None)]), &[], &UsedSubnets::default()).unwrap().remove(0);
        let mut addresses = AddressAllocator::new("n", &config);
        let take = |a: &mut AddressAllocator| a.take("c").map(|a| a.to_string()).map_err(|e| e.to_string());
        assert_eq!(addresses.take_static("10.0.0.3".parse().unwrap(), "db").unwrap().to_string(), "10.0.0.3");
        let all: Vec<_> = (0..5).map(|_| take(&mut addresses)).collect();
        assert_eq!(all[..4], ["10.0.0.2", "10.0.0.4", "10.0.0.5", "10.0.0.6"].map(|a| Ok(a.to_owned())));
        assert_eq!(all[4], Err("network n has no free address left in 10.0.0.0/29".into()));
        addresses.release("10.0.0.4".parse().unwrap());
        assert_eq!(take(&mut addresses).unwrap(), "10.0.0.4");
        let refusals = ["10.0.0.3", "10.0.0.1", "10.0.1.1", "10.0.0.7"]
            .map(|a| addresses.take_static(a.parse().unwrap(), "x").unwrap_err().to_string());
        insta::assert_snapshot!(refusals.join("\n"), @r"
        address 10.0.0.3 on network n is already in use by db
        address 10.0.0.1 on network n is already in use by the gateway
        address 10.0.1.1 cannot be used on network n: it is not in subnet 10.0.0.0/29
        address 10.0.0.7 cannot be used on network n: it is the subnet's network or broadcast address
        ");
    }
}
