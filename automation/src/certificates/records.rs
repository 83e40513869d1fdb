//! Reads and writes the records of certificates.
//!
//! While a manager is older than [`Protocol::ROUTE_RULES`], the store takes no orders and no pauses. They are kept in
//! memory until then, so that they survive errors at least.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use hoist_manager::control::ControlError;
use hoist_proto::{
    protocol::Protocol,
    spec::{AcmeOrder, AcmePause, Certificate, PauseScope},
};

use crate::Leader;

pub(super) struct Records<'a> {
    leader: &'a Leader,
    unstored: Mutex<BTreeMap<String, Unstored>>,
}

struct Unstored {
    order: Option<AcmeOrder>,
    pause: Option<AcmePause>,
}

impl<'a> Records<'a> {
    pub fn new(leader: &'a Leader) -> Self {
        Self { leader, unstored: Mutex::default() }
    }

    pub fn stores_everything(&self) -> bool {
        self.leader.view(|tables| tables.protocol() >= Protocol::ROUTE_RULES)
    }

    pub fn get(&self, host: &str) -> Arc<Certificate> {
        let stored = self.leader.view(|tables| tables.certificates().named(host).cloned());
        stored.map_or_else(|| Arc::new(Certificate::new(host)), |record| self.completed(record))
    }

    pub fn all(&self) -> Vec<Arc<Certificate>> {
        let stored: Vec<_> = self.leader.view(|tables| tables.certificates().iter().cloned().collect());
        stored.into_iter().map(|record| self.completed(record)).collect()
    }

    /// Returns the widest scope of the pauses that are going on.
    pub fn widest_pause(&self) -> Option<PauseScope> {
        let now = self.leader.now();
        self.all().iter().filter_map(|record| Some(record.active_pause(now)?.scope)).max()
    }

    pub async fn change(&self, host: &str, change: impl FnOnce(&mut Certificate) + Send) -> Result<(), ControlError> {
        let stores_everything = self.stores_everything();
        let apply = |record: &mut Certificate| {
            let mut unstored = self.unstored();
            if let Some(parts) = unstored.remove(host) {
                parts.add_to(record);
            }
            change(record);
            if !stores_everything {
                unstored.insert(host.to_owned(), Unstored { order: record.order.take(), pause: record.pause.take() });
            }
        };
        self.leader.control.change_certificate(host, apply).await
    }

    fn completed(&self, mut record: Arc<Certificate>) -> Arc<Certificate> {
        if let Some(parts) = self.unstored().get(&record.host) {
            parts.add_to(Arc::make_mut(&mut record));
        }
        record
    }

    fn unstored(&self) -> MutexGuard<'_, BTreeMap<String, Unstored>> {
        self.unstored.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Unstored {
    fn add_to(&self, record: &mut Certificate) {
        record.order.clone_from(&self.order);
        // `hoist route acme` clears `retry_at`, and cannot reach the pause here.
        record.pause = self.pause.clone().filter(|_| record.retry_at.is_some());
    }
}
