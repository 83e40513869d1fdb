//! The encrypted tunnel to other machines: WireGuard, either in the kernel or in this process.
//!
//! The tunnel terminates in a separate network namespace, which contains only a loopback interface and the tunnel. The
//! VXLAN devices of encrypted networks send and receive there. So their packets cannot leave the machine unencrypted,
//! and unencrypted packets cannot reach them, whatever the host's routes and firewall rules are. The namespace is
//! pinned, so that the kernel's WireGuard continues to work while no daemon is running. Userspace encryption stops when
//! this process exits, and nothing is sent until the next daemon starts.

mod kernel;
mod user;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsFd as _;
use std::path::Path;

use nix::errno::Errno;

use self::kernel::KernelWireGuard;
use self::user::UserspaceWireGuard;
use crate::key::{NodeKey, PrivateKey};

use crate::netlink::{NetlinkBatch, Rtnl};
use crate::netns;

/// The size of the headers that WireGuard adds to a packet: IP, UDP, its own, and the authentication tag.
const WIREGUARD_OVERHEAD_IPV4: u32 = 20 + 8 + 32;
const WIREGUARD_OVERHEAD_IPV6: u32 = 40 + 8 + 32;
/// The interface's name in the tunnel's namespace.
const WIREGUARD_LINK: &str = "wg0";

/// Returns the MTU inside a tunnel whose headers have this size.
///
/// The kernel disables IPv6 on links with an MTU below 1280 bytes. So on a path with a small MTU, such as a VPN, the
/// tunnel keeps that size, and relies on fragmentation and path MTU discovery for the largest packets.
pub(crate) fn inner_mtu(outer: u32, headers: u32) -> u32 {
    const IPV6_MIN_MTU: u32 = 1280;
    outer.saturating_sub(headers).max(IPV6_MIN_MTU)
}

/// Returns by how much the tunnel reduces the MTU, if packets are sent from this address.
pub(crate) fn wireguard_overhead(local: IpAddr) -> u32 {
    if local.is_ipv6() { WIREGUARD_OVERHEAD_IPV6 } else { WIREGUARD_OVERHEAD_IPV4 }
}

/// This machine's settings for the tunnel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TunnelConfig {
    /// The local address to which other machines send.
    pub(crate) local: IpAddr,
    /// The UDP port, which is the same on all machines.
    pub(crate) port: u16,
    /// The MTU of the interface through which encrypted packets are sent.
    pub(crate) outer_mtu: u32,
    /// Whether to use the kernel's WireGuard if it is available.
    pub(crate) by_kernel: bool,
}

/// The tunnel to all machines that share an encrypted network with this one.
#[derive(Debug)]
pub(crate) struct EncryptedTunnel {
    pub(crate) namespace: File,
    /// A socket in the tunnel's namespace.
    pub(crate) rtnl: Rtnl,
    own: NodeKey,
    port: u16,
    /// The address to which packets must be sent; the kernel accepts packets to any address.
    local: Option<IpAddr>,
    link: WireGuardBackend,
    peers: BTreeMap<NodeKey, RemoteMachine>,
    /// Peers from an earlier daemon that the kernel still has, and that were not reported yet.
    stale: BTreeSet<NodeKey>,
    /// Whether this daemon created the tunnel. If so, links from an earlier daemon use another tunnel, and must be
    /// replaced.
    pub(crate) fresh: bool,
}

#[derive(Debug)]
enum WireGuardBackend {
    Kernel(KernelWireGuard),
    User(UserspaceWireGuard),
}

/// A machine at the other end of the tunnel.
#[derive(Debug)]
struct RemoteMachine {
    address: IpAddr,
    /// The number of known containers on the machine.
    count: usize,
}

impl EncryptedTunnel {
    /// Takes over the tunnel and key of an earlier daemon, if the kernel handles the encryption.
    pub(crate) fn adopt(pin: &Path) -> io::Result<Option<(Self, PrivateKey)>> {
        let namespace = File::open(pin)?;
        let (rtnl, kernel) = netns::run_in_namespace(namespace.as_fd(), || {
            let mut rtnl = Rtnl::open()?;
            let kernel = match rtnl.link(WIREGUARD_LINK)? {
                Some(_) => Some(KernelWireGuard::open(WIREGUARD_LINK)?),
                None => None,
            };
            Ok((rtnl, kernel))
        })?;
        let Some(mut kernel) = kernel else { return Ok(None) };
        let Some(device) = kernel.read()? else { return Ok(None) };
        let secure = Self {
            namespace,
            rtnl,
            own: device.key.public(),
            port: device.port,
            local: None,
            link: WireGuardBackend::Kernel(kernel),
            peers: BTreeMap::new(),
            stale: device.peers.into_iter().collect(),
            fresh: false,
        };
        Ok(Some((secure, device.key)))
    }

    /// Creates the tunnel and pins its namespace. `host` is a socket in the machine's namespace, which must be that of
    /// the calling thread.
    pub(crate) fn create_tunnel(host: &mut Rtnl, key: &PrivateKey, ends: TunnelConfig, pin: &Path) -> io::Result<Self> {
        let (namespace, rtnl) = netns::create(|| {
            let mut rtnl = Rtnl::open()?;
            let mut batch = NetlinkBatch::default();
            batch.set_up("lo");
            rtnl.send(batch).map_err(|(_, refusal)| refusal)?;
            Ok(rtnl)
        })?;
        let by_kernel = ends.by_kernel && create_kernel_interface(host, &namespace)?;
        let link = if by_kernel {
            let mut kernel = netns::run_in_namespace(namespace.as_fd(), || KernelWireGuard::open(WIREGUARD_LINK))?;
            kernel.set_up(key, ends.port)?;
            WireGuardBackend::Kernel(kernel)
        } else {
            let device = netns::run_in_namespace(namespace.as_fd(), || user::device(WIREGUARD_LINK))?;
            let user = UserspaceWireGuard::start(device, key, SocketAddr::new(ends.local, ends.port))
                .map_err(|e| taken(e, ends.port))?;
            WireGuardBackend::User(user)
        };
        let own = key.public();
        let (peers, stale) = (BTreeMap::new(), BTreeSet::new());
        let local = (!by_kernel).then_some(ends.local);
        let mut secure = Self { namespace, rtnl, own, port: ends.port, local, link, peers, stale, fresh: true };
        secure.bring_up(ends)?;
        netns::pin(&secure.namespace, pin)?;
        Ok(secure)
    }

    /// Returns whether the tunnel has these settings, after changing those that can be changed.
    pub(crate) fn try_reconfigure(&mut self, ends: TunnelConfig) -> io::Result<bool> {
        if self.port != ends.port || self.local.is_some_and(|local| local != ends.local) {
            return Ok(false);
        }
        self.bring_up(ends).map(|()| true)
    }

    pub(crate) fn local_key(&self) -> NodeKey {
        self.own
    }

    pub(crate) fn is_in_user_space(&self) -> bool {
        matches!(self.link, WireGuardBackend::User(_))
    }

    fn bring_up(&mut self, ends: TunnelConfig) -> io::Result<()> {
        let missing = || io::Error::other("the tunnel's interface was removed");
        let index = self.rtnl.link(WIREGUARD_LINK)?.ok_or_else(missing)?.index;
        netns::run_in_namespace(self.namespace.as_fd(), || {
            let directory = format!("/proc/sys/net/ipv6/conf/{WIREGUARD_LINK}");
            std::fs::write(format!("{directory}/disable_ipv6"), "0").map_err(|error| {
                io::Error::new(error.kind(), format!("encrypted networks need IPv6 in the kernel: {error}"))
            })
        })?;
        let mut batch = NetlinkBatch::default();
        batch.no_automatic_ipv6(WIREGUARD_LINK);
        batch.set_mtu(WIREGUARD_LINK, inner_mtu(ends.outer_mtu, wireguard_overhead(ends.local)));
        batch.add_address(index, self.own.tunnel_address().into(), 128);
        batch.set_up(WIREGUARD_LINK);
        self.rtnl.send(batch).map_err(|(_, refusal)| taken(refusal.into(), ends.port))?;
        let mut batch = NetlinkBatch::default();
        // Routes all inner addresses to the tunnel, as nothing else uses this namespace.
        batch.set_link_route(index, [0xfd, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0].into(), 8);
        self.rtnl.send(batch).map_err(|(_, refusal)| refusal.into())
    }

    /// Adds and removes containers on other machines. A machine remains a peer as long as it has containers.
    pub(crate) fn change(&mut self, come: &[(NodeKey, IpAddr)], gone: &[NodeKey]) -> io::Result<()> {
        let mut changed = BTreeSet::new();
        for (key, address) in come.iter().filter(|(key, _)| *key != self.own) {
            let far = self.peers.entry(*key).or_insert_with(|| {
                changed.insert(*key);
                RemoteMachine { address: *address, count: 0 }
            });
            far.count += 1;
            if far.address != *address {
                far.address = *address;
                changed.insert(*key);
            }
            self.stale.remove(key);
        }
        let mut lost = Vec::new();
        for key in gone {
            let Some(far) = self.peers.get_mut(key) else { continue };
            far.count = far.count.saturating_sub(1);
            if far.count == 0 {
                self.peers.remove(key);
                lost.push(*key);
            }
        }
        let endpoint = |key: &NodeKey| self.peers.get(key).map(|far| (*key, SocketAddr::new(far.address, self.port)));
        let set: Vec<_> = changed.iter().filter_map(endpoint).collect();
        self.link.remove_peers(&lost).and(self.link.set_peers(&set))
    }

    /// Removes an earlier daemon's peers that were not reported again. Called once all networks are complete.
    pub(crate) fn forget_stale(&mut self) -> io::Result<()> {
        let stale: Vec<NodeKey> = std::mem::take(&mut self.stale).into_iter().collect();
        self.link.remove_peers(&stale)
    }
}

impl WireGuardBackend {
    fn set_peers(&mut self, peers: &[(NodeKey, SocketAddr)]) -> io::Result<()> {
        match self {
            Self::Kernel(kernel) => kernel.set_peers(peers),
            Self::User(user) => {
                user.set_peers(peers);
                Ok(())
            }
        }
    }

    fn remove_peers(&mut self, peers: &[NodeKey]) -> io::Result<()> {
        match self {
            Self::Kernel(kernel) => kernel.remove_peers(peers),
            Self::User(user) => {
                user.remove_peers(peers);
                Ok(())
            }
        }
    }
}

/// Creates the kernel's interface in `namespace`; returns false if the kernel has no WireGuard. Its encrypted packets
/// are sent and received in the namespace in which it was created.
fn create_kernel_interface(host: &mut Rtnl, namespace: &File) -> io::Result<bool> {
    let mut batch = NetlinkBatch::default();
    batch.add_wireguard(WIREGUARD_LINK, namespace.as_fd());
    match host.send(batch) {
        Ok(()) => Ok(true),
        Err((_, refusal)) if refusal.errno == Errno::EOPNOTSUPP => Ok(false),
        Err((_, refusal)) => Err(refusal.into()),
    }
}

fn taken(error: io::Error, port: u16) -> io::Error {
    if error.kind() == io::ErrorKind::AddrInUse {
        return io::Error::new(error.kind(), format!("UDP port {port}, which receives encrypted packets, is in use"));
    }
    error
}
