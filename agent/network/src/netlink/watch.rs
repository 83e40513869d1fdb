//! Watches for changes that others make to the firewall, forwarding and routing rules, on which networks depend.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd};

use nix::errno::Errno;
use nix::sys::socket::{MsgFlags, recv};
use tokio::io::unix::AsyncFd;

use super::attributes::attributes;
use super::socket::{NetlinkFamily, NetlinkSocket, messages};

/// `NFNLGRP_NFTABLES`
const NFTABLES_GROUP: libc::c_int = 7;
/// `RTNLGRP_IPV4_RULE`, `RTNLGRP_IPV6_RULE`, `RTNLGRP_IPV4_NETCONF`, `RTNLGRP_IPV6_NETCONF`
const ROUTING_GROUPS: [libc::c_int; 4] = [8, 19, 24, 25];
/// The largest notification is a firewall rule.
const NOTIFICATION_BUFFER_BYTES: usize = 64 * 1024;

/// Sockets that receive notifications of changes in one network namespace.
#[derive(Debug)]
pub(crate) struct NotificationSockets {
    firewall: OwnedFd,
    routing: OwnedFd,
}

impl NotificationSockets {
    /// Opens the sockets in the calling thread's network namespace.
    pub(crate) fn open() -> io::Result<Self> {
        let firewall = NetlinkSocket::open(NetlinkFamily::Netfilter)?.listen(&[NFTABLES_GROUP])?;
        Ok(Self { firewall, routing: NetlinkSocket::open(NetlinkFamily::Route)?.listen(&ROUTING_GROUPS)? })
    }
}

/// Waits for changes made by other programs.
#[derive(Debug)]
pub(crate) struct NetlinkWatcher {
    firewall: AsyncFd<OwnedFd>,
    routing: AsyncFd<OwnedFd>,
    /// Our own table. Only its removal matters, because every published port changes it.
    table: String,
}

impl NetlinkWatcher {
    pub(crate) fn new(notes: NotificationSockets, table: String) -> io::Result<Self> {
        // The other constructor is unsafe because a type may return a wrong descriptor; `OwnedFd` returns its own.
        #[allow(deprecated)]
        let watched = AsyncFd::new;
        Ok(Self { firewall: watched(notes.firewall)?, routing: watched(notes.routing)?, table })
    }

    /// Returns when something has changed that we may have to restore.
    pub(crate) async fn changed(&self) -> io::Result<()> {
        tokio::select! {
            changed = wait(&self.firewall, |kind, body| is_firewall(&self.table, kind, body)) => changed,
            changed = wait(&self.routing, is_routing) => changed,
        }
    }
}

async fn wait(socket: &AsyncFd<OwnedFd>, matters: impl Fn(u16, &[u8]) -> bool) -> io::Result<()> {
    let mut buffer = vec![0; NOTIFICATION_BUFFER_BYTES];
    loop {
        let mut ready = socket.readable().await?;
        let mut changed = false;
        loop {
            match recv(socket.get_ref().as_raw_fd(), &mut buffer, MsgFlags::MSG_DONTWAIT) {
                Ok(0) => break,
                Ok(read) => changed |= messages(&buffer[..read]).any(|note| matters(note.kind, note.body)),
                Err(Errno::EINTR) => {}
                // Notifications were lost because the socket's buffer was full.
                Err(Errno::ENOBUFS) => changed = true,
                Err(Errno::EAGAIN) => break,
                Err(errno) => return Err(errno.into()),
            }
        }
        ready.clear_ready();
        if changed {
            return Ok(());
        }
    }
}

/// Returns whether our table was removed, or another table's chains or rules have changed.
fn is_firewall(own: &str, kind: u16, body: &[u8]) -> bool {
    const NFTABLES_SUBSYSTEM_ID: u16 = libc::NFNL_SUBSYS_NFTABLES as u16;
    if kind >> 8 != NFTABLES_SUBSYSTEM_ID {
        return false;
    }
    let kind = i32::from(kind & 0xff);
    // After the header, all objects begin with their table's name.
    let table = attributes(body.get(4..).unwrap_or_default()).find(|(kind, _)| *kind == 1).map(|(_, name)| name);
    if table.is_some_and(|name| name.strip_suffix(b"\0") == Some(own.as_bytes())) {
        return kind == libc::NFT_MSG_DELTABLE;
    }
    matches!(
        kind,
        libc::NFT_MSG_DELTABLE
            | libc::NFT_MSG_NEWCHAIN
            | libc::NFT_MSG_DELCHAIN
            | libc::NFT_MSG_NEWRULE
            | libc::NFT_MSG_DELRULE
    )
}

/// Returns whether a routing rule was removed, or the settings for all interfaces have changed.
fn is_routing(kind: u16, body: &[u8]) -> bool {
    const RTM_NEWNETCONF: u16 = 80;
    const NETCONFA_IFINDEX: u16 = 1;
    const NETCONFA_IFINDEX_ALL: i32 = -1;
    match kind {
        libc::RTM_DELRULE => true,
        RTM_NEWNETCONF => attributes(body.get(4..).unwrap_or_default())
            .any(|(kind, value)| kind == NETCONFA_IFINDEX && value == NETCONFA_IFINDEX_ALL.to_ne_bytes()),
        _ => false,
    }
}
