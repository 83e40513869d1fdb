//! What clients without a valid token may cost.

use std::{
    collections::HashMap,
    net::{IpAddr, Ipv6Addr},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

/// The connections that have shown no valid token yet: of one address, and in all.
const MAX_STRANGERS_PER_ADDRESS: usize = 128;
const MAX_STRANGERS: usize = 512;

const FAILURE_WINDOW: Duration = Duration::from_secs(60);
/// The wrong tokens of one address in a window. A right one always counts, or one client could lock out a whole office.
const MAX_FAILURES_PER_ADDRESS: u32 = 10;
/// The wrong tokens in a window that the timeline records.
const MAX_RECORDED_FAILURES: u32 = 100;
const MAX_FAILING_ADDRESSES: usize = 10_000;

/// One client can have all addresses of an IPv6 network.
fn origin(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        v4 => v4,
    }
}

/// Counts the connections that have shown no valid token yet. Clones share the counts.
#[derive(Debug, Clone, Default)]
pub(super) struct Strangers(Arc<Mutex<HashMap<IpAddr, usize>>>);

/// One of those connections, until it is dropped.
pub(super) struct Stranger {
    all: Strangers,
    origin: IpAddr,
}

impl Strangers {
    fn counts(&self) -> MutexGuard<'_, HashMap<IpAddr, usize>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns `None` if there are too many.
    pub(super) fn add(&self, address: IpAddr) -> Option<Stranger> {
        let origin = origin(address);
        let mut counts = self.counts();
        if counts.values().sum::<usize>() >= MAX_STRANGERS || counts.get(&origin) >= Some(&MAX_STRANGERS_PER_ADDRESS) {
            return None;
        }

        *counts.entry(origin).or_default() += 1;
        Some(Stranger { all: self.clone(), origin })
    }
}

impl Drop for Stranger {
    fn drop(&mut self) {
        let mut counts = self.all.counts();
        if counts.get_mut(&self.origin).is_some_and(|count| std::mem::replace(count, *count - 1) == 1) {
            counts.remove(&self.origin);
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Attempt {
    Recorded,
    /// The timeline has enough of them.
    Counted,
    TooMany,
}

#[derive(Debug, Default)]
struct FailureWindow {
    start: Option<Instant>,
    /// `None` for the local sockets.
    by_origin: HashMap<Option<IpAddr>, u32>,
    recorded: u32,
}

impl FailureWindow {
    fn is_exhausted(&self, origin: Option<IpAddr>) -> bool {
        self.by_origin
            .get(&origin)
            .map_or(self.by_origin.len() >= MAX_FAILING_ADDRESSES, |count| *count >= MAX_FAILURES_PER_ADDRESS)
    }
}

/// Counts the wrong tokens of the last minute.
#[derive(Debug, Default)]
pub(super) struct FailedAttempts(Mutex<FailureWindow>);

impl FailedAttempts {
    fn window(&self) -> MutexGuard<'_, FailureWindow> {
        let mut window = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if window.start.is_some_and(|start| start.elapsed() > FAILURE_WINDOW) {
            *window = FailureWindow::default();
        }
        window
    }

    pub(super) fn is_exhausted(&self, address: Option<IpAddr>) -> bool {
        self.window().is_exhausted(address.map(origin))
    }

    pub(super) fn count(&self, address: Option<IpAddr>) -> Attempt {
        let origin = address.map(origin);
        let mut window = self.window();
        if window.is_exhausted(origin) {
            return Attempt::TooMany;
        }

        window.start.get_or_insert_with(Instant::now);
        *window.by_origin.entry(origin).or_default() += 1;
        window.recorded += 1;
        if window.recorded > MAX_RECORDED_FAILURES { Attempt::Counted } else { Attempt::Recorded }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_network_cannot_take_all_connections() {
        let strangers = Strangers::default();
        let in_network = |host: usize| IpAddr::from(Ipv6Addr::from_bits((0xfd << 120) + host as u128));

        let mut open: Vec<_> = (0..1000).filter_map(|host| strangers.add(in_network(host))).collect();
        assert_eq!(open.len(), MAX_STRANGERS_PER_ADDRESS);
        assert!(strangers.add([192, 0, 2, 1].into()).is_some());

        open.clear();
        assert!(strangers.counts().is_empty());
    }
}
