//! The deletions of volumes for which a command is waiting. A node asks directly before it deletes one.
//!
//! They are in the leader's memory only, so that they end with their command, however that ends.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, PoisonError, Weak},
};

use hoist_proto::spec::ProjectEvent;
use tokio::sync::mpsc::Sender;

/// Clones share their state.
#[derive(Debug, Clone, Default)]
pub(crate) struct DeletionOrders(Arc<Mutex<Vec<Weak<DeletionOrder>>>>);

/// The order of one command. It holds until it is dropped, or nobody reads the command's progress any longer.
#[derive(Debug)]
pub struct DeletionOrder {
    /// `None` if the command goes on without its client.
    client: Option<Sender<ProjectEvent>>,
    /// The ids of named volumes, and of services for their anonymous ones.
    record_ids: Mutex<BTreeSet<String>>,
}

impl DeletionOrders {
    pub(crate) fn begin(&self, client: Option<&Sender<ProjectEvent>>) -> Arc<DeletionOrder> {
        let order = Arc::new(DeletionOrder { client: client.cloned(), record_ids: Mutex::default() });

        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|other| other.strong_count() > 0);
        all.push(Arc::downgrade(&order));
        order
    }

    pub(crate) fn is_ordered(&self, record_id: &str) -> bool {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.iter().filter_map(Weak::upgrade).any(|order| order.holds() && order.includes(record_id))
    }
}

impl DeletionOrder {
    pub(crate) fn add(&self, record_id: &str) {
        self.record_ids.lock().unwrap_or_else(PoisonError::into_inner).insert(record_id.to_owned());
    }

    pub(crate) fn holds(&self) -> bool {
        self.client.as_ref().is_none_or(|client| !client.is_closed())
    }

    fn includes(&self, record_id: &str) -> bool {
        self.record_ids.lock().unwrap_or_else(PoisonError::into_inner).contains(record_id)
    }
}
