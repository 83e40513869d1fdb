//! Slows down the guessing of passwords, for each address by itself.

use std::{
    collections::HashMap,
    net::{IpAddr, Ipv6Addr},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

/// After a wrong password, the next attempt from its address waits this long.
const FAILURE_DELAY: Duration = Duration::from_secs(1);
const MAX_WAIT: Duration = Duration::from_secs(3);

#[derive(Default)]
pub struct SignInLimit(Mutex<HashMap<IpAddr, Arc<tokio::sync::Mutex<()>>>>);

#[derive(Debug, PartialEq, Eq)]
pub struct TooManyAttempts;

impl SignInLimit {
    /// Runs the check of a password when it is the address's turn.
    pub async fn attempt<T>(
        &self,
        address: IpAddr,
        check: impl Future<Output = Option<T>> + Send + 'static,
    ) -> Result<Option<T>, TooManyAttempts>
    where
        T: Send + 'static,
    {
        // One machine usually has a whole /64.
        let network = match address.to_canonical() {
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
            address => address,
        };
        let queue = {
            let mut queues = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            queues.retain(|_, queue| Arc::strong_count(queue) > 1);
            queues.entry(network).or_default().clone()
        };
        let turn = tokio::time::timeout(MAX_WAIT, queue.lock_owned()).await.map_err(|_| TooManyAttempts)?;
        // In a task, so that a client cannot end its delay by disconnecting.
        let checked = tokio::spawn(async move {
            let result = check.await;
            if result.is_none() {
                tokio::time::sleep(FAILURE_DELAY).await;
            }
            drop(turn);
            result
        });
        Ok(checked.await.unwrap_or(None))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn guesses_from_one_address_hold_up_no_other() {
        let limit = SignInLimit::default();
        let guess =
            |host: u16| limit.attempt(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, host).into(), async { None::<()> });
        let other = limit.attempt([192, 0, 2, 1].into(), async { Some(()) });
        let (guesses, other) = tokio::join!(join_all((0..25).map(guess)), other);
        assert!(guesses.iter().filter(|guess| guess.is_ok()).count() <= 4);
        assert_eq!(other, Ok(Some(())));
    }
}
