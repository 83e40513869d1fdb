//! Recognises projects from before release 0.8, which keep the defaults that they may rely on: secrets that every
//! user in the container can read, images that are built instead of pulled, and `.yaml` before `.yml`.

use std::collections::BTreeMap;

use hoist_proto::{label::COMPOSE_VERSION, spec::ProjectDetail};

const FIRST_MINOR_VERSION_WITH_NEW_DEFAULTS: u32 = 8;

/// Returns whether such a release has created any of a project's services or volumes.
pub fn has_legacy_defaults(project: &ProjectDetail) -> bool {
    let has_legacy_service = project.services.iter().any(|service| {
        // Each `up` renews the labels of a service's definition.
        service.spec.compose.as_ref().is_some_and(|origin| origin.legacy_defaults)
            || has_legacy_version(&service.spec.task.container.labels)
    });

    has_legacy_service || project.volumes.iter().any(|volume| has_legacy_version(&volume.spec.labels))
}

/// Returns whether the labels are those of an object that such a release has created.
pub fn has_legacy_version(labels: &BTreeMap<String, String>) -> bool {
    let version = labels.get(COMPOSE_VERSION).filter(|version| *version != env!("CARGO_PKG_VERSION"));
    let minor = version.and_then(|version| version.strip_prefix("0.")?.split('.').next()?.parse::<u32>().ok());
    minor.is_some_and(|minor| minor < FIRST_MINOR_VERSION_WITH_NEW_DEFAULTS)
}
