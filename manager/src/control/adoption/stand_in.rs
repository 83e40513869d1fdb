//! The record of a service of which only containers are known. The next `up` replaces it with the file's definition.

use hoist_convert::{STAND_IN_CONFIG_HASH, service_name};
use hoist_proto::{
    id::ServiceId,
    label,
    spec::{
        ComposeOrigin, DependencyCondition, FileContent, Mount, RecordMeta, Service, ServiceDependency, ServiceMode,
        ServiceSpec, TaskSpec,
    },
};
use hoist_store::Tables;

use crate::{control::FoundContainer, hash::spec_hash};

/// Describes a service by one of its containers. It has no replicas yet.
pub(super) fn service(tables: &Tables, project: &str, key: &str, container: &FoundContainer) -> Service {
    let list = |key: &str| container.label(key).unwrap_or_default().split_terminator(',');
    let origin = ComposeOrigin {
        project: project.to_owned(),
        service: key.to_owned(),
        config_hash: STAND_IN_CONFIG_HASH.to_owned(),
        working_dir: container.label(label::WORKING_DIR).unwrap_or_default().to_owned(),
        config_files: list(label::CONFIG_FILES).map(str::to_owned).collect(),
        ..ComposeOrigin::default()
    };
    let spec = ServiceSpec {
        name: service_name(project, key),
        compose: Some(origin),
        mode: ServiceMode::Replicated { replicas: 0 },
        task: task(tables, container),
        depends_on: list(label::DEPENDS_ON).map(|entry| dependency(project, entry)).collect(),
        ..ServiceSpec::default()
    };

    Service {
        id: ServiceId::random(),
        meta: RecordMeta::default(),
        spec_hash: spec_hash(&spec),
        spec,
        previous: None,
        update: None,
        virtual_ips: Vec::new(),
        mesh: None,
    }
}

fn task(tables: &Tables, found: &FoundContainer) -> TaskSpec {
    let mut container = found.spec.clone();
    container.name.clear();
    // Their contents are not known, and no container must be created with empty ones.
    for secret in container.files.iter_mut().filter(|file| file.secret) {
        secret.content = FileContent::Stored(String::new());
    }

    let networks = container.networks.iter().map_while(|attachment| tables.networks().named(&attachment.network));
    let volumes =
        container.mounts.iter().filter_map(Mount::named_volume).filter_map(|name| tables.volumes().named(name));
    TaskSpec {
        networks: networks.map(|network| network.id.clone()).collect(),
        volumes: volumes.map(|volume| volume.id.clone()).collect(),
        container,
        ..TaskSpec::default()
    }
}

/// Reads an entry of Compose's label, `SERVICE:CONDITION:RESTART`.
fn dependency(project: &str, entry: &str) -> ServiceDependency {
    let mut parts = entry.split(':');
    let service = service_name(project, parts.next().unwrap_or_default());
    let condition = match parts.next() {
        Some("service_healthy") => DependencyCondition::ServiceHealthy,
        Some("service_completed_successfully") => DependencyCondition::ServiceCompletedSuccessfully,
        _ => DependencyCondition::ServiceStarted,
    };
    ServiceDependency { service, condition, required: true, restart: parts.next() == Some("true"), own: false }
}
