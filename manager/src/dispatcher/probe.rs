//! Finds out whether a silent node's machine is lost, or only busy.
//!
//! A heavily loaded machine may not run its agent in time, but its kernel still responds to a new connection, if only
//! to refuse it. A machine that is powered off or disconnected is therefore detected long before three heartbeats are
//! missed.

use std::{io::ErrorKind, time::Duration};

use tokio::{
    net::TcpStream,
    time::{sleep_until, timeout_at},
};

/// Number of connections that are tried: a single packet may get lost.
const PROBE_ATTEMPTS: u32 = 3;
/// The timeout of each connection attempt.
const PROBE_ATTEMPT_TIMEOUT: Duration = Duration::from_millis(450);

/// The total duration of a probe that gets no response.
pub(super) const TOTAL_PROBE_TIMEOUT: Duration = PROBE_ATTEMPT_TIMEOUT.saturating_mul(PROBE_ATTEMPTS);

/// Returns whether anything at this address answers.
pub(super) async fn is_reachable(address: &str) -> bool {
    for _ in 0..PROBE_ATTEMPTS {
        let end = tokio::time::Instant::now() + PROBE_ATTEMPT_TIMEOUT;
        match timeout_at(end, TcpStream::connect(address)).await {
            Ok(Ok(_)) => return true,
            Ok(Err(error)) if matches!(error.kind(), ErrorKind::ConnectionRefused | ErrorKind::ConnectionReset) => {
                return true;
            }
            // An address that cannot be reached now may be reachable in a moment.
            Ok(Err(_)) => sleep_until(end).await,
            Err(_) => {}
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn refused_connection_counts_as_reachable() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        assert!(is_reachable(&address).await);
        drop(listener);
        assert!(is_reachable(&address).await);
        assert!(!is_reachable("not an address").await);
    }
}
