//! Published ports: reserves them on the host, finds the process that uses a port, and relays traffic that the kernel
//! cannot translate.

mod holder;
mod loopback;
mod relay;
mod reservation;
mod table;

pub(crate) use loopback::LoopbackRelays;
pub(crate) use table::{PortTarget, PublishedPortTable, has_ipv6};

pub use holder::find as port_holder;
