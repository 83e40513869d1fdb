//! The table: its fixed part, and the parts that change with networks and ports.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;

use super::direct::{DirectAccess, OpenPort};
use super::elements::{PortForwardEntry, SetElement, octets};
use super::expression::{MetaKey, PayloadBase, R0, RuleBuilder, VERDICT_REGISTER, Verdict, interface};
use super::mesh::{MeshForward, MeshMachine};
use super::names::{
    self, BRIDGE_EGRESS_MAP, BRIDGE_INGRESS_MAP, BRIDGES_SET, FORWARD_CHAIN, FirewallNames, GATEWAY_PORTS, OPEN_PORTS4,
    OPEN_PORTS6, OUTPUT_CHAIN, PORTS4, PORTS4_AT, PORTS6, PORTS6_AT, POSTROUTING_CHAIN, PREROUTING_CHAIN,
    PUBLISHED_CHAIN, RAW_CHAIN, SOURCES4, SOURCES6,
};
use super::objects::{self, NftSet, SET_FLAG_MAP};
use super::wire::{self, INET, NftTransaction};
use crate::netlink::{NetlinkError, NetlinkSocket};
use crate::subnet::Subnet;
use crate::uplink::UplinkRedirect;

/// `established` and `related` in `ct state`.
const CT_ESTABLISHED_RELATED: u32 = 1 << 1 | 1 << 2;
/// `dnat` in `ct status`: the connection goes through a published port.
const CT_STATUS_DNAT: u32 = 1 << 5;
/// nft's numbers for the types of keys, so that `nft list ruleset` can print them.
pub(super) mod kind {
    pub(in crate::firewall) const INTEGER: u32 = 4;
    pub(in crate::firewall) const LINK_ADDRESS: u32 = 9;
    pub(in crate::firewall) const MARK: u32 = 19;
    pub(in crate::firewall) const IPV4: u32 = 7;
    pub(in crate::firewall) const IPV6: u32 = 8;
    pub(in crate::firewall) const PROTOCOL: u32 = 12;
    pub(in crate::firewall) const PORT: u32 = 13;
    pub(in crate::firewall) const INTERFACE: u32 = 41;
    pub(in crate::firewall) const VERDICT: u32 = 0xffff_ff00;

    pub(in crate::firewall) const fn join(types: &[u32]) -> u32 {
        let (mut all, mut i) = (0, 0);
        while i < types.len() {
            all = all << 6 | types[i];
            i += 1;
        }
        all
    }
}

/// A bridge's settings for the firewall.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct BridgeRules {
    pub(crate) bridge: String,
    /// Blocks all traffic from and to other networks.
    pub(crate) internal: bool,
    /// Lets containers reach each other.
    pub(crate) icc: bool,
    /// Subnets whose addresses are replaced with the host's when packets leave.
    pub(crate) masquerade: Vec<Subnet>,
    /// The host's addresses to use for that, at most one of each family.
    pub(crate) sources: Vec<IpAddr>,
    pub(crate) direct: Vec<DirectAccess>,
}

/// The table's entries for the published ports of all containers.
#[derive(Debug, Default)]
pub(crate) struct PortRules {
    pub(crate) forwards: Vec<PortForwardEntry>,
    /// The open ports, by container.
    pub(crate) open: BTreeMap<String, BTreeSet<OpenPort>>,
}

/// The nftables table of one daemon.
#[derive(Debug)]
pub(crate) struct Firewall {
    pub(super) socket: NetlinkSocket,
    pub(super) table: String,
    /// The redirect for outbound connections, if the namespace has no link to the host.
    pub(super) exit: Option<UplinkRedirect>,
    /// The open ports that the table has now, by container.
    pub(super) open_ports: BTreeMap<String, BTreeSet<OpenPort>>,
}

/// The table's entries for the routing mesh.
#[derive(Debug, Default)]
pub(crate) struct MeshRules {
    pub(crate) bridges: Vec<String>,
    pub(crate) machines: Vec<MeshMachine>,
    pub(crate) forwards: Vec<MeshForward>,
}

impl Firewall {
    /// Opens a socket in the calling thread's network namespace.
    pub(crate) fn open(names: &FirewallNames) -> io::Result<Self> {
        Ok(Self { socket: wire::open()?, table: names.table.clone(), exit: None, open_ports: BTreeMap::new() })
    }

    /// Replaces the table in one step, whatever its state. Existing connections continue, because connection tracking
    /// keeps their translations.
    pub(crate) fn replace(
        &mut self,
        bridges: &[BridgeRules],
        ports: PortRules,
        mesh: &MeshRules,
    ) -> Result<(), NetlinkError> {
        let mut t = NftTransaction::new(INET);
        // Deleting a table that does not exist fails, so create it first.
        self.put_table(&mut t);
        self.drop_table(&mut t);
        self.put_table(&mut t);
        self.put_sets(&mut t);
        self.put_chains(&mut t);
        for bridge in bridges {
            self.put_bridge(&mut t, bridge);
        }
        self.put_forwards(&mut t, &ports.forwards, true);
        for open in ports.open.values() {
            self.put_open_ports(&mut t, open, true);
        }
        for forward in &mesh.forwards {
            self.put_mesh_port(&mut t, forward);
        }
        t.commit(&mut self.socket)?;
        self.open_ports = ports.open;
        for bridge in &mesh.bridges {
            self.set_mesh_bridge(bridge, true)?;
        }
        self.set_mesh_machines(&mesh.machines, true)
    }

    pub(crate) fn add_bridge(&mut self, bridge: &BridgeRules) -> Result<(), NetlinkError> {
        let mut t = NftTransaction::new(INET);
        self.put_bridge(&mut t, bridge);
        t.commit(&mut self.socket)
    }

    pub(crate) fn remove_bridge(&mut self, bridge: &BridgeRules) -> Result<(), NetlinkError> {
        let mut t = NftTransaction::new(INET);
        for (set, elements) in bridge_elements(bridge) {
            self.elements(&mut t, set, &elements, false);
        }
        self.set_outbound_bridge(&mut t, bridge, false);
        for chain in bridge_chains(bridge) {
            objects::delete_chain(&mut t, &self.table, &chain);
        }
        t.commit(&mut self.socket)
    }

    pub(crate) fn add_forwards(&mut self, forwards: &[PortForwardEntry]) -> Result<(), NetlinkError> {
        let mut t = NftTransaction::new(INET);
        self.put_forwards(&mut t, forwards, true);
        t.commit(&mut self.socket)
    }

    pub(crate) fn remove_forwards(&mut self, forwards: &[PortForwardEntry]) -> Result<(), NetlinkError> {
        let mut t = NftTransaction::new(INET);
        self.put_forwards(&mut t, forwards, false);
        t.commit(&mut self.socket)
    }

    /// Removes some forwards and adds others in one step.
    pub(crate) fn move_forwards(
        &mut self,
        from: &[PortForwardEntry],
        to: &[PortForwardEntry],
    ) -> Result<(), NetlinkError> {
        let mut t = NftTransaction::new(INET);
        self.put_forwards(&mut t, from, false);
        self.put_forwards(&mut t, to, true);
        t.commit(&mut self.socket)
    }

    pub(crate) fn table(&self) -> &str {
        &self.table
    }

    /// Returns whether the table exists.
    pub(crate) fn exists(&mut self) -> Result<bool, NetlinkError> {
        self.exists_in(INET)
    }

    pub(super) fn exists_in(&mut self, family: u8) -> Result<bool, NetlinkError> {
        let (mut found, table) = (false, self.table.clone());
        wire::list(
            &mut self.socket,
            libc::NFT_MSG_GETTABLE,
            family,
            |_| {},
            |_, attributes| {
                let name = crate::netlink::attributes(attributes).find(|(kind, _)| *kind == 1);
                found |= name.is_some_and(|(_, name)| name.strip_suffix(b"\0") == Some(table.as_bytes()));
            },
        )?;
        Ok(found)
    }

    fn put_table(&self, t: &mut NftTransaction) {
        objects::put_table(t, &self.table);
    }

    fn drop_table(&self, t: &mut NftTransaction) {
        objects::drop_table(t, &self.table);
    }

    fn put_sets(&self, t: &mut NftTransaction) {
        use kind::{INTERFACE, IPV4, IPV6, PORT, PROTOCOL, VERDICT, join};
        const SET_FLAG_INTERVAL: u32 = 0x4;
        let port = join(&[PROTOCOL, PORT]);
        let verdicts = Some((VERDICT, 0));
        let set = |name, flags, key, data| NftSet { name, flags, key, data };
        let sets = [
            set(BRIDGES_SET, 0, (INTERFACE, 16), None),
            set(BRIDGE_EGRESS_MAP, SET_FLAG_MAP, (INTERFACE, 16), verdicts),
            set(BRIDGE_INGRESS_MAP, SET_FLAG_MAP, (INTERFACE, 16), verdicts),
            set(SOURCES4, SET_FLAG_MAP | SET_FLAG_INTERVAL, (IPV4, 4), verdicts),
            set(SOURCES6, SET_FLAG_MAP | SET_FLAG_INTERVAL, (IPV6, 16), verdicts),
            set(PORTS4, SET_FLAG_MAP, (port, 8), Some((join(&[IPV4, PORT]), 8))),
            set(PORTS6, SET_FLAG_MAP, (port, 8), Some((join(&[IPV6, PORT]), 20))),
            set(PORTS4_AT, SET_FLAG_MAP, (join(&[IPV4, PROTOCOL, PORT]), 12), Some((join(&[IPV4, PORT]), 8))),
            set(PORTS6_AT, SET_FLAG_MAP, (join(&[IPV6, PROTOCOL, PORT]), 24), Some((join(&[IPV6, PORT]), 20))),
            set(GATEWAY_PORTS, SET_FLAG_MAP, (port, 8), Some((join(&[IPV4, PORT]), 8))),
            set(OPEN_PORTS4, 0, (join(&[IPV4, PROTOCOL, PORT]), 12), None),
            set(OPEN_PORTS6, 0, (join(&[IPV6, PROTOCOL, PORT]), 24), None),
        ];
        let all = sets.into_iter().chain(super::mesh::sets());
        for (number, set) in (1..).zip(all) {
            objects::put_set(t, &self.table, &set, number, set.key.0 == INTERFACE);
        }
        self.put_exit_set(t);
    }

    fn put_chains(&self, t: &mut NftTransaction) {
        const PREROUTING_HOOK: u32 = 0;
        const FORWARD_HOOK: u32 = 2;
        const OUTPUT_HOOK: u32 = 3;
        const POSTROUTING_HOOK: u32 = 4;
        self.chain(t, PUBLISHED_CHAIN, None);
        self.chain(t, RAW_CHAIN, Some(("filter", PREROUTING_HOOK, -300)));
        self.chain(t, PREROUTING_CHAIN, Some(("nat", PREROUTING_HOOK, -100)));
        self.chain(t, OUTPUT_CHAIN, Some(("nat", OUTPUT_HOOK, -100)));
        self.chain(t, FORWARD_CHAIN, Some(("filter", FORWARD_HOOK, 0)));
        self.chain(t, POSTROUTING_CHAIN, Some(("nat", POSTROUTING_HOOK, 100)));

        // Bridges have route_localnet, so that a port published on 127.0.0.1 can be reached from the host. With it the
        // kernel would also accept packets that a container sends to 127.0.0.0/8.
        self.rule(t, RAW_CHAIN, |r| {
            r.load(MetaKey::InName, R0).in_set(R0, BRIDGES_SET).ipv4();
            r.payload(PayloadBase::Network, 16, 1, R0).is(R0, &[127]).verdict(Verdict::Drop);
        });
        // A neighbour on the link could address 127.0.0.1 and so reach ports that are published only there. If they are
        // not translated, the kernel drops such packets.
        self.rule(t, PREROUTING_CHAIN, |r| {
            r.ipv4().payload(PayloadBase::Network, 16, 1, R0).is(R0, &[127]).verdict(Verdict::Return);
        });
        for chain in [PREROUTING_CHAIN, OUTPUT_CHAIN] {
            self.rule(t, chain, |r| r.destination_is_local().verdict(Verdict::Jump(PUBLISHED_CHAIN)));
        }
        // Projects publish a port on the default network's gateway to reach it as `host-gateway`, which is that address
        // in Docker. Here it is the gateway of the container's own network.
        self.rule(t, PREROUTING_CHAIN, |r| {
            r.load(MetaKey::InName, R0).in_set(R0, BRIDGES_SET).ipv4().destination_is_input_interface();
            r.load(MetaKey::Protocol, R0).payload(PayloadBase::Transport, 2, 2, R0 + 1);
            r.map(R0, GATEWAY_PORTS, R0).redirect(libc::NFPROTO_IPV4 as u8, R0, R0 + 1);
        });
        self.put_exit(t);
        // Replies to ::1 would be dropped on their way back: IPv6 has no route_localnet. Untranslated, the connection
        // reaches the socket that holds the port, which forwards it to the container.
        self.rule(t, PUBLISHED_CHAIN, |r| {
            r.ipv6().payload(PayloadBase::Network, 24, 16, R0);
            r.is(R0, &std::net::Ipv6Addr::LOCALHOST.octets()).verdict(Verdict::Return);
        });
        // Ports published on one address take precedence over those published on all.
        self.rule(t, PUBLISHED_CHAIN, |r| {
            r.ipv4().payload(PayloadBase::Network, 16, 4, R0).load(MetaKey::Protocol, R0 + 1).payload(
                PayloadBase::Transport,
                2,
                2,
                R0 + 2,
            );
            r.map(R0, PORTS4_AT, R0).redirect(libc::NFPROTO_IPV4 as u8, R0, R0 + 1);
        });
        self.rule(t, PUBLISHED_CHAIN, |r| {
            r.ipv4().load(MetaKey::Protocol, R0).payload(PayloadBase::Transport, 2, 2, R0 + 1);
            r.map(R0, PORTS4, R0).redirect(libc::NFPROTO_IPV4 as u8, R0, R0 + 1);
        });
        self.rule(t, PUBLISHED_CHAIN, |r| {
            r.ipv6().payload(PayloadBase::Network, 24, 16, R0).load(MetaKey::Protocol, R0 + 4).payload(
                PayloadBase::Transport,
                2,
                2,
                R0 + 5,
            );
            r.map(R0, PORTS6_AT, R0).redirect(libc::NFPROTO_IPV6 as u8, R0, R0 + 4);
        });
        self.rule(t, PUBLISHED_CHAIN, |r| {
            r.ipv6().load(MetaKey::Protocol, R0).payload(PayloadBase::Transport, 2, 2, R0 + 1);
            r.map(R0, PORTS6, R0).redirect(libc::NFPROTO_IPV6 as u8, R0, R0 + 4);
        });
        self.put_mesh(t);
        self.rule(t, FORWARD_CHAIN, |r| r.connection_state(CT_ESTABLISHED_RELATED).verdict(Verdict::Accept));
        self.rule(t, FORWARD_CHAIN, |r| {
            r.load(MetaKey::InName, R0).map(R0, BRIDGE_EGRESS_MAP, VERDICT_REGISTER);
        });
        self.rule(t, FORWARD_CHAIN, |r| {
            r.load(MetaKey::OutName, R0).map(R0, BRIDGE_INGRESS_MAP, VERDICT_REGISTER);
        });
        // A container cannot reply to the host's loopback address.
        self.rule(t, POSTROUTING_CHAIN, |r| {
            r.load(MetaKey::OutName, R0).in_set(R0, BRIDGES_SET).ipv4();
            r.payload(PayloadBase::Network, 12, 1, R0).is(R0, &[127]).masquerade();
        });
        self.rule(t, POSTROUTING_CHAIN, |r| {
            r.ipv4().payload(PayloadBase::Network, 12, 4, R0).map(R0, SOURCES4, VERDICT_REGISTER);
        });
        self.rule(t, POSTROUTING_CHAIN, |r| {
            r.ipv6().payload(PayloadBase::Network, 8, 16, R0).map(R0, SOURCES6, VERDICT_REGISTER);
        });
    }

    fn put_bridge(&self, t: &mut NftTransaction, bridge: &BridgeRules) {
        let name = interface(&bridge.bridge);
        for chain in bridge_chains(bridge) {
            self.chain(t, &chain, None);
        }
        let enter = names::enter_chain(&bridge.bridge);
        if bridge.internal {
            let leave = names::leave_chain(&bridge.bridge);
            self.rule(t, &leave, |r| r.load(MetaKey::OutName, R0).is_not(R0, &name).verdict(Verdict::Drop));
        } else {
            self.rule(t, &enter, |r| r.connection_status(CT_STATUS_DNAT).verdict(Verdict::Accept));
        }
        if bridge.icc {
            self.rule(t, &enter, |r| r.load(MetaKey::InName, R0).is(R0, &name).verdict(Verdict::Accept));
        }
        for access in &bridge.direct {
            self.put_direct_access(t, &bridge.bridge, access);
        }
        self.rule(t, &enter, |r| r.verdict(Verdict::Drop));
        if !bridge.masquerade.is_empty() {
            let post = names::postrouting_chain(&bridge.bridge);
            for source in &bridge.sources {
                self.rule(t, &post, |r| {
                    r.load(MetaKey::OutName, R0).is_not(R0, &name).family(source.is_ipv6());
                    r.set(R0, &octets(*source)).snat(source.is_ipv6(), R0);
                });
            }
            self.rule(t, &post, |r| r.load(MetaKey::OutName, R0).is_not(R0, &name).masquerade());
            // When a container reaches itself through a published port, its reply must come back through the host.
            self.rule(t, &post, |r| r.connection_status(CT_STATUS_DNAT).masquerade());
        }
        for (set, elements) in bridge_elements(bridge) {
            self.elements(t, set, &elements, true);
        }
        self.set_outbound_bridge(t, bridge, true);
    }

    fn put_forwards(&self, t: &mut NftTransaction, forwards: &[PortForwardEntry], add: bool) {
        for map in [PORTS4, PORTS4_AT, PORTS6, PORTS6_AT] {
            let elements: Vec<_> = forwards.iter().filter(|f| f.map() == map).map(PortForwardEntry::element).collect();
            self.elements(t, map, &elements, add);
        }

        let elements: Vec<_> = forwards.iter().filter_map(PortForwardEntry::gateway_element).collect();
        self.elements(t, GATEWAY_PORTS, &elements, add);
    }

    pub(super) fn chain(&self, t: &mut NftTransaction, name: &str, hook: Option<objects::ChainHook<'_>>) {
        objects::put_chain(t, &self.table, name, hook);
    }

    pub(super) fn rule(&self, t: &mut NftTransaction, chain: &str, expressions: impl FnOnce(&mut RuleBuilder<'_, '_>)) {
        objects::put_rule(t, &self.table, chain, expressions);
    }

    pub(super) fn elements(&self, t: &mut NftTransaction, set: &str, elements: &[SetElement], add: bool) {
        objects::change_elements(t, &self.table, set, elements, add);
    }
}

fn bridge_chains(bridge: &BridgeRules) -> Vec<String> {
    let mut chains = vec![names::enter_chain(&bridge.bridge)];
    if bridge.internal {
        chains.push(names::leave_chain(&bridge.bridge));
    }
    if !bridge.masquerade.is_empty() {
        chains.push(names::postrouting_chain(&bridge.bridge));
    }
    chains
}

fn bridge_elements(bridge: &BridgeRules) -> Vec<(&'static str, Vec<SetElement>)> {
    let name = &bridge.bridge;
    let mut all = vec![
        (BRIDGES_SET, vec![SetElement::bridge(name)]),
        (BRIDGE_INGRESS_MAP, vec![SetElement::bridge_to(name, names::enter_chain(name))]),
    ];
    if bridge.internal {
        all.push((BRIDGE_EGRESS_MAP, vec![SetElement::bridge_to(name, names::leave_chain(name))]));
    }
    all.extend(bridge.masquerade.iter().map(|subnet| SetElement::subnet_to(*subnet, names::postrouting_chain(name))));
    all
}
