//! Finds out whether a silent node's machine is lost, or only busy.
//!
//! A machine that works hard may not run its agent in time, but its kernel still answers a new connection, if only to
//! refuse it. So a machine that is switched off or cut off is known long before three heartbeats are missed.

use std::{io::ErrorKind, time::Duration};

use tokio::{
    net::TcpStream,
    time::{sleep_until, timeout_at},
};

/// Number of connections that are tried: a single packet may get lost.
const TRIES: u32 = 3;
/// Time for each of them.
const EACH: Duration = Duration::from_millis(450);

/// How long it takes to find that nothing answers.
pub(super) const IN_VAIN: Duration = EACH.saturating_mul(TRIES);

/// Returns whether anything at this address answers.
pub(super) async fn answers(address: &str) -> bool {
    for _ in 0..TRIES {
        let end = tokio::time::Instant::now() + EACH;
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
    async fn a_kernel_that_refuses_is_alive() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        assert!(answers(&address).await);
        drop(listener);
        assert!(answers(&address).await);
        assert!(!answers("not an address").await);
    }
}
