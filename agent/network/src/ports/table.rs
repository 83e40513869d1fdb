//! Tracks all published ports, and allocates host ports for requests.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use hoist_proto::spec::{PortSpec, Protocol, ProxyPorts, PublishedPort};

use super::holder;
use super::relay::PortRelay;
use super::reservation::{PortReservation, ReservationError};
use crate::error::{Error, ResourceHolder};
use crate::namespaces::NetworkNamespaces;
use crate::port_range::PortRange;

/// Linux's default range of ephemeral ports.
const DEFAULT_EPHEMERAL_PORTS: PortRange = PortRange { first: 32768, last: 60999 };

/// The destination of a container's ports, and the default address of the host.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct PortTarget {
    pub(crate) ipv4: Option<Ipv4Addr>,
    pub(crate) ipv6: Option<Ipv6Addr>,
    pub(crate) host_ip: Option<IpAddr>,
    /// Whether all connections are forwarded by a relay, because the host's firewall cannot redirect them to the
    /// container.
    pub(crate) carried: bool,
    /// Whether clients connect to the container's own address of this family, and not to the host.
    pub(crate) routed4: bool,
    pub(crate) routed6: bool,
    /// The host's address on the default network.
    pub(crate) default_gateway: Option<IpAddr>,
}

impl PortTarget {
    /// Returns whether a port for this address of the host is opened at the container's address instead.
    fn is_routed(&self, host: IpAddr) -> bool {
        host.is_unspecified() && if host.is_ipv6() && self.ipv6.is_some() { self.routed6 } else { self.routed4 }
    }

    /// Returns the container's address to which the firewall redirects connections to a host address: one of the same
    /// family.
    pub(crate) fn for_host(&self, host: IpAddr) -> Option<IpAddr> {
        match host {
            IpAddr::V4(_) => self.ipv4.map(IpAddr::V4),
            // The kernel drops the container's responses to this address.
            IpAddr::V6(Ipv6Addr::LOCALHOST) => None,
            IpAddr::V6(_) => self.ipv6.map(IpAddr::V6),
        }
    }

    /// Returns the destination of the relay for a host address, if the firewall cannot redirect its connections.
    fn relayed(&self, host: IpAddr, port: u16) -> Option<SocketAddr> {
        let (v4, v6) = (self.ipv4.map(IpAddr::V4), self.ipv6.map(IpAddr::V6));
        let address = match host {
            IpAddr::V4(_) if self.carried => v4.or(v6),
            IpAddr::V4(_) => None,
            IpAddr::V6(_) => v6.or(v4),
        };
        Some(SocketAddr::new(address?, port))
    }
}

/// The parsed request for ports of one container.
struct PortRequest<'a> {
    container: &'a str,
    addresses: Vec<IpAddr>,
    protocol: Protocol,
    target: &'a PortTarget,
}

#[derive(Debug)]
struct HeldPort {
    container: String,
    address: IpAddr,
    container_port: u16,
    reservation: PortReservation,
}

/// The published ports of one daemon.
#[derive(Debug)]
pub(crate) struct PublishedPortTable {
    held: HashMap<(Protocol, u16), Vec<HeldPort>>,
    dynamic: PortRange,
    next: u16,
    relays: bool,
    place: NetworkNamespaces,
    /// Ports that are not given out, even while the proxy does not listen.
    proxy: Option<ProxyPorts>,
}

impl PublishedPortTable {
    /// Creates the table. `range` contains the ports for requests that do not name one; the default is the kernel's
    /// ephemeral range.
    pub(crate) fn new(dynamic: Option<PortRange>, relays: bool, place: NetworkNamespaces) -> Self {
        let dynamic = dynamic.or_else(kernel_range).unwrap_or(DEFAULT_EPHEMERAL_PORTS);
        Self {
            held: HashMap::new(),
            dynamic,
            next: dynamic.first,
            relays: relays || place.is_rootless(),
            place,
            proxy: None,
        }
    }

    pub(crate) fn keep_for_proxy(&mut self, ports: Option<ProxyPorts>) {
        self.proxy = ports;
    }

    pub(crate) fn has_any_of(&self, proxy: ProxyPorts) -> bool {
        [proxy.http, proxy.https].into_iter().any(|port| {
            let mut holders = self.held.get(&(Protocol::Tcp, port)).into_iter().flatten();
            holders.any(|held| proxy.collides_with(Some(held.address), port))
        })
    }

    /// Returns whether relays are used.
    pub(crate) fn uses_relay(&self, protocol: Protocol) -> bool {
        self.relays && PortRelay::supports_protocol(protocol)
    }

    /// Reserves either all requested ports or none.
    pub(crate) fn take(
        &mut self,
        container: &str,
        requests: &[PortSpec],
        target: &PortTarget,
    ) -> Result<Vec<PublishedPort>, Error> {
        let mut taken = Vec::new();
        for request in requests {
            if let Err(error) = self.take_one(container, request, target, &mut taken) {
                self.release(container, &taken);
                return Err(error);
            }
        }
        Ok(taken)
    }

    /// Reserves again the ports that an earlier daemon published and that are still in the firewall's maps.
    pub(crate) fn adopt(&mut self, container: &str, ports: &[PublishedPort], target: &PortTarget) {
        for port in ports {
            let to = target.relayed(port.host_ip, port.container_port).filter(|_| self.relays);
            let taken = PortReservation::new(port.host_ip, port.host_port, port.protocol, to, &self.place);
            let reservation = taken.unwrap_or_else(|refused| {
                let holder = find_holder(&self.place, port.host_ip, port.host_port, port.protocol);
                tracing::warn!(?refused, %holder, container, "port {}/{} stays published", port.host_port, port.protocol);
                PortReservation::absent()
            });
            let held = HeldPort {
                container: container.to_owned(),
                address: port.host_ip,
                container_port: port.container_port,
                reservation,
            };
            self.held.entry((port.protocol, port.host_port)).or_default().push(held);
        }
    }

    /// Changes the destination of a container's ports.
    pub(crate) fn redirect(&self, container: &str, ports: &[PublishedPort], target: &PortTarget) {
        for port in ports {
            let all = self.held.get(&(port.protocol, port.host_port)).into_iter().flatten();
            for held in all.filter(|held| held.container == container && held.address == port.host_ip) {
                if let Some(to) = target.relayed(held.address, held.container_port) {
                    held.reservation.redirect(to);
                }
            }
        }
    }

    /// Releases ports of a container, and ignores those that it does not have.
    pub(crate) fn release(&mut self, container: &str, ports: &[PublishedPort]) {
        for port in ports {
            let key = (port.protocol, port.host_port);
            if let Some(held) = self.held.get_mut(&key) {
                held.retain(|h| h.container != container || h.address != port.host_ip);
                if held.is_empty() {
                    self.held.remove(&key);
                }
            }
        }
    }

    fn take_one(
        &mut self,
        container: &str,
        request: &PortSpec,
        target: &PortTarget,
        taken: &mut Vec<PublishedPort>,
    ) -> Result<(), Error> {
        let place = self.place.clone();
        let mut addresses = host_addresses(container, request, target, self.relays, &place)?;
        addresses.retain(|address| !target.is_routed(*address));
        if addresses.is_empty() {
            return Ok(());
        }

        let wish = PortRequest { container, addresses, protocol: request.protocol, target };
        let mut publish = |host_port, container_port| {
            taken.extend(wish.addresses.iter().map(|host_ip| PublishedPort {
                host_ip: *host_ip,
                host_port,
                container_port,
                protocol: request.protocol,
            }));
        };
        // Port 0 also requests any free port.
        let host = request.host_port.filter(|(first, _)| *first != 0).map(PortRange::from);
        let container = PortRange::from(request.container_port);
        match host {
            Some(host) if host.len() == container.len() => {
                // Record each reservation before the next one is tried, so that the caller can release all of them.
                for (host_port, container_port) in host.iter().zip(container.iter()) {
                    self.reserve(&wish, host_port, container_port)
                        .map_err(|clash| clash.explain(host_port, request.protocol, &place))?;
                    publish(host_port, container_port);
                }
            }
            Some(host) if container.len() == 1 => {
                let port = self.find(&wish, host, host.first, container.first)?;
                publish(port, container.first);
            }
            Some(host) => return Err(Error::PortRanges { host, container }),
            None => {
                for container_port in container.iter() {
                    let port = self.find(&wish, self.dynamic, self.next, container_port)?;
                    self.next = if port == self.dynamic.last { self.dynamic.first } else { port + 1 };
                    publish(port, container_port);
                }
            }
        }
        Ok(())
    }

    /// Reserves the first port that is free on all addresses, beginning at `start` and wrapping around at the end of
    /// the range.
    fn find(
        &mut self,
        wish: &PortRequest<'_>,
        range: PortRange,
        start: u16,
        container_port: u16,
    ) -> Result<u16, Error> {
        for port in (start..=range.last).chain(range.first..start) {
            match self.reserve(wish, port, container_port) {
                Ok(()) => return Ok(port),
                Err(PortConflict::Taken(..) | PortConflict::Proxy(_)) => {}
                Err(clash) => return Err(clash.explain(port, wish.protocol, &self.place)),
            }
        }
        Err(Error::PortsExhausted { range, protocol: wish.protocol })
    }

    /// Reserves a port either on all addresses or on none.
    fn reserve(&mut self, wish: &PortRequest<'_>, port: u16, container_port: u16) -> Result<(), PortConflict> {
        let mut taken = Vec::with_capacity(wish.addresses.len());
        for &address in &wish.addresses {
            if let Some(held) = self.holder(address, port, wish.protocol) {
                return Err(PortConflict::Taken(address, Some(held.container.clone())));
            }
            if wish.protocol == Protocol::Tcp
                && self.proxy.is_some_and(|proxy| proxy.collides_with(Some(address), port))
            {
                return Err(PortConflict::Proxy(address));
            }
            let target = wish.target.relayed(address, container_port).filter(|_| self.relays);
            match PortReservation::new(address, port, wish.protocol, target, &self.place) {
                Ok(reservation) => {
                    taken.push(HeldPort { container: wish.container.to_owned(), address, container_port, reservation });
                }
                Err(ReservationError::Taken) => return Err(PortConflict::Taken(address, None)),
                Err(ReservationError::NotOurAddress) => return Err(PortConflict::NotOurAddress(address)),
                Err(ReservationError::Other(source)) => return Err(PortConflict::Other(address, source)),
            }
        }
        self.held.entry((wish.protocol, port)).or_default().extend(taken);
        Ok(())
    }

    fn holder(&self, address: IpAddr, port: u16, protocol: Protocol) -> Option<&HeldPort> {
        self.held.get(&(protocol, port))?.iter().find(|held| {
            held.address.is_ipv6() == address.is_ipv6()
                && (held.address == address || held.address.is_unspecified() || address.is_unspecified())
        })
    }
}

/// Why a port cannot be reserved. The process that holds the port is only looked up if the error is shown.
enum PortConflict {
    Taken(IpAddr, Option<String>),
    Proxy(IpAddr),
    NotOurAddress(IpAddr),
    Other(IpAddr, io::Error),
}

impl PortConflict {
    fn explain(self, port: u16, protocol: Protocol, place: &NetworkNamespaces) -> Error {
        match self {
            Self::Taken(address, container) => Error::PortInUse {
                address: SocketAddr::new(address, port),
                protocol,
                holder: match container {
                    Some(container) => ResourceHolder::Container(container),
                    None => find_holder(place, address, port, protocol),
                },
            },
            Self::Proxy(address) => {
                Error::PortInUse { address: SocketAddr::new(address, port), protocol, holder: ResourceHolder::Proxy }
            }
            Self::NotOurAddress(address) => Error::HostAddress(address),
            Self::Other(address, source) => {
                let source = if source.kind() == io::ErrorKind::PermissionDenied { low_port(port) } else { source };
                Error::Reserve { action: format!("reserve port {}/{protocol}", SocketAddr::new(address, port)), source }
            }
        }
    }
}

/// Returns the error for a port that only root can use.
fn low_port(port: u16) -> io::Error {
    let remedy = format!("sysctl -w net.ipv4.ip_unprivileged_port_start={port}");
    let text = format!("only root can use this port; an administrator can allow it for all users with: {remedy}");
    io::Error::new(io::ErrorKind::PermissionDenied, text)
}

fn find_holder(place: &NetworkNamespaces, address: IpAddr, port: u16, protocol: Protocol) -> ResourceHolder {
    place.run_on_host(move || holder::find(address, port, protocol))
}

/// Returns the host's addresses for a request: those from which the container can be reached, through the firewall or a
/// relay.
fn host_addresses(
    container: &str,
    request: &PortSpec,
    target: &PortTarget,
    relays: bool,
    place: &NetworkNamespaces,
) -> Result<Vec<IpAddr>, Error> {
    let relays = relays && PortRelay::supports_protocol(request.protocol);
    let leads = |host: IpAddr| {
        target.for_host(host).is_some() || relays && target.relayed(host, request.container_port.0).is_some()
    };
    // As in Docker, an address of all zeros means all addresses of its family, and no address means all addresses of
    // both.
    match request.host_ip.or(target.host_ip) {
        Some(address) if leads(address) => Ok(vec![address]),
        Some(address) if address == Ipv6Addr::LOCALHOST && target.ipv6.is_some() => {
            Err(Error::HostLoopback6(request.protocol))
        }
        Some(address) => Err(Error::NoAddressOfFamily {
            container: container.to_owned(),
            host: address,
            family: crate::ipam::family_name(address.is_ipv6()),
        }),
        None => {
            let mut all = Vec::new();
            all.extend(target.ipv4.map(|_| IpAddr::V4(Ipv4Addr::UNSPECIFIED)));
            let any6 = IpAddr::V6(Ipv6Addr::UNSPECIFIED);
            all.extend((target.for_host(any6).is_some() || leads(any6) && place.run_on_host(has_ipv6)).then_some(any6));
            if all.is_empty() { Err(Error::NotPublishable(container.to_owned())) } else { Ok(all) }
        }
    }
}

/// Returns whether the host has any IPv6 address, even if only `::1`.
pub(crate) fn has_ipv6() -> bool {
    std::fs::read("/proc/thread-self/net/if_inet6").is_ok_and(|list| !list.is_empty())
}

fn kernel_range() -> Option<PortRange> {
    let text: io::Result<String> = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range");
    let text = text.ok()?;
    let mut numbers = text.split_whitespace().map(str::parse::<u16>);
    let (first, last) = (numbers.next()?.ok()?, numbers.next()?.ok()?);
    (first <= last && first > 0).then_some(PortRange { first, last })
}
