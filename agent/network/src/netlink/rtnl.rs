//! The rtnetlink socket, and the parts that all of its requests share.
//!
//! The body of a message is a fixed header, which depends on the type of object, followed by attributes; see
//! rtnetlink(7).

use std::io;

use super::socket::{NetlinkBatch, NetlinkError, NetlinkFamily, NetlinkSocket};

/// Creates an object, and fails if it exists.
pub(super) const CREATE_EXCLUSIVE: i32 = libc::NLM_F_CREATE | libc::NLM_F_EXCL;
/// Creates an object, or replaces the existing one.
pub(super) const CREATE_OR_REPLACE: i32 = libc::NLM_F_CREATE | libc::NLM_F_REPLACE;

/// Returns the address family that begins a header.
pub(super) fn family(v6: bool) -> u8 {
    (if v6 { libc::AF_INET6 } else { libc::AF_INET }) as u8
}

/// An rtnetlink socket of one network namespace.
#[derive(Debug)]
pub(crate) struct Rtnl(NetlinkSocket);

impl Rtnl {
    /// Opens a socket in the calling thread's namespace.
    pub(crate) fn open() -> io::Result<Self> {
        NetlinkSocket::open(NetlinkFamily::Route).map(Self)
    }

    /// Sends the requests; see [`NetlinkSocket::send`].
    pub(crate) fn send(&mut self, batch: NetlinkBatch) -> Result<(), (usize, NetlinkError)> {
        self.0.send(batch)
    }

    /// Sends one request and passes the body of every reply to `each`. Not generic, so that it is compiled once.
    pub(super) fn query(
        &mut self,
        kind: u16,
        flags: i32,
        body: &[u8],
        each: &mut dyn FnMut(&[u8]),
    ) -> Result<(), NetlinkError> {
        self.0.dump(kind, flags, |out| out.extend_from_slice(body), |_, reply| each(reply))
    }
}

impl NetlinkBatch {
    /// Appends a request whose body is already written.
    pub(super) fn request(&mut self, kind: u16, flags: i32, body: &[u8]) {
        self.push(kind, flags, |out| out.extend_from_slice(body));
    }
}
