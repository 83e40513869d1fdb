//! The revision of a project for which a task is created.

use hoist_proto::{
    protocol::Protocol,
    spec::{Revision, RevisionStamp, Service, ServiceSpec, Task},
};
use hoist_store::Tables;

use crate::hash::spec_hash;

/// Returns the revision for which a task is created. After an automatic rollback, that is not the newest of all.
pub(crate) fn revision_of(tables: &Tables, task: &Task) -> Option<Box<RevisionStamp>> {
    let project = task.project.as_ref().filter(|_| tables.protocol() >= Protocol::TIMELINE)?;
    let revision = match defining_revision(tables, task) {
        Some((revision, _)) => revision,
        None => tables.revisions_of(project.as_str()).pop()?,
    };
    Some(Box::new(revision.stamp()))
}

/// Returns the newest revision that has the task's definition, and that definition.
pub(super) fn defining_revision<'a>(tables: &'a Tables, task: &Task) -> Option<(&'a Revision, &'a ServiceSpec)> {
    tables.revisions_of(task.project.as_ref()?.as_str()).into_iter().rev().find_map(|revision| {
        let spec = revision.services.iter().find(|spec| spec.name == task.service_name.as_str())?;
        (spec_hash(spec) == task.spec_hash.as_str()).then_some((&**revision, spec))
    })
}

/// Returns the command that shows the output of a service's newest release, even if that was rolled back.
pub(crate) fn log_command(tables: &Tables, service: &Service) -> String {
    let of_project = service.spec.compose.as_ref().and_then(|origin| {
        let number = tables.revisions_of(&origin.project).last()?.number;
        Some(format!("hoist compose -p {} logs --revision {number} {}", origin.project, origin.service))
    });
    of_project.unwrap_or_else(|| format!("hoist service logs --all {}", service.spec.name))
}
