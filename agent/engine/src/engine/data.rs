//! The engine's calls that concern the data of services.

use hoist_proto::spec::{Claim, ClaimHolders, ClaimOwner, DeletionCause, OtherWriter, PlannedMounts};
use hoist_toolbox::blocking;

use super::Engine;
use crate::{Result, events::EventActor};

impl Engine {
    /// Returns a container's owner as a claim without data; `None` unless it exists and belongs to a service.
    pub fn claimant(&self, name: &str) -> Option<Claim> {
        self.inner.registry.find(name).ok()?.record().claimant()
    }

    pub fn has_container_of(&self, owner: &ClaimOwner) -> bool {
        let handles = self.inner.registry.loaded();
        handles.iter().any(|handle| handle.record().claimant().is_some_and(|claim| claim.owner == *owner))
    }

    /// Returns the claim that a container's start would record, if it would record one.
    #[hoist_toolbox::boxed]
    pub async fn intended_claim(&self, name: &str) -> Option<Claim> {
        let record = self.inner.registry.find(name).ok()?.record();
        self.inner.intended_claim(&record).await
    }

    /// Checks that a container that is yet to be created would find what has been written.
    ///
    /// # Errors
    /// The error with which its start would be refused.
    #[hoist_toolbox::boxed]
    pub async fn check_planned_mounts(&self, planned: PlannedMounts) -> Result<()> {
        self.inner.check_claimed_data(Some(planned.claimant), planned.mounts).await
    }

    /// Returns the containers of services that can write to one of this container's sources. `is_starting` tells by
    /// its id whether one is about to.
    pub fn other_writers(&self, name: &str, is_starting: &dyn Fn(&str) -> bool) -> Vec<OtherWriter> {
        self.inner
            .registry
            .find(name)
            .map(|handle| self.inner.other_writers(&handle.record(), is_starting))
            .unwrap_or_default()
    }

    /// Deletes a volume, and publishes that.
    ///
    /// # Errors
    /// Those of [`hoist_volume::VolumeStore::delete`].
    #[hoist_toolbox::boxed]
    pub async fn delete_volume(&self, name: &str, cause: DeletionCause, holders: ClaimHolders) -> Result<()> {
        let volumes = self.volumes().clone();
        let id = name.to_owned();
        blocking(move || volumes.delete(&id, cause, &holders)).await?;

        let attributes = [("driver".to_owned(), "local".to_owned())].into();
        self.inner.events.publish("volume", "destroy", EventActor { id: name.to_owned(), attributes });
        Ok(())
    }
}
