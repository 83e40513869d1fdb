//! Recognises projects from before release 0.8, which keep the defaults that they may rely on: secrets that every
//! user in the container can read, images that are built instead of pulled, and `.yaml` before `.yml`.

use hoist_proto::{config_hash::is_legacy, spec::ProjectDetail};

/// Returns whether such a release has created any of a project's services or volumes.
pub fn has_legacy_defaults(project: &ProjectDetail) -> bool {
    let has_legacy_service = project.services.iter().any(|service| {
        // Each `up` renews the labels of a service's definition.
        service.spec.compose.as_ref().is_some_and(|origin| origin.legacy_defaults)
            || is_legacy(&service.spec.task.container.labels)
    });

    has_legacy_service || project.volumes.iter().any(|volume| is_legacy(&volume.spec.labels))
}
