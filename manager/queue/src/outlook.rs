//! The free resources during a pass: those that are free now, and those that preemption frees.

use crate::{NodeInventory, NodePlacement};

/// Three views of the nodes. Each is `None` while it equals the one before, as in most passes.
pub(crate) struct ResourceOutlook {
    now: NodeInventory,
    soon: Option<NodeInventory>,
    reclaimed: Option<NodeInventory>,
}

impl ResourceOutlook {
    pub(crate) fn new(now: NodeInventory) -> Self {
        Self { now, soon: None, reclaimed: None }
    }

    /// Returns what a job can get at once.
    pub(crate) fn now(&self) -> &NodeInventory {
        &self.now
    }

    /// Returns what is free once the jobs that are being stopped have ended.
    pub(crate) fn soon(&self) -> &NodeInventory {
        self.soon.as_ref().unwrap_or(&self.now)
    }

    /// Returns what would be free if all jobs of lower standing ended as well.
    pub(crate) fn reclaimed(&self) -> &NodeInventory {
        self.reclaimed.as_ref().unwrap_or(self.soon())
    }

    /// Sets the jobs of lower standing, without those that are being stopped.
    pub(crate) fn set_reclaimable<'a>(&mut self, jobs: impl Iterator<Item = &'a [NodePlacement]>) {
        let mut reclaimed = None;
        for on in jobs {
            reclaimed.get_or_insert_with(|| self.soon().clone()).release_all(on);
        }
        self.reclaimed = reclaimed;
    }

    /// Records that a job of lower standing is being stopped.
    pub(crate) fn reclaim(&mut self, on: &[NodePlacement]) {
        self.soon.get_or_insert_with(|| self.now.clone()).release_all(on);
    }

    /// Records that any other job is being stopped.
    pub(crate) fn stop(&mut self, on: &[NodePlacement]) {
        self.reclaim(on);
        self.reclaimed.iter_mut().for_each(|lab| lab.release_all(on));
    }

    /// Gives resources to a job, which either starts or waits for others to stop.
    pub(crate) fn take(&mut self, on: &[NodePlacement]) {
        self.now.take_all(on);
        self.soon.iter_mut().chain(&mut self.reclaimed).for_each(|lab| lab.take_all(on));
    }
}
