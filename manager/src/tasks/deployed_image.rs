//! Only a deployment changes the image of a service.
//!
//! A definition that was deployed on one machine has the image's name and no id, also after `swarm init`. A build or a
//! pull can move that name at any time, so a container that is created again without `up` must not look it up.

use hoist_proto::{
    spec::{Service, Task, TaskState},
    text::Text,
};
use hoist_store::Tables;

use super::{is_on_one_machine, newest_by_slot, revision::defining_revision};

/// Returns the id of the image that a task has run, or is going to run.
pub(crate) fn image_of(task: &Task) -> Option<&str> {
    let pinned = task.spec.image.as_ref().map(|image| image.id.as_str());
    task.status.image_id.as_deref().or(pinned).or(task.deployed_image.as_deref())
}

/// Returns the image for a new task, which follows `last` in its slot.
pub(crate) fn for_successor(tables: &Tables, service: &Service, task: &Task, last: Option<&Task>) -> Option<Text> {
    if task.spec.image.is_some() || service.spec.compose.is_none() {
        return None;
    }

    let predecessor = last.filter(|last| last.spec_hash == task.spec_hash && last.desired != TaskState::Remove);
    if let Some(id) = predecessor.and_then(image_of) {
        return Some(id.into());
    }

    // As with Compose, a replica that a command adds on one machine takes the name as it is then.
    let scales_itself = service.spec.autoscale.is_some() || service.spec.sleep_after.is_some();
    if is_on_one_machine(tables, &service.spec) && !scales_itself {
        return None;
    }
    let (_, deployed) = defining_revision(tables, task)?;
    Some(deployed.task.image.as_ref()?.id.as_str().into())
}

/// Returns the images with which a service's containers would be created again.
pub(crate) fn of_service<'a>(tables: &'a Tables, service: &'a Service) -> impl Iterator<Item = &'a str> {
    let newest = newest_by_slot(tables, &service.id).into_values();
    newest.filter(|task| task.spec_hash == service.spec_hash).filter_map(image_of)
}
