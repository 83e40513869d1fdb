//! Digests that are in use. The collector skips them, and only one task at a time works on each.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use hoist_oci::Digest;
use tokio::sync::OwnedMutexGuard;

#[derive(Default)]
struct PinSlot {
    users: usize,
    work: Arc<tokio::sync::Mutex<()>>,
}

/// All pins of a store. Cheap to clone.
#[derive(Clone, Default)]
pub struct DigestPins {
    slots: Arc<Mutex<HashMap<Digest, PinSlot>>>,
}

/// A pin that protects one digest from collection while it exists.
pub struct DigestPin {
    pins: DigestPins,
    digest: Digest,
}

impl DigestPins {
    /// Pins a digest.
    pub fn pin(&self, digest: &Digest) -> DigestPin {
        let mut slots = self.slots.lock().unwrap_or_else(PoisonError::into_inner);
        slots.entry(digest.clone()).or_default().users += 1;
        DigestPin { pins: self.clone(), digest: digest.clone() }
    }

    /// Returns whether the digest is in use.
    pub fn is_pinned(&self, digest: &Digest) -> bool {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner).contains_key(digest)
    }

    /// Runs `action` if the digest is not in use. Nothing can be pinned or unpinned meanwhile.
    pub(crate) fn unless_pinned<T>(&self, digest: &Digest, action: impl FnOnce() -> T) -> Option<T> {
        let slots = self.slots.lock().unwrap_or_else(PoisonError::into_inner);
        (!slots.contains_key(digest)).then(action)
    }
}

impl DigestPin {
    /// Waits until no other task works on this digest.
    pub async fn lock_digest(&self) -> OwnedMutexGuard<()> {
        let work = {
            let mut slots = self.pins.slots.lock().unwrap_or_else(PoisonError::into_inner);
            Arc::clone(&slots.entry(self.digest.clone()).or_default().work)
        };
        work.lock_owned().await
    }
}

impl Drop for DigestPin {
    fn drop(&mut self) {
        let mut slots = self.pins.slots.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(slot) = slots.get_mut(&self.digest) {
            slot.users -= 1;
            if slot.users == 0 {
                slots.remove(&self.digest);
            }
        }
    }
}
