//! rtnetlink requests for links.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use super::attributes::{AttributeWriter, attributes, find, read_ne32, read_text};
use super::rtnl::{CREATE_EXCLUSIVE, Rtnl};
use super::socket::{NetlinkBatch, NetlinkError};
use crate::mac::MacAddress;

/// The size of `struct ifinfomsg`.
const IFINFOMSG_LEN: usize = 16;

// From linux/if_link.h, linux/if_bridge.h and linux/veth.h.
const IFLA_BR_FORWARD_DELAY: u16 = 1;
const IFLA_BRPORT_STATE: u16 = 1;
const IFLA_BRPORT_MODE: u16 = 4;
const IFLA_BRPORT_FLUSH: u16 = 24;
const IFLA_BRPORT_ISOLATED: u16 = 33;
const IFLA_INET6_ADDR_GEN_MODE: u16 = 8;
const IFLA_IPVLAN_MODE: u16 = 1;
const IFLA_IPVLAN_FLAGS: u16 = 2;
const IFLA_MACVLAN_MODE: u16 = 1;
const IFLA_VLAN_ID: u16 = 1;
const IN6_ADDR_GEN_MODE_NONE: u8 = 1;
const BR_STATE_DISABLED: u8 = 0;
const VETH_INFO_PEER: u16 = 1;

/// How often to look whether a link that is being deleted still exists.
const DELETION_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// A link as the kernel describes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LinkInfo {
    pub(crate) index: u32,
    pub(crate) name: String,
    pub(crate) up: bool,
    pub(crate) mtu: u32,
    pub(crate) mac: Option<MacAddress>,
    pub(crate) bridge: bool,
    /// Whether the link only holds addresses, and no packet leaves the machine through it: loopback or `dummy`.
    pub(crate) local_only: bool,
    /// Whether the link is up and has a carrier.
    pub(crate) running: bool,
    /// Whether the link is a network card, or is stacked on some, as a bond or a VLAN is.
    pub(crate) physical: bool,
    pub(crate) master: Option<u32>,
    pub(crate) alias: Option<String>,
}

/// One end of a veth pair that is to be created.
#[derive(Debug, Clone, Copy)]
pub(crate) struct VethEnd<'a> {
    pub(crate) name: &'a str,
    pub(crate) mac: Option<MacAddress>,
    pub(crate) mtu: Option<u32>,
}

/// `enum macvlan_mode` of linux/if_link.h.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MacvlanMode {
    Private = 1,
    Vepa = 2,
    Bridge = 4,
    Passthrough = 8,
}

/// `enum ipvlan_mode` of linux/if_link.h.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum IpVlanMode {
    L2 = 0,
    L3 = 1,
    L3S = 2,
}

/// `IPVLAN_F_*` of linux/if_link.h. The kernel accepts at most one of them; without any, the links are bridged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum IpVlanFlags {
    Bridge = 0,
    Private = 1,
    Vepa = 2,
}

/// The type of a link that is stacked on a parent link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StackedLinkKind {
    /// A link with its own MAC address.
    Macvlan(MacvlanMode),
    /// A link that shares the parent's MAC address; packets are dispatched by their IP address.
    Ipvlan(IpVlanMode, IpVlanFlags),
}

/// A macvlan or ipvlan link that is to be created.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StackedLink<'a> {
    pub(crate) name: &'a str,
    /// The index of the parent link.
    pub(crate) parent: u32,
    pub(crate) kind: StackedLinkKind,
    pub(crate) mac: Option<MacAddress>,
    pub(crate) mtu: Option<u32>,
}

impl Rtnl {
    /// Returns the link with this name.
    pub(crate) fn link(&mut self, name: &str) -> Result<Option<LinkInfo>, NetlinkError> {
        self.one_link(&named(name))
    }

    /// Returns the link with this index.
    pub(crate) fn link_at(&mut self, index: u32) -> Result<Option<LinkInfo>, NetlinkError> {
        self.one_link(&header(index, 0))
    }

    fn one_link(&mut self, request: &[u8]) -> Result<Option<LinkInfo>, NetlinkError> {
        let mut found = None;
        let answer = self.query(libc::RTM_GETLINK, 0, request, &mut |body| found = found.take().or(parse(body)));
        match answer {
            Err(refusal) if refusal.errno == nix::errno::Errno::ENODEV => Ok(None),
            Err(refusal) => Err(refusal),
            Ok(()) => Ok(found),
        }
    }

    /// Returns all links.
    pub(crate) fn links(&mut self) -> Result<Vec<LinkInfo>, NetlinkError> {
        let mut links = Vec::new();
        self.query(libc::RTM_GETLINK, libc::NLM_F_DUMP, &header(0, 0), &mut |body| links.extend(parse(body)))?;
        Ok(links)
    }

    /// Deletes a link if it exists, and returns once it is gone. The calling thread must be in this socket's namespace.
    ///
    /// The kernel removes a link at once, but replies only after it has freed its memory, some 40 ms later. Another
    /// thread waits for that.
    pub(crate) fn remove_link(&mut self, name: &str) -> io::Result<()> {
        let Some(LinkInfo { index, .. }) = self.link(name)? else { return Ok(()) };
        let (mut socket, mut batch) = (Self::open()?, NetlinkBatch::default());
        batch.request(libc::RTM_DELLINK, 0, &header(index, 0));
        let (sender, reply) = mpsc::channel();
        std::thread::Builder::new().name("remove-link".into()).spawn(move || sender.send(socket.send(batch)))?;
        loop {
            match reply.recv_timeout(DELETION_POLL_INTERVAL) {
                Ok(Err((_, refusal))) if refusal.errno != nix::errno::Errno::ENODEV => return Err(refusal.into()),
                Err(RecvTimeoutError::Disconnected) => return Err(io::Error::other("the deletion was interrupted")),
                Err(RecvTimeoutError::Timeout) if self.link_at(index)?.is_some() => {}
                Ok(_) | Err(RecvTimeoutError::Timeout) => return Ok(()),
            }
        }
    }
}

impl NetlinkBatch {
    /// Adds a bridge without spanning tree, whose address does not change when ports are added or removed.
    pub(crate) fn add_bridge(&mut self, name: &str, mac: MacAddress, mtu: Option<u32>) {
        let mut body = named(name);
        AttributeWriter(&mut body).bytes(libc::IFLA_ADDRESS, &mac.0);
        put_kind(&mut body, "bridge", &|a| _ = a.ne32(IFLA_BR_FORWARD_DELAY, 0));
        put_mtu(&mut body, mtu);
        self.request(libc::RTM_NEWLINK, CREATE_EXCLUSIVE, &body);
    }

    /// Adds a veth pair whose second end is created in another namespace. Both ends are down.
    pub(crate) fn add_veth(&mut self, host: VethEnd<'_>, peer: VethEnd<'_>, namespace: BorrowedFd<'_>) {
        let mut inside = end_message(0, peer);
        put_namespace(&mut inside, namespace);
        let mut body = end_message(0, host);
        // Each end uses one pair of queues. By default, the kernel creates one for each CPU and removes the others again.
        for end in [&mut body, &mut inside] {
            AttributeWriter(end).ne32(libc::IFLA_NUM_TX_QUEUES, 1).ne32(libc::IFLA_NUM_RX_QUEUES, 1);
        }
        put_kind(&mut body, "veth", &|a| _ = a.bytes(VETH_INFO_PEER, &inside));
        self.request(libc::RTM_NEWLINK, CREATE_EXCLUSIVE, &body);
    }

    /// Adds a veth pair with both ends in this namespace. Both are down.
    pub(crate) fn add_local_veth(&mut self, name: &str, peer: &str) {
        let mut body = named(name);
        put_kind(&mut body, "veth", &|a| _ = a.bytes(VETH_INFO_PEER, &named(peer)));
        self.request(libc::RTM_NEWLINK, CREATE_EXCLUSIVE, &body);
    }

    /// Adds a macvlan or ipvlan link, possibly in another namespace. It is down.
    pub(crate) fn add_stacked_link(&mut self, link: StackedLink<'_>, namespace: BorrowedFd<'_>) {
        let mut body = end_message(0, VethEnd { name: link.name, mac: link.mac, mtu: link.mtu });
        AttributeWriter(&mut body).ne32(libc::IFLA_LINK, link.parent);
        put_namespace(&mut body, namespace);
        match link.kind {
            StackedLinkKind::Macvlan(mode) => {
                put_kind(&mut body, "macvlan", &|a| _ = a.ne32(IFLA_MACVLAN_MODE, mode as u32))
            }
            StackedLinkKind::Ipvlan(mode, flags) => put_kind(&mut body, "ipvlan", &|a| {
                a.ne16(IFLA_IPVLAN_MODE, mode as u16).ne16(IFLA_IPVLAN_FLAGS, flags as u16);
            }),
        }
        self.request(libc::RTM_NEWLINK, CREATE_EXCLUSIVE, &body);
    }

    /// Adds the 802.1Q sub-interface `id` of the link with the index `over`.
    pub(crate) fn add_vlan(&mut self, name: &str, over: u32, id: u16) {
        let mut body = named(name);
        AttributeWriter(&mut body).ne32(libc::IFLA_LINK, over);
        put_kind(&mut body, "vlan", &|a| _ = a.ne16(IFLA_VLAN_ID, id));
        self.request(libc::RTM_NEWLINK, CREATE_EXCLUSIVE, &body);
    }

    /// Adds a WireGuard interface in another namespace, without a key and down. Its encrypted packets are sent and
    /// received in the socket's namespace.
    pub(crate) fn add_wireguard(&mut self, name: &str, namespace: BorrowedFd<'_>) {
        let mut body = named(name);
        put_namespace(&mut body, namespace);
        AttributeWriter(&mut body).nest(libc::IFLA_LINKINFO, |a| _ = a.text(libc::IFLA_INFO_KIND, "wireguard"));
        self.request(libc::RTM_NEWLINK, CREATE_EXCLUSIVE, &body);
    }

    /// Disables automatic IPv6 addresses on a link, as a bridge's port does not need any.
    pub(crate) fn no_automatic_ipv6(&mut self, name: &str) {
        self.set(name, &|a| {
            a.nest(libc::IFLA_AF_SPEC, |a| {
                a.nest(libc::AF_INET6 as u16, |a| _ = a.bytes(IFLA_INET6_ADDR_GEN_MODE, &[IN6_ADDR_GEN_MODE_NONE]));
            });
        });
    }

    /// Disables ARP, and makes the kernel split large packets before they are sent.
    pub(crate) fn disable_arp_and_gso(&mut self, name: &str) {
        let mut body = header(0, libc::IFF_NOARP);
        AttributeWriter(&mut body).text(libc::IFLA_IFNAME, name).ne32(libc::IFLA_GSO_MAX_SEGS, 1);
        self.request(libc::RTM_SETLINK, 0, &body);
    }

    /// Makes the link a port of the bridge with this index.
    pub(crate) fn set_master(&mut self, name: &str, bridge: u32) {
        self.set(name, &|a| _ = a.ne32(libc::IFLA_MASTER, bridge));
    }

    /// Sets a bridge port's options: `isolated` ports cannot reach each other, and `hairpin` ports can receive their
    /// own packets.
    pub(crate) fn set_port(&mut self, name: &str, isolated: bool, hairpin: bool) {
        self.change_port(name, &|a| _ = a.boolean(IFLA_BRPORT_ISOLATED, isolated).boolean(IFLA_BRPORT_MODE, hairpin));
    }

    /// Sets the name, MAC address and MTU of a link that is down.
    pub(crate) fn configure_veth_end(&mut self, index: u32, end: VethEnd<'_>) {
        self.request(libc::RTM_SETLINK, 0, &end_message(index, end));
    }

    /// Sets the text that is shown with the link.
    pub(crate) fn set_alias(&mut self, name: &str, alias: &str) {
        self.set(name, &|a| _ = a.text(libc::IFLA_IFALIAS, alias));
    }

    /// Disables a bridge port, and flushes the MAC addresses learned on it. Taking the link down has the same effect,
    /// but waits for all CPUs.
    pub(crate) fn disable_port(&mut self, name: &str) {
        self.change_port(name, &|a| _ = a.bytes(IFLA_BRPORT_STATE, &[BR_STATE_DISABLED]).bytes(IFLA_BRPORT_FLUSH, &[]));
    }

    pub(crate) fn set_mtu(&mut self, name: &str, mtu: u32) {
        self.set(name, &|a| _ = a.ne32(libc::IFLA_MTU, mtu));
    }

    pub(crate) fn set_up(&mut self, name: &str) {
        let mut body = header(0, libc::IFF_UP);
        AttributeWriter(&mut body).text(libc::IFLA_IFNAME, name);
        self.request(libc::RTM_SETLINK, 0, &body);
    }

    pub(crate) fn delete_link(&mut self, name: &str) {
        self.request(libc::RTM_DELLINK, 0, &named(name));
    }

    pub(crate) fn set_group(&mut self, name: &str, group: u32) {
        self.set(name, &|a| _ = a.ne32(libc::IFLA_GROUP, group));
    }

    /// Deletes all links of a group. Fails with `ENODEV` if it has none.
    pub(crate) fn delete_group(&mut self, group: u32) {
        let mut body = header(0, 0);
        AttributeWriter(&mut body).ne32(libc::IFLA_GROUP, group);
        self.request(libc::RTM_DELLINK, 0, &body);
    }

    /// The kernel only accepts the settings of bridge ports with `RTM_NEWLINK`.
    fn change_port(&mut self, name: &str, data: &dyn Fn(&mut AttributeWriter<'_>)) {
        let mut body = named(name);
        AttributeWriter(&mut body).nest(libc::IFLA_LINKINFO, |a| {
            a.text(libc::IFLA_INFO_SLAVE_KIND, "bridge").nest(libc::IFLA_INFO_SLAVE_DATA, data);
        });
        self.request(libc::RTM_NEWLINK, 0, &body);
    }

    fn set(&mut self, name: &str, settings: &dyn Fn(&mut AttributeWriter<'_>)) {
        let mut body = header(0, 0);
        settings(&mut AttributeWriter(&mut body));
        AttributeWriter(&mut body).text(libc::IFLA_IFNAME, name);
        self.request(libc::RTM_SETLINK, 0, &body);
    }
}

/// Returns a `struct ifinfomsg` that turns on `flags` and leaves the link's other flags alone.
fn header(index: u32, flags: libc::c_int) -> Vec<u8> {
    // Family and device type, index, flags, and the mask of the flags to change.
    [[0; 4], index.to_ne_bytes(), flags.to_ne_bytes(), flags.to_ne_bytes()].concat()
}

/// Begins a message about the link with this name.
pub(super) fn named(name: &str) -> Vec<u8> {
    end_message(0, VethEnd { name, mac: None, mtu: None })
}

fn end_message(index: u32, end: VethEnd<'_>) -> Vec<u8> {
    let mut body = header(index, 0);
    AttributeWriter(&mut body).text(libc::IFLA_IFNAME, end.name);
    if let Some(mac) = end.mac {
        AttributeWriter(&mut body).bytes(libc::IFLA_ADDRESS, &mac.0);
    }
    put_mtu(&mut body, end.mtu);
    body
}

pub(super) fn put_mtu(body: &mut Vec<u8>, mtu: Option<u32>) {
    if let Some(mtu) = mtu {
        AttributeWriter(body).ne32(libc::IFLA_MTU, mtu);
    }
}

pub(super) fn put_namespace(body: &mut Vec<u8>, namespace: BorrowedFd<'_>) {
    AttributeWriter(body).bytes(libc::IFLA_NET_NS_FD, &namespace.as_raw_fd().to_ne_bytes());
}

/// Appends the type of a new link, and the settings that `data` writes for that type.
pub(super) fn put_kind(body: &mut Vec<u8>, kind: &str, data: &dyn Fn(&mut AttributeWriter<'_>)) {
    AttributeWriter(body).nest(libc::IFLA_LINKINFO, |a| {
        a.text(libc::IFLA_INFO_KIND, kind).nest(libc::IFLA_INFO_DATA, data);
    });
}

pub(super) fn parse(body: &[u8]) -> Option<LinkInfo> {
    let (header, rest) = body.split_first_chunk::<IFINFOMSG_LEN>()?;
    let mut link = LinkInfo {
        index: read_ne32(&header[4..8])?,
        name: String::new(),
        up: read_ne32(&header[8..12])? & libc::IFF_UP as u32 != 0,
        mtu: 0,
        mac: None,
        bridge: false,
        local_only: read_ne32(&header[8..12])? & libc::IFF_LOOPBACK as u32 != 0,
        running: read_ne32(&header[8..12])? & libc::IFF_RUNNING as u32 != 0,
        physical: read_ne32(&header[8..12])? & libc::IFF_LOOPBACK as u32 == 0,
        master: None,
        alias: None,
    };
    for (kind, value) in attributes(rest) {
        match kind {
            libc::IFLA_IFNAME => link.name = read_text(value)?.to_owned(),
            libc::IFLA_MTU => link.mtu = read_ne32(value)?,
            libc::IFLA_IFALIAS => link.alias = read_text(value).map(str::to_owned),
            libc::IFLA_MASTER => link.master = Some(read_ne32(value)?),
            libc::IFLA_ADDRESS => link.mac = value.try_into().ok().map(MacAddress),
            libc::IFLA_LINKINFO => {
                let kind = find(value, libc::IFLA_INFO_KIND).and_then(read_text);
                link.bridge = kind == Some("bridge");
                link.physical &= matches!(kind, None | Some("bond" | "team" | "vlan" | "ipoib" | "macvlan" | "ipvlan"));
                link.local_only |= kind == Some("dummy");
            }
            _ => {}
        }
    }
    Some(link)
}
