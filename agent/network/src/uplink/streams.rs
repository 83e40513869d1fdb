//! Relays containers' outbound TCP connections.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::time::Duration;

use nix::sys::socket::{getsockopt, setsockopt, sockopt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// Maximum number of concurrent connections; further ones wait.
const MAX_OUTBOUND_CONNECTIONS: usize = 16384;
/// The delay before retrying after an error that would otherwise recur immediately.
const ERROR_BACKOFF: Duration = Duration::from_millis(50);
/// The buffer size of each direction in bytes.
const COPY_BUFFER_BYTES: usize = 128 << 10;

pub(super) async fn relay_connections(listener: TcpListener) {
    let mut open = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept(), if open.len() < MAX_OUTBOUND_CONNECTIONS => accepted,
            Some(_) = open.join_next() => continue,
        };
        match accepted {
            Ok((container, _)) => drop(open.spawn(connection(container))),
            Err(error) => {
                tracing::debug!(%error, "cannot accept a container's connection");
                tokio::time::sleep(ERROR_BACKOFF).await;
            }
        }
    }
}

async fn connection(mut container: TcpStream) {
    let Ok(to) = destination(&container) else { return };
    // If a container connects to this socket's own address, the connection would be redirected here forever.
    if container.local_addr().is_ok_and(|own| own == to) {
        return;
    }
    match TcpStream::connect(to).await {
        Ok(mut outside) => {
            let _ = (container.set_nodelay(true), outside.set_nodelay(true));
            let _ = tokio::io::copy_bidirectional_with_sizes(
                &mut container,
                &mut outside,
                COPY_BUFFER_BYTES,
                COPY_BUFFER_BYTES,
            )
            .await;
        }
        Err(error) => {
            tracing::debug!(%error, %to, "a container's connection failed");
            // Reset the container's connection, because closing it normally would look like an empty response.
            let _ = setsockopt(&container, sockopt::Linger, &libc::linger { l_onoff: 1, l_linger: 0 });
        }
    }
}

/// Returns the connection's original destination, before the firewall redirected it.
fn destination(container: &TcpStream) -> io::Result<SocketAddr> {
    let original = getsockopt(container, sockopt::OriginalDst)?;
    let address = Ipv4Addr::from(u32::from_be(original.sin_addr.s_addr));
    Ok(SocketAddrV4::new(address, u16::from_be(original.sin_port)).into())
}
