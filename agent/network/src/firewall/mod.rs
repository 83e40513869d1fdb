//! The firewall: one nftables table of our own, in the `inet` family, written through netlink.
//!
//! ```text
//! raw         prerouting -300   a container cannot address the host's loopback
//! prerouting  dstnat            to a local address? → published
//! output      dstnat            the same for the host's own processes
//! published                     map lookup: address, protocol, port → container, port; or the mesh's chain
//! mesh        mangle            replies to connections from another machine return to it (see `mesh`)
//! forward     filter            replies pass; leaving an internal bridge, entering any bridge: its chain
//! enter-BR                      from BR itself, through a published port, or as `direct` allows
//! post-BR     srcnat            leaving BR's subnet: the host's address; back into BR: the bridge's
//! ```
//!
//! The table accepts and drops only packets of our own bridges. In nftables, an accept ends only the evaluation of its
//! own table, so the host's rules for forwarded packets always apply, whatever their priority: if they drop a packet,
//! it is dropped. They see a published port's packet with the container as its destination; `ct original proto-dst` has
//! the original port. Where iptables' table decides, a chain of ours there lets our bridges' packets pass (see
//! `iptables`).
//!
//! Published ports are elements of maps, and networks are elements of verdict maps. So the cost per packet does not
//! depend on their number, and each change is one small transaction.
//!
//! While containers are on the routing mesh, a second table keeps them from routed tasks (see `guard`).

mod balance;
mod conntrack;
mod direct;
mod elements;
mod exit;
mod expression;
pub(crate) mod firewalld;
mod guard;
mod iptables;
mod legacy;
mod mesh;
mod names;
mod objects;
mod resolver;
mod silence;
mod spread;
mod table;
mod wire;

pub(crate) use balance::{VipBackends, VipBalancer};
pub(crate) use conntrack::Conntrack;
pub(crate) use direct::{DirectAccess, OpenPort};
pub(crate) use elements::PortForwardEntry;
pub(crate) use guard::MeshGuard;
pub(crate) use iptables::BRIDGE_PREFIX;
pub(crate) use legacy::programs_dropping_packets as legacy_dropping;
pub(crate) use mesh::{MeshForward, MeshMachine, mark};
pub(crate) use names::FirewallNames;
pub(crate) use resolver::ResolverPort;
pub(crate) use silence::block_sources;
pub(crate) use table::{BridgeRules, Firewall, MeshRules, PortRules};
