//! Rolls a service back to its previous definition, or refuses before any task is stopped.

use std::collections::BTreeSet;

use hoist_proto::{
    id::{NodeId, ServiceId},
    spec::{PullPolicy, Service, TaskImage, UpdateState, UpdateStatus},
};
use hoist_store::Tx;

use crate::{
    control::{ControlApi, ControlError, RequiredImage},
    hash::spec_hash,
    marks::MANUAL_ROLLBACK_MESSAGE,
    tasks::{is_lost, missing_record},
};

impl ControlApi {
    /// Finds a node with the image of a service's previous definition, and pulls the image if none has it. Returns `None` if
    /// the definition only has a name for it.
    pub(super) async fn find_previous_image(&self, id: &ServiceId) -> Result<Option<TaskImage>, ControlError> {
        let found = self.inner.store.view(|tables| {
            let previous = tables.services().get(id)?.previous.clone()?;
            let tasks = tables.tasks_of(id).filter(|task| !is_lost(tables, task));
            let nodes: BTreeSet<NodeId> = tasks.filter_map(|task| task.node.clone()).collect();
            Some((previous, nodes))
        });
        let Some((previous, nodes)) = found else { return Ok(None) };
        let (task, images) = (&previous.task, &self.inner.images);
        for node in task.image.iter().map(|image| &image.node).chain([&self.inner.node]).chain(&nodes) {
            if let Some(image) = images.said(task.image_key(), Some(node)).await {
                return Ok(task.image.as_ref().map(|_| image));
            }
        }
        let wanted = RequiredImage {
            image: &task.container.image,
            platform: task.container.platform.as_deref(),
            policy: PullPolicy::Always,
            credentials: task.registry_auth.as_ref().map(|auth| auth.0.as_str()),
        };
        let (no_progress, _) = tokio::sync::mpsc::channel(1);
        let why = match (images.ensure(wanted, &no_progress).await, &task.image) {
            (Ok(_), None) => return Ok(None),
            (Ok(id), Some(image)) if id == image.id => {
                return Ok(Some(TaskImage { id, node: self.inner.node.clone() }));
            }
            (Ok(_), Some(_)) => "the name refers to another image now".to_owned(),
            (Err(why), _) => why,
        };
        Err(ControlError::Refused(format!(
            "cannot roll back service {}: no node has its previous image {}, and it cannot be pulled: {why}",
            previous.name, task.container.image
        )))
    }
}

/// Returns the service with its previous definition; `image` identifies the node that has the image now.
pub(super) fn rolled_back(tx: &Tx<'_>, there: &Service, image: Option<TaskImage>) -> Result<Service, ControlError> {
    let name = &there.spec.name;
    let previous = there.previous.as_ref().ok_or_else(|| {
        ControlError::Refused(format!("service {name} does not have a previous spec to roll back to"))
    })?;
    if let Some(missing) = missing_record(tx, &previous.task) {
        return Err(ControlError::Refused(format!(
            "cannot roll back service {name}: its previous definition needs {missing}, which no longer exists"
        )));
    }
    let mut service = there.clone();
    service.previous = Some(Box::new(there.spec.clone()));
    service.spec = (**previous).clone();
    service.spec.task.image = image;
    service.spec_hash = spec_hash(&service.spec);
    service.update = Some(UpdateStatus {
        state: UpdateState::RollbackStarted,
        started: tx.now(),
        completed: None,
        message: MANUAL_ROLLBACK_MESSAGE.into(),
    });
    Ok(service)
}
