//! Tracks which nodes have the cluster's volumes.

use hoist_proto::{id::NodeId, spec::ClusterVolume};

use super::{ControlApi, ControlError};

impl ControlApi {
    /// Returns the names of the volumes that a node had when it last reported them.
    pub fn volumes_on(&self, node: &NodeId) -> Vec<String> {
        self.inner.store.view(|tables| {
            tables
                .volumes()
                .iter()
                .filter(|volume| volume.nodes.contains(node))
                .map(|volume| volume.spec.name.clone())
                .collect()
        })
    }

    /// Forgets that these volumes are on a node, so that tasks no longer have to run there.
    ///
    /// # Errors
    /// Fails if the store cannot be written.
    #[hoist_toolbox::boxed]
    pub async fn forget_volumes(&self, names: &[String], node: &NodeId) -> Result<(), ControlError> {
        let is_there = |volume: &ClusterVolume| names.contains(&volume.spec.name) && volume.nodes.contains(node);
        if self.inner.store.view(|tables| !tables.volumes().iter().any(|volume| is_there(volume))) {
            return Ok(());
        }
        self.inner
            .store
            .update(|tx| {
                let found: Vec<_> = tx.volumes().iter().filter(|volume| is_there(volume)).cloned().collect();
                for volume in found {
                    // The orchestrator removes a record that nothing needs any longer.
                    tx.modify::<ClusterVolume>(&volume.id, |volume| volume.nodes.retain(|other| other != node))?;
                }
                Ok(())
            })
            .await
    }
}
