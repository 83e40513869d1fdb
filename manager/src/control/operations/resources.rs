//! Agents create a network or a volume with its first container. Compose creates them all beforehand, and on one machine
//! so does `up` where that makes a difference.

use std::sync::Arc;

use hoist_convert::DesiredProject;
use hoist_proto::spec::{ClusterNetwork, ClusterVolume, ProjectEvent, ResourceKind, ServiceMode};
use hoist_store::{RecordIndex, Tables};
use tokio::sync::mpsc;

use super::prepare::PreparedUpRequest;
use crate::{
    control::{ControlApi, VolumeSource, plan::is_template},
    networks::is_cluster,
};

impl ControlApi {
    /// Creates the missing volumes that several services mount. Otherwise a file that the first of them writes would keep
    /// out those of a later one's image.
    pub(super) async fn fill_shared_volumes(&self, prepared: &PreparedUpRequest, events: &mpsc::Sender<ProjectEvent>) {
        if !self.creates_resources(prepared) {
            return;
        }

        let desired = &prepared.desired;
        for volume in desired.volumes.iter().filter(|volume| !volume.external) {
            let name = &volume.spec.name;
            let users = desired.services.iter().filter(|service| service.volumes.contains(&volume.key));
            if users.count() < 2 || !self.lacks_resource(ResourceKind::Volume, name).await {
                continue;
            }

            match self.inner.images.create_volume(&volume.spec, &sources(desired, name)).await {
                Ok(()) => report(events, format!("Volume {name}"), Ok(())).await,
                Err(error) => tracing::info!(volume = name, error, "leaving a shared volume to its first container"),
            }
        }
    }

    /// Creates the networks and volumes that no container has, as those of a service without replicas.
    pub(super) async fn create_unused_resources(
        &self,
        prepared: &PreparedUpRequest,
        events: &mpsc::Sender<ProjectEvent>,
    ) {
        if !self.creates_resources(prepared) {
            return;
        }

        let engine = &self.inner.images;
        for network in self.inner.store.view(|tables| unused_networks(tables, &prepared.desired)) {
            let name = &network.spec.name;
            if self.lacks_resource(ResourceKind::Network, name).await {
                report(events, format!("Network {name}"), engine.create_network(&network).await).await;
            }
        }
        for volume in self.inner.store.view(|tables| unused_volumes(tables, &prepared.desired)) {
            let name = &volume.spec.name;
            if self.lacks_resource(ResourceKind::Volume, name).await {
                report(events, format!("Volume {name}"), engine.create_volume(&volume.spec, &[]).await).await;
            }
        }
    }

    fn creates_resources(&self, prepared: &PreparedUpRequest) -> bool {
        !prepared.options.stack && !self.inner.store.view(is_cluster)
    }

    async fn lacks_resource(&self, kind: ResourceKind, name: &str) -> bool {
        !is_template(name) && self.inner.images.has(kind, name).await == Some(false)
    }
}

/// Returns where the services mount a volume, dependencies first.
fn sources<'a>(desired: &'a DesiredProject, volume: &str) -> Vec<VolumeSource<'a>> {
    let mut found = Vec::new();
    for service in desired.services.iter().filter(|one| one.spec.mode != ServiceMode::Replicated { replicas: 0 }) {
        let container = &service.spec.task.container;
        let mounts = container.mounts.iter().filter(|mount| mount.named_volume() == Some(volume));
        let copying = mounts.filter(|mount| !mount.no_copy && mount.subpath.is_none());
        found.extend(copying.map(|mount| VolumeSource { image: &container.image, path: &mount.target }));
    }
    found
}

fn unused_networks(tables: &Tables, desired: &DesiredProject) -> Vec<Arc<ClusterNetwork>> {
    let is_used = |network: &ClusterNetwork| {
        tables.tasks().by(RecordIndex::Project, &desired.project).any(|task| task.spec.networks.contains(&network.id))
    };

    let own = desired.networks.iter().filter(|wanted| !wanted.external);
    let records = own.filter_map(|wanted| tables.networks().named(&wanted.spec.name));
    records.filter(|network| !network.removing && !is_used(network)).cloned().collect()
}

fn unused_volumes(tables: &Tables, desired: &DesiredProject) -> Vec<Arc<ClusterVolume>> {
    let is_used = |volume: &ClusterVolume| {
        tables.tasks().by(RecordIndex::Project, &desired.project).any(|task| task.spec.volumes.contains(&volume.id))
    };

    let own = desired.volumes.iter().filter(|wanted| !wanted.external);
    let records = own.filter_map(|wanted| tables.volumes().named(&wanted.spec.name));
    records.filter(|volume| !volume.removing && !is_used(volume)).cloned().collect()
}

async fn report(events: &mpsc::Sender<ProjectEvent>, resource: String, outcome: Result<(), String>) {
    if let Err(error) = outcome {
        let message = format!("{resource}, which no container needs yet, cannot be created: {error}");
        let _ = events.send(ProjectEvent::Warning { message }).await;
        return;
    }

    for state in ["Creating", "Created"] {
        let event = ProjectEvent::Resource { resource: resource.clone(), state: state.to_owned(), error: None };
        let _ = events.send(event).await;
    }
}
