//! Volumes that users remove by hand on a node.

use hoist_proto::{id::NodeId, spec::ClusterVolume};

use super::{Control, ControlError};

impl Control {
    /// Forgets that these volumes are on a node, so that tasks no longer have to run there.
    ///
    /// # Errors
    /// Those of the store.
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
                    if volume.noted && volume.nodes.len() == 1 {
                        tx.remove::<ClusterVolume>(&volume.id)?;
                    } else {
                        tx.modify::<ClusterVolume>(&volume.id, |volume| volume.nodes.retain(|other| other != node))?;
                    }
                }
                Ok(())
            })
            .await
    }
}
