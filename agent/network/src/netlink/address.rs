//! rtnetlink requests for the addresses of links.

use std::net::IpAddr;

use super::attributes::{AttributeWriter, find, read_address, read_ne32};
use super::rtnl::{CREATE_OR_REPLACE, Rtnl, family};
use super::socket::{NetlinkBatch, NetlinkError};

/// The size of `struct ifaddrmsg`: family, prefix length, flags, scope, and the link's index.
const IFADDRMSG_LEN: usize = 8;

impl Rtnl {
    /// Returns all addresses with their prefix length and the index of their link.
    pub(crate) fn addresses(&mut self) -> Result<Vec<(u32, IpAddr, u8)>, NetlinkError> {
        let mut addresses = Vec::new();
        self.query(libc::RTM_GETADDR, libc::NLM_F_DUMP, &[0; IFADDRMSG_LEN], &mut |body| {
            addresses.extend(parse(body))
        })?;
        Ok(addresses)
    }
}

impl NetlinkBatch {
    /// Adds an address to a link. Duplicate address detection is skipped: we allocated the address, and detection would
    /// make it unusable for a second.
    pub(crate) fn add_address(&mut self, index: u32, address: IpAddr, prefix: u8) {
        self.request(libc::RTM_NEWADDR, CREATE_OR_REPLACE, &message(index, address, prefix));
    }

    pub(crate) fn delete_address(&mut self, index: u32, address: IpAddr, prefix: u8) {
        self.request(libc::RTM_DELADDR, 0, &message(index, address, prefix));
    }
}

fn message(index: u32, address: IpAddr, prefix: u8) -> Vec<u8> {
    let mut body = vec![family(address.is_ipv6()), prefix, 0, 0];
    body.extend_from_slice(&index.to_ne_bytes());
    let mut a = AttributeWriter(&mut body);
    a.address(libc::IFA_LOCAL, address).address(libc::IFA_ADDRESS, address);
    match address {
        IpAddr::V4(v4) if prefix < 31 => _ = a.be32(libc::IFA_BROADCAST, v4.to_bits() | (u32::MAX >> prefix)),
        IpAddr::V4(_) => {}
        IpAddr::V6(_) => _ = a.ne32(libc::IFA_FLAGS, libc::IFA_F_NODAD),
    }
    body
}

pub(super) fn parse(body: &[u8]) -> Option<(u32, IpAddr, u8)> {
    let (header, rest) = body.split_first_chunk::<IFADDRMSG_LEN>()?;
    // On a link with a peer address, the link's address is `IFA_LOCAL`. On other links both attributes are equal, or
    // one is missing.
    let address = find(rest, libc::IFA_LOCAL).or_else(|| find(rest, libc::IFA_ADDRESS))?;
    Some((read_ne32(&header[4..])?, read_address(address)?, header[1]))
}
