//! Handles changes of this machine's address.
//!
//! The node's file keeps the address that the node joined with, and the node returns to it as soon as possible: an
//! interface such as a VPN's may just come up late.

use std::{
    net::{SocketAddr, UdpSocket},
    time::Duration,
};

use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::{MembershipCommand, file::NodeFile};

const ADDRESS_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Returns whether an interface of this machine has the host of `host:port`.
pub fn is_local(address: &str) -> bool {
    address.parse::<SocketAddr>().is_ok_and(|address| UdpSocket::bind((address.ip(), 0)).is_ok())
}

/// Returns the address at which others reach this node now; `None` while the machine has none.
pub fn advertise(file: &NodeFile) -> Option<String> {
    if !file.had_address || is_local(&file.advertise) {
        return Some(file.advertise.clone());
    }
    let own: SocketAddr = file.advertise.parse().ok()?;
    let others = file.managers.iter().filter_map(|manager| manager.address.parse::<SocketAddr>().ok());
    let target = others.into_iter().find(|other| *other != own).unwrap_or(own);
    // Connecting a datagram socket sends nothing; it only looks up the route.
    let socket = UdpSocket::bind(if target.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).ok()?;
    socket.connect(target).ok()?;
    Some(SocketAddr::new(socket.local_addr().ok()?.ip(), own.port()).to_string())
}

/// Returns the address to listen on. If the node listened on the address that it advertised, it follows that one.
pub fn listen(file: &NodeFile, advertise: &str) -> String {
    match [&file.listen, &file.advertise, advertise].map(|text| text.parse::<SocketAddr>().ok()) {
        [Some(listen), Some(before), Some(now)] if listen.ip() == before.ip() => {
            SocketAddr::new(now.ip(), listen.port()).to_string()
        }
        _ => file.listen.clone(),
    }
}

/// Requests a restart of the node when its address is no longer `current`; runs until then, or until cancelled.
pub async fn watch(
    file: NodeFile,
    current: String,
    wishes: mpsc::Sender<MembershipCommand>,
    cancel: CancellationToken,
) {
    let changed = async {
        while advertise(&file).is_none_or(|now| now == current) {
            tokio::time::sleep(ADDRESS_POLL_INTERVAL).await;
        }
        let _ = wishes.send(MembershipCommand::Restart).await;
    };
    cancel.run_until_cancelled(changed).await;
}
