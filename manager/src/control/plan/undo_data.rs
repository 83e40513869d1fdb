//! What a plan needs so that `undo_data` sees every change of an image, and can undo it.

use hoist_proto::{
    label::PRE_START_OF,
    protocol::Protocol,
    spec::{Mount, Service, ServiceSpec, TaskImage, UpdateState, UpdateStatus},
};
use hoist_store::Tables;

use super::ProjectPlanner;
use crate::{control::ControlError, hash::spec_hash, placement::moves, protocol_version, tasks};

pub(super) fn is_requested(spec: &ServiceSpec) -> bool {
    // A `pre_start` step has its service's settings.
    let is_step = spec.task.container.labels.contains_key(PRE_START_OF);
    !is_step && spec.follow.as_ref().is_some_and(|policy| policy.undoes_data)
}

fn volumes_of(spec: &ServiceSpec) -> impl Iterator<Item = &str> {
    spec.task.container.mounts.iter().filter_map(Mount::local_volume)
}

/// Refuses `undo_data` for a volume that another service mounts, whose writes a restore would undo too.
pub(super) fn check(tables: &Tables, specs: &[ServiceSpec]) -> Result<(), ControlError> {
    for spec in specs.iter().filter(|spec| is_requested(spec)) {
        let what = format!("service {} has undo_data, which", spec.name);
        protocol_version::require(tables, Protocol::MOVES_AND_BACKUPS, &what).map_err(ControlError::Precondition)?;

        for name in volumes_of(spec) {
            let stored = moves::users(tables, name).map(|service| &service.spec);
            let unplanned = stored.filter(|stored| specs.iter().all(|spec| spec.name != stored.name));
            let mut others = specs.iter().chain(unplanned).filter(|other| other.name != spec.name);

            if let Some(other) = others.find(|other| volumes_of(other).any(|volume| volume == name)) {
                return Err(ControlError::Refused(format!(
                    "{what} cannot be used because service {} mounts its volume {name} too",
                    other.name
                )));
            }
        }
    }
    Ok(())
}

/// Gives a definition the id of its image, by which a build under the same name is known as a new image.
pub(super) fn note_image(planner: &ProjectPlanner<'_>, spec: &mut ServiceSpec) {
    if spec.task.image.is_some() || !is_requested(spec) {
        return;
    }

    let id = planner.known.images.get(&spec.task.container.image).cloned();
    spec.task.image = id.zip(planner.known.node.clone()).map(|(id, node)| TaskImage { id, node });
}

/// Makes a new service an update of its last revision, if its containers were removed and its image has changed since.
/// Warns if it has data, but no revision to return to.
pub(super) fn continue_history(planner: &mut ProjectPlanner<'_>, service: &mut Service) {
    let tables = planner.tables;
    if !is_requested(&service.spec) {
        return;
    }

    let revisions = tables.revisions_of(&planner.desired.project);
    let mut earlier =
        revisions.iter().rev().filter(|revision| revision.is_good()).flat_map(|revision| &revision.services);
    let last = earlier.find(|spec| spec.name == service.spec.name);

    let Some(last) = last.filter(|spec| tasks::missing_record(tables, &spec.task).is_none()) else {
        // A single machine has no record of a volume that was brought back from the trash.
        let exists = |name: &&str| tables.volumes().named(name).is_some() || planner.known.volumes.contains_key(*name);
        let existing = volumes_of(&service.spec).find(exists);
        if let Some(volume) = existing {
            planner.warn(format!(
                "service {} has no earlier release to return to, so undo_data does not copy volume {volume} for this start",
                service.spec.name
            ));
        }
        return;
    };

    let mut updated = service.clone();
    note_image(planner, &mut updated.spec);
    // A hash does not cover the image, and a rollback only replaces tasks with another hash.
    updated.spec.task.force_update = last.task.force_update + 1;
    updated.spec_hash = spec_hash(&updated.spec);
    updated.previous = Some(Box::new(last.clone()));
    updated.update = Some(UpdateStatus {
        state: UpdateState::Updating,
        // The write replaces this by its own time.
        started: service.meta.updated,
        completed: None,
        message: "its image has changed".into(),
    });

    if tasks::undoes_data(&updated) {
        *service = updated;
    }
}
