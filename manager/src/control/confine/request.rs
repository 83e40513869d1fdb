//! What is refused or renamed in a request, before the daemon reads a file or fetches an image for it.

use std::collections::{BTreeMap, BTreeSet};

use hoist_compose::model::{MountKind, Project};
use hoist_convert::{DesiredProject, needed_files};
use hoist_proto::{
    id::NodeId,
    label,
    spec::{ClientFile, Confinement, NotAllowed, PullPolicy, ResourceKind, UpOptions, project_image_name},
};

use super::{FoundObjects, objects_of};
use crate::{
    control::{ControlApi, ControlError},
    revisions,
};

/// Refuses what the conversion would hide, or what would make the daemon read one of its own files.
pub(in crate::control) fn check_project(
    confinement: &Confinement,
    project: &mut Project,
    files: &BTreeMap<String, ClientFile>,
) -> Result<(), NotAllowed> {
    if let Some(path) = needed_files(project).into_iter().find(|path| !files.contains_key(path)) {
        return Err(confinement.needs_trust(&format!("reading {path} on the manager")));
    }

    for service in project.services.values_mut() {
        let refuse = |refusal: NotAllowed| NotAllowed(format!("service {}: {refusal}", service.name));
        if service.use_api_socket {
            return Err(refuse(confinement.needs_trust("use_api_socket")));
        }

        let of_deploy = service.deploy.iter().flat_map(|deploy| deploy.labels.keys());
        if let Some(key) = service.labels.keys().chain(of_deploy).find(|key| key.starts_with("com.docker.")) {
            return Err(refuse(confinement.needs_trust(&format!("the reserved label {key}"))));
        }
    }

    for name in project.services.values_mut().flat_map(named_images) {
        *name = confinement.check_image_name(name)?;
    }
    Ok(())
}

/// Returns the images that a service names.
fn named_images(service: &mut hoist_compose::model::Service) -> impl Iterator<Item = &mut String> {
    let mounts = service.volumes.iter_mut().filter(|mount| mount.kind == MountKind::Image);
    service.image.iter_mut().chain(mounts.filter_map(|mount| mount.source.as_mut()))
}

impl ControlApi {
    /// Lets the services use the project's own images in place of the shared ones of the same names. That stays so if an
    /// admin changes the project later, until they build the image themselves.
    pub(in crate::control) async fn use_own_images(
        &self,
        project: &mut Project,
        options: &mut UpOptions,
        is_confined: bool,
        built_on: Option<&NodeId>,
    ) {
        let present = self.inner.store.view(|tables| revisions::present(tables, &project.name));
        let own_name = |image: &str| project_image_name(&project.name, image);
        let runs = |own: &String| present.iter().any(|spec| spec.task.container.image == *own);

        let mut renamed = BTreeMap::new();
        for service in project.services.values().chain(project.disabled_services.values()) {
            let image = project.image_of(service);
            let own = own_name(&image);
            let is_pulled = service.image.is_some() && options.pull == Some(PullPolicy::Always);

            let is_own = match options.to_be_built.contains(&image) {
                true => is_confined,
                false if service.build.is_none() || is_pulled => false,
                false => runs(&own) || is_confined && self.inner.images.said(&own, built_on).await.is_some(),
            };
            if is_own {
                renamed.insert(image, own);
            }
        }
        if renamed.is_empty() {
            return;
        }

        let default_names: Vec<String> = project.services.values().map(|service| project.image_of(service)).collect();
        for (service, default_name) in project.services.values_mut().zip(default_names) {
            if renamed.contains_key(&default_name) {
                service.image = Some(default_name);
            }
            for name in named_images(service) {
                *name = renamed.get(name).unwrap_or(name).clone();
            }
        }

        for image in &mut options.to_be_built {
            *image = renamed.get(image).unwrap_or(image).clone();
        }
    }

    /// Looks on the nodes for those of a project's volumes and networks that the records give to no project.
    pub(in crate::control) async fn find_declared(&self, desired: &DesiredProject) -> FoundObjects {
        let volumes = desired.volumes.iter().map(|volume| (ResourceKind::Volume, volume.spec.name.as_str()));
        let networks = desired.networks.iter().map(|network| (ResourceKind::Network, network.spec.name.as_str()));
        let containers = desired.services.iter().map(|service| &service.spec.task.container);

        self.find_objects(volumes.chain(networks).chain(containers.flat_map(objects_of)).collect()).await
    }

    /// Like [`Self::find_declared`], for what a project's services have now. An admin's request needs none of it.
    pub(in crate::control) async fn find_used(&self, project: &str) -> FoundObjects {
        let present = self.inner.store.view(|tables| revisions::present(tables, project));
        let used = present.iter().flat_map(|spec| objects_of(&spec.task.container));
        self.find_objects(used.filter(|_| self.rights.is_some()).collect()).await
    }

    pub(in crate::control) async fn find_objects(&self, objects: Vec<(ResourceKind, &str)>) -> FoundObjects {
        let mut found = FoundObjects::new();
        for (kind, name) in BTreeSet::from_iter(objects) {
            let holder = self.inner.store.view(|tables| {
                let volume = tables
                    .volumes()
                    .named(name)
                    .filter(|volume| kind == ResourceKind::Volume && volume.project.is_none())?;
                tables.nodes().get(volume.nodes.last().filter(|node| **node != self.inner.node)?).cloned()
            });

            if let Some(labels) = self.inner.images.labels_of(kind, name, holder.as_deref()).await {
                found.insert((kind, name.to_owned()), labels.get(label::PROJECT).cloned());
            }
        }
        found
    }

    /// Refuses the images on this node that were built for another project.
    pub(in crate::control) async fn check_images(
        &self,
        confinement: &Confinement,
        names: Vec<&str>,
    ) -> Result<(), ControlError> {
        for name in names {
            if let Some((labels, is_pulled)) = self.inner.images.image_labels(name).await {
                confinement.check_image(name, &labels, is_pulled)?;
            }
        }
        Ok(())
    }
}
