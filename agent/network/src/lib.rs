//! Networks for the containers of one machine: bridges, addresses, published ports, firewall rules and names.
//!
//! Everything is done through netlink: links, addresses and routes through rtnetlink, and the firewall and address
//! translation through nftables in a separate table. No helper programs are used, and packets do not pass through any
//! process, except on encrypted networks if the kernel has no WireGuard.
//!
//! The entry point is [`Networks`]. [`model`] contains its types, and [`files`] generates a container's
//! `/etc/resolv.conf` and `/etc/hosts`. This crate knows nothing about containers except their ids; it starts no
//! processes and writes no files into containers.

mod core;
mod dns;
mod echo;
pub mod error;
pub mod files;
mod firewall;
mod ident;
pub mod interfaces;
mod ipam;
mod key;
pub mod lab;
mod mac;
pub mod model;
mod namespaces;
mod netlink;
mod netns;
mod networks;
pub mod options;
mod port_range;
mod ports;
mod sandbox;
mod secure;
mod settings;
mod store;
pub mod subnet;
mod uplink;

pub use self::core::{ignored_endpoint_options, ignored_network_settings};
pub use dns::{DnsServerSet, DnsSnapshot};
pub use error::{Error, ResourceHolder};
pub use hoist_proto::spec::{
    IpamPool, IpamSpec, MeshPort, NetworkSpec, PortSpec, Protocol, PublishedPort, VirtualService,
};
pub use key::{InvalidKeyError, NodeKey};
pub use mac::{InvalidMacError, MacAddress};
pub use model::{
    AttachRequest, AttachResult, ConnectRequest, DnsConfig, Endpoint, MeshRole, Network, NetworkConnections,
    NetworkSubnet, Overlay, OverlayPeer, ProxyActivity, Sandbox, SubnetUsage,
};
pub use netns::{connect, connect_local, tcp_socket};
pub use networks::Networks;
pub use options::{DnsOptions, NetworksConfig, SubnetPool};
pub use port_range::PortRange;
pub use ports::port_holder;
pub use subnet::{InvalidSubnetError, Subnet};
