//! Forwards datagrams from a published port of the host to a container in the rootless network namespace.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::net::UdpSocket;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::ERROR_BACKOFF;
use crate::namespaces::NetworkNamespaces;

/// Maximum size of a datagram.
const MAX_DATAGRAM_BYTES: usize = 65535;
/// Maximum number of concurrent clients of one port; datagrams of further ones are dropped.
const MAX_CLIENTS_PER_PORT: usize = 1024;
/// A client that has not sent anything for this long is forgotten, as with connection tracking.
const UDP_IDLE_TIMEOUT: Duration = Duration::from_mins(2);

/// The socket between a client and the container, and whether the client has sent something recently.
struct RootlessUdpFlow {
    socket: Arc<UdpSocket>,
    used: Arc<AtomicBool>,
}

pub(super) async fn relay_datagrams(
    port: Arc<UdpSocket>,
    mut target: watch::Receiver<SocketAddr>,
    place: NetworkNamespaces,
) {
    let mut buffer = vec![0; MAX_DATAGRAM_BYTES];
    let mut known: HashMap<SocketAddr, RootlessUdpFlow> = HashMap::new();
    let mut answers: JoinSet<SocketAddr> = JoinSet::new();
    loop {
        let received = tokio::select! {
            received = port.recv_from(&mut buffer) => received,
            Some(ended) = answers.join_next() => {
                if let Ok(caller) = ended {
                    known.remove(&caller);
                }
                continue;
            }
            changed = target.changed() => {
                if changed.is_err() {
                    return;
                }
                answers = JoinSet::new();
                known.clear();
                continue;
            }
        };
        let Ok((length, caller)) = received else {
            // The error belongs to an earlier response whose client is gone.
            tokio::time::sleep(ERROR_BACKOFF).await;
            continue;
        };
        let datagram = &buffer[..length];
        if let Some(there) = known.get(&caller) {
            there.used.store(true, Ordering::Relaxed);
            let _ = there.socket.try_send(datagram);
            continue;
        }
        if known.len() >= MAX_CLIENTS_PER_PORT {
            continue;
        }
        let to = *target.borrow_and_update();
        match place.dial_datagrams(to, caller).await {
            Ok(socket) => {
                let _ = socket.send(datagram).await;
                let (socket, used) = (Arc::new(socket), Arc::new(AtomicBool::new(false)));
                answers.spawn(answer(port.clone(), caller, socket.clone(), used.clone()));
                known.insert(caller, RootlessUdpFlow { socket, used });
            }
            Err(error) => tracing::debug!(%error, %to, "cannot forward a datagram"),
        }
    }
}

/// Forwards responses until neither side has sent anything for a while.
async fn answer(port: Arc<UdpSocket>, caller: SocketAddr, socket: Arc<UdpSocket>, used: Arc<AtomicBool>) -> SocketAddr {
    let mut buffer = Vec::new();
    loop {
        match tokio::time::timeout(UDP_IDLE_TIMEOUT, socket.readable()).await {
            Err(_) if used.swap(false, Ordering::Relaxed) => {}
            Err(_) | Ok(Err(_)) => return caller,
            Ok(Ok(())) => {
                // An error means that nothing listens in the container; reading it clears it.
                buffer.clear();
                buffer.reserve(MAX_DATAGRAM_BYTES);
                if socket.try_recv_buf(&mut buffer).is_ok() {
                    let _ = port.send_to(&buffer, caller).await;
                }
            }
        }
    }
}
