//! The first step of `up --yes`: deletes the volumes whose driver or options have changed, by the rules of `down --volumes`.

use std::collections::BTreeSet;

use hoist_convert::DesiredProject;
use hoist_proto::{
    id::VolumeId,
    spec::{DownOptions, ProjectEvent, UpRequest},
};
use tokio::sync::mpsc;

use super::down::PendingRemovals;
use crate::control::{ControlApi, watch::OperationFailure};

impl ControlApi {
    /// Removes the outdated volumes with the services that mount them. Returns the request that creates both again.
    pub(super) async fn remove_outdated_volumes(
        &self,
        project: &str,
        mut request: UpRequest,
        events: &mpsc::Sender<ProjectEvent>,
    ) -> Result<UpRequest, OperationFailure> {
        if !request.options.recreate_volumes {
            return Ok(request);
        }

        let mut prepared = self.prepare(project, request.clone()).await?;
        request.options.recreate_volumes = false;
        if self.preview(&prepared)?.outdated_volumes.is_empty() {
            return Ok(request);
        }

        // A missing image or an invalid setting must be noticed while the containers still run.
        self.unless_interrupted(events, self.fetch(&mut prepared, events)).await?;
        let outdated = self.preview(&prepared)?.outdated_volumes;
        for volume in outdated.keys() {
            self.check_new_definition(volume, &prepared.desired).await?;
        }
        if events.is_closed() {
            return Err(OperationFailure("the command was interrupted".into()));
        }

        let users: BTreeSet<String> = outdated.values().flatten().cloned().collect();
        if !users.is_empty() {
            let services = users.into_iter().collect();
            let options = DownOptions { services, timeout: request.options.timeout, ..DownOptions::default() };
            self.run_down(project, options, events).await?;
        }

        let mut watcher = self.watcher(events);
        self.inner.store.view(|tables| watcher.watch_resources(tables, project));
        let mut going = PendingRemovals::default();
        going.volumes.extend(outdated.into_keys());
        self.remove_resources(&mut going, self.inner.deletions.begin(Some(events)), &mut watcher, events).await?;

        for message in going.unfinished {
            let _ = events.send(ProjectEvent::Warning { message }).await;
        }
        Ok(request)
    }

    async fn check_new_definition(&self, id: &VolumeId, desired: &DesiredProject) -> Result<(), OperationFailure> {
        let wanted = self.inner.store.view(|tables| {
            // Another node may have what this one lacks.
            let there = tables.volumes().get(id).filter(|_| tables.nodes().len() < 2)?;
            desired.volumes.iter().find(|wanted| !wanted.external && wanted.spec.name == there.spec.name)
        });
        let Some(wanted) = wanted else { return Ok(()) };

        self.inner.images.check_volume(wanted.spec.clone()).await.map_err(|why| {
            OperationFailure(format!(
                "nothing was changed, because volume {} cannot be recreated: {why}",
                wanted.spec.name
            ))
        })
    }
}
