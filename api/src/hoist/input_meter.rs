//! Counts what clients send into the containers of sessions, which tells whether these are idle.

use std::{
    collections::HashMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

/// The counters of one container.
#[derive(Debug, Default)]
pub struct InputMeter {
    inputs: AtomicU64,
    traffic_bytes: AtomicU64,
}

impl InputMeter {
    /// Counts a new command, or input to a terminal.
    pub fn add_input(&self) {
        self.inputs.fetch_add(1, Relaxed);
    }

    pub fn add_traffic(&self, bytes: usize) {
        self.traffic_bytes.fetch_add(bytes as u64, Relaxed);
    }

    /// Returns the number of inputs, and the bytes of traffic.
    pub fn read(&self) -> (u64, u64) {
        (self.inputs.load(Relaxed), self.traffic_bytes.load(Relaxed))
    }
}

/// The meters by container id. A meter exists as long as a connection uses it, or the leader watches its container.
#[derive(Debug, Default)]
pub struct InputMeters(Mutex<HashMap<String, (Arc<InputMeter>, bool)>>);

impl InputMeters {
    fn lock(&self) -> MutexGuard<'_, HashMap<String, (Arc<InputMeter>, bool)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn of(&self, container: &str) -> Arc<InputMeter> {
        let mut meters = self.lock();
        meters.retain(|_, (meter, is_watched)| *is_watched || Arc::strong_count(meter) > 1);
        meters.entry(container.to_owned()).or_default().0.clone()
    }

    /// Returns a container's meter, and decides whether it is kept between connections.
    pub fn watch(&self, container: &str, is_watched: bool) -> Arc<InputMeter> {
        let mut meters = self.lock();
        let entry = meters.entry(container.to_owned()).or_default();
        entry.1 = is_watched;
        entry.0.clone()
    }
}
