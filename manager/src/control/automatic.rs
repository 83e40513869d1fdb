//! The changes that services undergo without a request: a newer image, and another number of replicas.

use std::sync::Arc;

use hoist_proto::{
    id::ServiceId,
    spec::{Job, Node, RevisionCause, SeenImageState, Service, ServiceMode, TaskImage, UpdateState, UpdateStatus},
};
use hoist_store::Tx;

use super::{ControlApi, ControlError, limits, notifications::change_automation, operations::resume};
use crate::{
    hash::spec_hash,
    jobs, revisions,
    tasks::{distinguish_release, release::rollback_target, update_config, with_rollback},
};

impl ControlApi {
    /// Updates a service to an image that this node has pulled, with a rollback if that fails. `before` is the service
    /// for which the image was chosen, and `digest` that of its entry among the service's followed images.
    #[hoist_toolbox::boxed]
    pub async fn apply_followed_image(
        &self,
        before: &Service,
        name: &str,
        id: &str,
        digest: &str,
    ) -> Result<(), ControlError> {
        // The mounts stay as they are, and all containers are replaced.
        self.check_data_of_successors(&[Service { spec_hash: digest.to_owned(), ..before.clone() }]).await?;

        let image = TaskImage { id: id.to_owned(), node: self.inner.node.clone() };
        let update = self.inner.store.update(|tx| {
            let there = tx.services().get(&before.id).filter(|there| there.spec == before.spec).cloned();
            let there = there.ok_or_else(|| ControlError::OutOfSequence { name: before.spec.name.clone() })?;
            let project = there.spec.compose.as_ref().map(|origin| origin.project.as_str()).unwrap_or_default();
            let baseline = revisions::begin(tx, project)?;
            let mut service = (*there).clone();
            // Earlier releases left this set after `up --renew-anon-volumes`.
            service.spec.task.renew_anon_volumes = false;
            let mut previous = service.spec.clone();
            previous.task.image = baseline.image_of(&there.spec.name);
            service.previous = rollback_target(tx, &there, previous);
            service.spec.update = Some(with_rollback(update_config(&there)));
            (service.spec.task.container.image, service.spec.task.image) = (name.to_owned(), Some(image.clone()));
            service.spec.task.force_update += 1;
            distinguish_release(tx, &service.id, &mut service.spec, id);
            service.spec_hash = spec_hash(&service.spec);
            let (now, message) = (tx.now(), format!("following the image to {name}"));
            service.update =
                Some(UpdateStatus { state: UpdateState::Updating, started: now, completed: None, message });
            tx.put(service)?;
            revisions::record(tx, baseline, &revisions::RevisionSource::new(RevisionCause::AutomaticUpdate))?;
            change_automation(tx, |automation| {
                let seen = automation.images.get_mut(&there.spec.name).into_iter().flatten();
                seen.filter(|seen| seen.digest == digest).for_each(|seen| seen.state = SeenImageState::Applied(now));
            })
        });
        update.await
    }

    /// Sets the number of replicas of a service that is autoscaled.
    #[hoist_toolbox::boxed]
    pub async fn autoscale(&self, id: &ServiceId, replicas: u32) -> Result<(), ControlError> {
        let update = self.inner.store.update(|tx| {
            let Some(there) = tx.services().get(id) else { return Ok(()) };
            let (Some(policy), ServiceMode::Replicated { replicas: 1.. }) = (there.spec.autoscale, there.spec.mode)
            else {
                return Ok(());
            };
            let mut service = (**there).clone();
            service.spec.mode = ServiceMode::Replicated { replicas: replicas.min(policy.max).max(policy.min) };
            limits::check_tasks(tx, [&service.spec].into_iter())?;
            Ok(tx.put(service)?)
        });
        update.await
    }

    /// Scales a service that may sleep to zero, or back.
    #[hoist_toolbox::boxed]
    pub async fn set_asleep(&self, id: &ServiceId, is_asleep: bool) -> Result<(), ControlError> {
        let update = self.inner.store.update(|tx| {
            let is_due =
                |there: &&Arc<Service>| there.spec.sleep_after.is_some() && there.spec.is_asleep() != is_asleep;
            let Some(there) = tx.services().get(id).filter(is_due).cloned() else { return Ok(()) };
            if is_asleep && tx.is_being_dumped(&there.spec.name) {
                return Ok(());
            }
            if !is_asleep {
                resume(tx, there)?;
            }

            let change = |service: &mut Service| {
                if is_asleep {
                    service.spec.mode = ServiceMode::Replicated { replicas: 0 };
                } else {
                    service.spec.wake();
                }
            };
            Ok(tx.modify::<Service>(id, change)?)
        });
        update.await
    }

    /// Tries again to start a service that has woken up, and whatever it depends on.
    #[hoist_toolbox::boxed]
    pub async fn retry_wake_up(&self, id: &ServiceId) -> Result<(), ControlError> {
        let retry = |tx: &mut Tx<'_>| tx.services().get(id).cloned().map_or(Ok(()), |service| resume(tx, service));
        self.inner.store.update(retry).await
    }

    /// Returns the nodes on which a waiting job may start, those whose jobs end soonest first.
    pub fn nodes_for_job(&self, job: &Job) -> Vec<Node> {
        self.inner.store.view(|tables| jobs::likely_nodes(tables, job))
    }
}
