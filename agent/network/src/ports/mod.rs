//! Published ports: reserves them on the host, finds out who uses a port, and forwards what the kernel cannot.

mod holder;
mod relay;
mod reservation;
mod table;

pub(crate) use table::{PortTarget, PublishedPortTable, has_ipv6};
