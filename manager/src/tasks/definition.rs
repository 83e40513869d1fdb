//! Queries about a service's definition.

use std::time::Duration;

use hoist_proto::spec::{FileContent, FileMount, Service, TaskSpec, UpdateConfig, UpdateState};
use hoist_store::Tables;

/// Returns how the service's tasks are replaced now. A rollback without settings of its own uses those for updates.
pub(crate) fn update_config(service: &Service) -> UpdateConfig {
    let rolling_back = service.update.as_ref().is_some_and(|update| update.state == UpdateState::RollbackStarted);
    let chosen = service.spec.rollback.as_ref().filter(|_| rolling_back).or(service.spec.update.as_ref());
    // Without `update_config`, all tasks are replaced together, as Compose does.
    chosen.cloned().unwrap_or(UpdateConfig { parallelism: 0, monitor: Duration::ZERO, ..UpdateConfig::default() })
}

/// Names a secret, config, network or volume that tasks of this definition need and that no longer exists.
pub(crate) fn missing_record(tables: &Tables, spec: &TaskSpec) -> Option<String> {
    let is_missing = |file: &&FileMount| match &file.content {
        FileContent::Stored(id) if file.secret => id.parse().ok().and_then(|id| tables.secrets().get(&id)).is_none(),
        FileContent::Stored(id) => id.parse().ok().and_then(|id| tables.configs().get(&id)).is_none(),
        FileContent::Inline(_) | FileContent::HostPath(_) => false,
    };
    if let Some(file) = spec.container.files.iter().find(is_missing) {
        return Some(format!("{} {}", if file.secret { "secret" } else { "config" }, file.source));
    }
    if let Some(index) = spec.networks.iter().position(|id| tables.networks().get(id).is_none()) {
        let name = spec.container.networks.get(index).map_or(spec.networks[index].short(), |network| &network.network);
        return Some(format!("network {name}"));
    }
    let volume = spec.volumes.iter().find(|id| tables.volumes().get(id).is_none())?;
    Some(format!("volume {}", volume.short()))
}
