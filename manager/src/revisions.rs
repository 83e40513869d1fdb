//! The revisions of projects: what each change has left, and what is kept for a rollback.

use std::{collections::BTreeMap, sync::Arc};

use hoist_proto::{
    id::RevisionId,
    protocol::Protocol,
    spec::{RecordMeta, Revision, Service, ServiceLifecycle, ServiceSpec, TaskImage, TaskState},
};
use hoist_store::{RecordIndex, StoreError, Tables, Tx};

use crate::hash::spec_hash;

const MAX_REVISIONS: usize = 10;
/// The number of a project's newest revisions whose images, files and secrets are kept.
const RESTORABLE_REVISIONS: usize = 3;

/// Returns the definitions whose images, files and secrets a rollback of the project may need.
pub(crate) fn restorable<'a>(tables: &'a Tables, project: &str) -> impl Iterator<Item = &'a ServiceSpec> + use<'a> {
    let newest = tables.revisions_of(project).into_iter().rev().take(RESTORABLE_REVISIONS);
    newest.flat_map(|revision| &revision.services)
}

/// Records the project's present state, unless it is that of the newest revision. `images` has the images that new
/// containers get, by name.
pub(crate) fn record(
    tx: &mut Tx<'_>,
    project: &str,
    cause: &str,
    images: &BTreeMap<String, TaskImage>,
) -> Result<(), StoreError> {
    if tx.protocol() < Protocol::RELEASES {
        return Ok(());
    }
    let earlier: Vec<Arc<Revision>> = tx.revisions_of(project).into_iter().cloned().collect();
    let before: BTreeMap<&str, &ServiceSpec> =
        earlier.last().iter().flat_map(|last| &last.services).map(|spec| (spec.name.as_str(), spec)).collect();
    let present = tx.services().by(RecordIndex::Project, project);
    let present = present.filter(|service| service.spec.lifecycle != ServiceLifecycle::Removed);
    let mut services: Vec<ServiceSpec> = present.map(|service| with_image(tx, service, &before, images)).collect();
    services.sort_by(|a, b| a.name.cmp(&b.name));
    let changes = changes(before, &services);
    if changes.is_empty() {
        return Ok(());
    }
    for old in earlier.iter().rev().skip(MAX_REVISIONS - 1) {
        tx.remove::<Revision>(&old.id)?;
    }
    tx.put(Revision {
        id: RevisionId::random(),
        meta: RecordMeta::default(),
        project: project.to_owned(),
        number: earlier.last().map_or(1, |last| last.number + 1),
        cause: cause.to_owned(),
        changes,
        services,
    })
}

/// Records the state of a project that an earlier version of Hoist has started, so that the first change can be undone.
pub(crate) fn begin(tx: &mut Tx<'_>, project: &str) -> Result<(), StoreError> {
    if tx.revisions_of(project).is_empty() { record(tx, project, "existing", &BTreeMap::new()) } else { Ok(()) }
}

/// Removes the revisions of a project that has no services left.
pub(crate) fn forget_if_gone(tx: &mut Tx<'_>, project: &str) -> Result<(), StoreError> {
    if tx
        .services()
        .by(RecordIndex::Project, project)
        .any(|service| service.spec.lifecycle != ServiceLifecycle::Removed)
    {
        return Ok(());
    }
    let ids: Vec<RevisionId> = tx.revisions_of(project).iter().map(|revision| revision.id.clone()).collect();
    ids.iter().try_for_each(|id| tx.remove::<Revision>(id))
}

/// Returns a service's definition with the id of its image, because the name may refer to another one later.
fn with_image(
    tables: &Tables,
    service: &Service,
    before: &BTreeMap<&str, &ServiceSpec>,
    images: &BTreeMap<String, TaskImage>,
) -> ServiceSpec {
    let mut spec = service.spec.clone();
    spec.task.renew_anon_volumes = false;
    let unchanged = before.get(spec.name.as_str()).filter(|before| spec_hash(before) == service.spec_hash);
    let running = || {
        let tasks = tables.tasks_of(&service.id).filter(|task| task.desired != TaskState::Remove);
        tasks.filter(|task| task.spec_hash.as_str() == service.spec_hash).find_map(|task| {
            Some(TaskImage { id: task.status.image_id.as_ref()?.to_string(), node: task.node.clone()? })
        })
    };
    spec.task.image = (unchanged.and_then(|before| before.task.image.clone()))
        .or_else(running)
        .or(spec.task.image)
        .or_else(|| images.get(&spec.task.container.image).cloned());
    spec
}

/// Returns a service's key in the compose file.
pub(crate) fn key(spec: &ServiceSpec) -> &str {
    spec.compose.as_ref().map_or(&spec.name, |origin| &origin.service)
}

/// Describes each service that differs. Values of settings are left out, because they may be passwords.
fn changes(mut before: BTreeMap<&str, &ServiceSpec>, services: &[ServiceSpec]) -> Vec<String> {
    let mut changes = Vec::new();
    for spec in services {
        let change = before.remove(spec.name.as_str()).map_or(Some("added".to_owned()), |old| change(old, spec));
        changes.extend(change.map(|change| format!("{}: {change}", key(spec))));
    }
    changes.extend(before.into_values().map(|spec| format!("{}: removed", key(spec))));
    changes
}

fn change(old: &ServiceSpec, new: &ServiceSpec) -> Option<String> {
    let (was, is) = (&old.task, &new.task);
    if spec_hash(old) == spec_hash(new) {
        let is_scaled = old.mode != new.mode && new.autoscale.is_none() && new.sleep_after.is_none();
        let has_other_rules =
            (&old.follow, old.autoscale, old.sleep_after) != (&new.follow, new.autoscale, new.sleep_after);
        if old.routes != new.routes {
            return Some("routes".to_owned());
        }
        return is_scaled.then_some("replicas").or(has_other_rules.then_some("settings")).map(str::to_owned);
    }
    Some(if was.container.image != is.container.image {
        format!("image {}", is.container.image)
    } else if was.image_key() != is.image_key() {
        "image".to_owned()
    } else if !was.mount_images.keys().eq(is.mount_images.keys()) {
        "files".to_owned()
    } else {
        "settings".to_owned()
    })
}
