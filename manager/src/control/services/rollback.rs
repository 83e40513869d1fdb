//! Rolls a service back to its previous definition, or refuses before any task is stopped.

use hoist_proto::{
    id::{NodeId, ServiceId},
    spec::{NodeState, PullPolicy, Service, TaskImage, TaskSpec, UpdateState, UpdateStatus},
};
use hoist_store::Tx;

use crate::{
    control::{ControlApi, ControlError, RequiredImage},
    hash::spec_hash,
    marks::MANUAL_ROLLBACK_MESSAGE,
    tasks::missing_record,
};

impl ControlApi {
    /// Returns a service's previous task definition, with the nodes that have its images now.
    pub(super) async fn find_previous_images(&self, id: &ServiceId) -> Result<Option<TaskSpec>, ControlError> {
        let previous = self.inner.store.view(|tables| tables.services().get(id)?.previous.clone());
        let Some(mut previous) = previous else { return Ok(None) };
        match self.locate_images(&mut previous.task).await {
            Ok(()) => Ok(Some(previous.task)),
            Err(why) => Err(ControlError::Refused(format!("cannot roll back service {}: {why}", previous.name))),
        }
    }

    /// Makes an earlier definition refer to nodes that still have its images. Pulls the container's if none has it.
    pub(in crate::control) async fn locate_images(&self, task: &mut TaskSpec) -> Result<(), String> {
        let Err(why) = self.locate_on_ready_nodes(task).await else { return Ok(()) };

        let nodes = self.nodes();
        let away = nodes.iter().filter(|node| node.status.state != NodeState::Ready);
        let names: Vec<&str> = away.map(|node| node.display_name()).collect();
        Err(if names.is_empty() { why } else { format!("{why}; these nodes could not be asked: {}", names.join(", ")) })
    }

    async fn locate_on_ready_nodes(&self, task: &mut TaskSpec) -> Result<(), String> {
        for image in task.mount_images.values_mut() {
            let found = self.find_on_any_node(&image.id, Some(&image.node)).await;
            *image = found.ok_or("no node has the files that it has mounted")?;
        }
        let first = task.image.as_ref().map(|image| &image.node);
        if let Some(found) = self.find_on_any_node(task.image_key(), first).await {
            task.image = task.image.is_some().then_some(found);
            return Ok(());
        }
        if task.image.as_ref().is_some_and(|image| self.is_cluster_only(image, &task.container.image)) {
            return Err(format!("no node has its previous image {}, which is in no registry", task.container.image));
        }

        let wanted = RequiredImage {
            image: &task.container.image,
            platform: task.container.platform.as_deref(),
            policy: PullPolicy::Always,
            credentials: task.registry_auth.as_ref().map(|auth| auth.0.as_str()),
        };
        let (no_progress, _) = tokio::sync::mpsc::channel(1);
        let why = match (self.inner.images.ensure(wanted, &no_progress).await, &mut task.image) {
            (Ok(_), None) => return Ok(()),
            (Ok(id), Some(image)) if id == image.id => {
                image.node = self.inner.node.clone();
                return Ok(());
            }
            (Ok(_), Some(_)) => "the name refers to another image now".to_owned(),
            (Err(why), _) => why,
        };
        Err(format!("no node has its previous image {}, and it cannot be pulled: {why}", task.container.image))
    }

    pub(in crate::control) async fn find_on_any_node(&self, image: &str, first: Option<&NodeId>) -> Option<TaskImage> {
        let mut nodes = self.nodes();
        nodes.retain(|node| node.status.state == NodeState::Ready || node.id == self.inner.node);
        nodes.sort_by_key(|node| (Some(&node.id) != first, node.id != self.inner.node));
        for node in nodes {
            if let Some(found) = self.inner.images.said(image, Some(&node.id)).await {
                return Some(found);
            }
        }
        None
    }
}

/// Returns the service with its previous definition; `located` identifies the nodes that have its images now.
pub(super) fn rolled_back(tx: &Tx<'_>, there: &Service, located: Option<TaskSpec>) -> Result<Service, ControlError> {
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
    service.spec = (**previous).clone().with_backups_of(&there.spec).with_credentials_of(&there.spec);
    if let Some(located) = located {
        (service.spec.task.image, service.spec.task.mount_images) = (located.image, located.mount_images);
    }
    service.spec_hash = spec_hash(&service.spec);
    service.update = Some(UpdateStatus {
        state: UpdateState::RollbackStarted,
        started: tx.now(),
        completed: None,
        message: MANUAL_ROLLBACK_MESSAGE.into(),
    });
    Ok(service)
}
