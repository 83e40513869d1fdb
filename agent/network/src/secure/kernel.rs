//! The kernel's WireGuard, configured as described in linux/wireguard.h.

use std::io;
use std::net::{IpAddr, SocketAddr};

use crate::key::{NodeKey, PrivateKey};
use crate::netlink::{AttributeWriter, GenericNetlinkSocket, attributes};

const WG_GENL_NAME: &str = "wireguard";
const WG_CMD_GET_DEVICE: u8 = 0;
const WG_CMD_SET_DEVICE: u8 = 1;

mod device {
    pub(super) const WGDEVICE_A_IFNAME: u16 = 2;
    pub(super) const WGDEVICE_A_PRIVATE_KEY: u16 = 3;
    pub(super) const WGDEVICE_A_LISTEN_PORT: u16 = 6;
    pub(super) const WGDEVICE_A_PEERS: u16 = 8;
}

mod peer {
    pub(super) const WGPEER_A_PUBLIC_KEY: u16 = 1;
    pub(super) const WGPEER_A_FLAGS: u16 = 3;
    pub(super) const WGPEER_A_ENDPOINT: u16 = 4;
    pub(super) const WGPEER_A_PERSISTENT_KEEPALIVE_INTERVAL: u16 = 5;
    pub(super) const WGPEER_A_ALLOWEDIPS: u16 = 9;

    pub(super) const WGPEER_F_REMOVE_ME: u32 = 1;
    pub(super) const WGPEER_F_REPLACE_ALLOWEDIPS: u32 = 2;
    pub(super) const WGPEER_F_UPDATE_ONLY: u32 = 4;
}

mod allowed {
    pub(super) const WGALLOWEDIP_A_FAMILY: u16 = 1;
    pub(super) const WGALLOWEDIP_A_IPADDR: u16 = 2;
    pub(super) const WGALLOWEDIP_A_CIDR_MASK: u16 = 3;
}

/// Maximum number of peers in one request, because the size of attributes is limited.
const MAX_PEERS_PER_REQUEST: usize = 128;

/// A WireGuard interface of the kernel.
#[derive(Debug)]
pub(super) struct KernelWireGuard {
    generic: GenericNetlinkSocket,
    name: String,
}

/// The settings of an interface.
pub(super) struct WireGuardDeviceConfig {
    pub(super) key: PrivateKey,
    pub(super) port: u16,
    pub(super) peers: Vec<NodeKey>,
}

impl KernelWireGuard {
    /// Opens the interface with this name in the calling thread's namespace.
    pub(super) fn open(name: &str) -> io::Result<Self> {
        Ok(Self { generic: GenericNetlinkSocket::open(WG_GENL_NAME)?, name: name.to_owned() })
    }

    pub(super) fn set_up(&mut self, key: &PrivateKey, port: u16) -> io::Result<()> {
        let name = self.name.clone();
        self.generic.change(WG_CMD_SET_DEVICE, |a| {
            a.text(device::WGDEVICE_A_IFNAME, &name).bytes(device::WGDEVICE_A_PRIVATE_KEY, key.secret().as_bytes());
            a.bytes(device::WGDEVICE_A_LISTEN_PORT, &port.to_ne_bytes());
        })?;
        Ok(())
    }

    /// Returns the interface's settings; `None` if it has no key.
    pub(super) fn read(&mut self) -> io::Result<Option<WireGuardDeviceConfig>> {
        let (mut key, mut port, mut peers) = (None, 0, Vec::new());
        let name = self.name.clone();
        self.generic.dump(
            WG_CMD_GET_DEVICE,
            |a| _ = a.text(device::WGDEVICE_A_IFNAME, &name),
            |answer| {
                for (kind, value) in attributes(answer) {
                    match kind {
                        device::WGDEVICE_A_PRIVATE_KEY => key = value.first_chunk().copied(),
                        device::WGDEVICE_A_LISTEN_PORT => {
                            port = value.first_chunk().map_or(0, |p| u16::from_ne_bytes(*p))
                        }
                        device::WGDEVICE_A_PEERS => {
                            let all = attributes(value).filter_map(|(_, one)| {
                                let (_, key) = attributes(one).find(|(kind, _)| *kind == peer::WGPEER_A_PUBLIC_KEY)?;
                                key.first_chunk().copied().map(NodeKey::from_bytes)
                            });
                            peers.extend(all);
                        }
                        _ => {}
                    }
                }
            },
        )?;
        Ok(key.map(|key| WireGuardDeviceConfig { key: PrivateKey::from_bytes(key), port, peers }))
    }

    /// Adds peers, or changes their endpoints.
    pub(super) fn set_peers(&mut self, peers: &[(NodeKey, SocketAddr)]) -> io::Result<()> {
        self.change_peers(peers, |a, (key, endpoint)| {
            let one = |a: &mut AttributeWriter<'_>, keepalive: u16| {
                a.bytes(peer::WGPEER_A_PUBLIC_KEY, key.bytes());
                a.bytes(peer::WGPEER_A_FLAGS, &peer::WGPEER_F_REPLACE_ALLOWEDIPS.to_ne_bytes());
                a.bytes(peer::WGPEER_A_ENDPOINT, &socket_address(*endpoint));
                a.bytes(peer::WGPEER_A_PERSISTENT_KEEPALIVE_INTERVAL, &keepalive.to_ne_bytes());
                a.nest(peer::WGPEER_A_ALLOWEDIPS, |a| {
                    a.nest(0, |a| {
                        a.bytes(allowed::WGALLOWEDIP_A_FAMILY, &(libc::AF_INET6 as u16).to_ne_bytes());
                        a.bytes(allowed::WGALLOWEDIP_A_IPADDR, &key.tunnel_address().octets())
                            .bytes(allowed::WGALLOWEDIP_A_CIDR_MASK, &[128]);
                    });
                });
            };
            // Whichever machine learns of the other one last starts the session, by sending an empty packet. Otherwise
            // packets that were sent before the other machine knew this one would wait for the next attempt, five
            // seconds later.
            a.nest(0, |a| one(a, 1)).nest(0, |a| one(a, 0));
        })
    }

    pub(super) fn remove_peers(&mut self, peers: &[NodeKey]) -> io::Result<()> {
        self.change_peers(peers, |a, key| {
            a.nest(0, |a| {
                let flags = peer::WGPEER_F_REMOVE_ME | peer::WGPEER_F_UPDATE_ONLY;
                a.bytes(peer::WGPEER_A_PUBLIC_KEY, key.bytes()).bytes(peer::WGPEER_A_FLAGS, &flags.to_ne_bytes());
            });
        })
    }

    fn change_peers<T>(&mut self, peers: &[T], one: impl Fn(&mut AttributeWriter<'_>, &T)) -> io::Result<()> {
        for some in peers.chunks(MAX_PEERS_PER_REQUEST) {
            let name = self.name.clone();
            self.generic.change(WG_CMD_SET_DEVICE, |a| {
                a.text(device::WGDEVICE_A_IFNAME, &name)
                    .nest(device::WGDEVICE_A_PEERS, |a| some.iter().for_each(|peer| one(a, peer)));
            })?;
        }
        Ok(())
    }
}

/// Encodes `struct sockaddr_in` or `struct sockaddr_in6`.
fn socket_address(address: SocketAddr) -> Vec<u8> {
    let (family, port) = (if address.is_ipv6() { libc::AF_INET6 } else { libc::AF_INET }, address.port());
    let mut bytes = (family as u16).to_ne_bytes().to_vec();
    bytes.extend_from_slice(&port.to_be_bytes());
    match address.ip() {
        IpAddr::V4(address) => bytes.extend_from_slice(&[&address.octets()[..], &[0; 8]].concat()),
        IpAddr::V6(address) => bytes.extend_from_slice(&[&[0; 4][..], &address.octets(), &[0; 4]].concat()),
    }
    bytes
}
