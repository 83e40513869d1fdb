//! What goes straight to an engine, and to no plan: `compose run`, `exec` and builds.

use hoist_proto::{
    label,
    spec::{
        Confinement, ContainerSpec, FileContent, Mount, NetworkSpec, ResourceKind, Resources, Route,
        ServiceQueueSettings, Ulimit, VolumeSpec,
    },
};

use super::{
    FoundObjects, GpuTurn, Review,
    gpus::{gpus_held_without_task, gpus_of, is_charged},
    objects::{Owner, owner},
};
use crate::control::{ControlApi, ControlError};

/// Returns the volumes and networks that a container names.
pub(in crate::control) fn objects_of(container: &ContainerSpec) -> impl Iterator<Item = (ResourceKind, &str)> {
    let volumes = container.mounts.iter().filter_map(Mount::named_volume).map(|name| (ResourceKind::Volume, name));
    volumes.chain(container.networks.iter().map(|attachment| (ResourceKind::Network, attachment.network.as_str())))
}

impl ControlApi {
    pub(super) fn review(
        &self,
        confinement: &Confinement,
        found: &FoundObjects,
        check: impl FnOnce(&mut Review<'_>),
    ) -> Result<(), ControlError> {
        self.inner.store.view(|tables| {
            let mut review = Review::new(tables, confinement, found);
            check(&mut review);
            review.finish()
        })
    }

    /// Checks the container of a `compose run`, and makes it the project's.
    #[hoist_toolbox::boxed]
    pub async fn confine_one_off(
        &self,
        confinement: &Confinement,
        spec: &mut ContainerSpec,
    ) -> Result<Option<GpuTurn>, ControlError> {
        self.choose_images(confinement, spec).await?;
        spec.labels.entry(label::PROJECT.to_owned()).or_insert_with(|| confinement.project.clone());
        spec.labels.insert(label::ONE_OFF.to_owned(), "True".to_owned());
        spec.fence = Some(confinement.fence());
        for mount in spec.mounts.iter_mut().filter(|mount| mount.named_volume().is_some()) {
            mount.labels.entry(label::PROJECT.to_owned()).or_insert_with(|| confinement.project.clone());
        }

        let turn = match gpus_of(spec) {
            0 => None,
            _ => Some(self.inner.gpu_turns.take(&confinement.project).await),
        };
        let gpus_of_others = self.gpus_outside_services(&confinement.project, None).await;
        let found = self.find_objects(objects_of(spec).collect()).await;
        self.review(confinement, &found, |review| {
            review.container(spec);
            review.labels(&spec.labels);
            review.routes(Route::of_labels(&spec.labels).unwrap_or_default());
            review.unclaimed_name("container", &spec.name);

            let has_stored_file = spec.files.iter().any(|file| matches!(file.content, FileContent::Stored(_)));
            review.needs_trust_if(has_stored_file, "a stored secret or config in a container without a service");
            if gpus_of(spec) > 0 {
                review.gpus(gpus_of(spec).saturating_add(gpus_of_others));
            }
        })?;
        Ok(turn)
    }

    /// Counts the GPUs of a project's one-off containers, if the caller is bound by the project's rule.
    pub(in crate::control) async fn one_off_gpus(&self, project: &str) -> Result<u64, ControlError> {
        match self.confinement(project)? {
            Some(_) => Ok(self.gpus_outside_services(project, None).await),
            None => Ok(0),
        }
    }

    /// Counts the GPUs of a project's unfinished containers that belong to no task, except the one with this id.
    pub(super) async fn gpus_outside_services(&self, project: &str, except: Option<&str>) -> u64 {
        let mut containers = self.inner.images.containers(project).await.unwrap_or_default();
        containers.retain(|container| container.label(label::TASK).is_none() && !container.status.state.is_final());
        containers.retain(|container| Some(container.id.as_str()) != except);

        let here: u64 = containers.iter().map(|container| gpus_of(&container.spec)).sum();
        let elsewhere = self.inner.store.view(|tables| {
            gpus_held_without_task(tables, project).filter(|(node, _)| node.id != self.inner.node).count()
        });
        here.saturating_add(elsewhere as u64)
    }

    async fn choose_images(&self, confinement: &Confinement, spec: &mut ContainerSpec) -> Result<(), ControlError> {
        let mounted =
            spec.mounts.iter_mut().filter(|mount| mount.image().is_some()).filter_map(|mount| mount.source.as_mut());
        for name in std::iter::once(&mut spec.image).chain(mounted) {
            *name = self.image_for(confinement, name).await?;
        }
        Ok(())
    }

    /// Returns the name on this node of the image that a project means: its own if it has one, or else the shared one.
    #[hoist_toolbox::boxed]
    pub async fn image_for(&self, confinement: &Confinement, name: &str) -> Result<String, ControlError> {
        let own = confinement.own_image(name);
        if self.inner.images.find_built(&own, None).await.map_err(ControlError::Precondition)?.is_some() {
            return Ok(own);
        }

        let shared = confinement.check_image_name(name)?;
        self.check_images(confinement, vec![&shared]).await?;
        Ok(shared)
    }

    /// Refuses to enter a container that has more than the user may ask for. `queue` is that of the container's task.
    #[hoist_toolbox::boxed]
    pub async fn check_within_rule(
        &self,
        confinement: &Confinement,
        spec: &ContainerSpec,
        queue: Option<&ServiceQueueSettings>,
    ) -> Result<(), ControlError> {
        let limits = &confinement.limits;
        let (key, allowed_gpus) = match is_charged(queue) {
            true => ("queued_gpus", limits.gpus.saturating_add(limits.queued_gpus)),
            false => ("gpus", limits.gpus),
        };

        let found = self.find_objects(objects_of(spec).collect()).await;
        self.review(confinement, &found, |review| {
            review.subject = "the container exceeds the project's rule".to_owned();
            review.container(spec);
            if gpus_of(spec) > allowed_gpus.into() {
                review.needs_listing("its number of GPUs", key, "a higher one");
            }
        })
    }

    /// Checks a volume that is about to be created, and makes it the project's.
    #[hoist_toolbox::boxed]
    pub async fn confine_volume(&self, confinement: &Confinement, spec: &mut VolumeSpec) -> Result<(), ControlError> {
        spec.labels.entry(label::PROJECT.to_owned()).or_insert_with(|| confinement.project.clone());
        let found = self.find_objects(vec![(ResourceKind::Volume, &spec.name)]).await;
        self.review(confinement, &found, |review| review.volume(spec))
    }

    /// Checks a network that is about to be created, and makes it the project's.
    #[hoist_toolbox::boxed]
    pub async fn confine_network(&self, confinement: &Confinement, spec: &mut NetworkSpec) -> Result<(), ControlError> {
        spec.labels.entry(label::PROJECT.to_owned()).or_insert_with(|| confinement.project.clone());
        let found = self.find_objects(vec![(ResourceKind::Network, &spec.name)]).await;
        self.review(confinement, &found, |review| review.network(spec))
    }

    /// Checks the limits of a build's steps.
    pub fn check_build_limits(
        &self,
        confinement: &Confinement,
        resources: &Resources,
        ulimits: &[Ulimit],
    ) -> Result<(), ControlError> {
        self.review(confinement, &FoundObjects::new(), |review| {
            review.resources(resources);
            review.ulimits(ulimits);
            review.needs_trust_if(!resources.all_requests().is_empty(), "a device in a build");
        })
    }

    /// Returns the project to which a volume or a network belongs.
    #[hoist_toolbox::boxed]
    pub async fn project_owning(&self, kind: ResourceKind, name: &str) -> Option<String> {
        let found = self.find_objects(vec![(kind, name)]).await;
        match self.inner.store.view(|tables| owner(tables, &found, kind, name)) {
            Owner::Project(project) => Some(project),
            Owner::Nobody | Owner::Admins => None,
        }
    }
}
