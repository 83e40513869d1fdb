//! Keeps the users of the queue from the images of projects in which they have no part.

use hoist_proto::{
    label,
    spec::{Access, AccessUser, ContainerSpec, ImageOwner, MountKind},
};

use crate::control::{ControlApi, ControlError};

impl ControlApi {
    /// Checks the images of a job or session of a user without root, and writes their names so that none is read as an id.
    #[hoist_toolbox::boxed]
    pub async fn confine_job_images(
        &self,
        user: &AccessUser,
        container: &mut ContainerSpec,
    ) -> Result<(), ControlError> {
        let has_deployers = |access: &Access| access.rules.projects.values().any(|rule| !rule.deploy.is_empty());
        let Some(access) = self.access().filter(|access| has_deployers(access)) else { return Ok(()) };

        let mounts = container.mounts.iter_mut().filter(|mount| mount.kind == MountKind::Image);
        for name in mounts.filter_map(|mount| mount.source.as_mut()).chain([&mut container.image]) {
            self.check_job_image(&access, user, name).await?;

            if name.bytes().all(|byte| byte.is_ascii_hexdigit()) {
                name.push_str(":latest");
            }
        }
        Ok(())
    }

    async fn check_job_image(&self, access: &Access, user: &AccessUser, name: &str) -> Result<(), ControlError> {
        let project = match ImageOwner::of(name, &access.registry_domains) {
            ImageOwner::Project(project) => Some(project),
            // The queue has its own check of these.
            ImageOwner::User(_) => None,
            ImageOwner::Nobody => self.project_that_built(name).await,
            ImageOwner::Unknown => {
                return Err(ControlError::Forbidden(format!(
                    "image {name} may belong to a project of the access rules: use the name of the image"
                )));
            }
        };

        match project.filter(|project| !access.rules.may_run_images(user, project)) {
            Some(project) => Err(ControlError::Forbidden(format!(
                "image {name} belongs to project {project}: an admin can add {} to projects.{project}.run_images of the \
                 access rules",
                user.name
            ))),
            None => Ok(()),
        }
    }

    /// A public image may have a project's label too, of a project elsewhere.
    async fn project_that_built(&self, name: &str) -> Option<String> {
        let (mut labels, is_pulled) = self.inner.images.image_labels(name).await?;
        labels.remove(label::PROJECT).filter(|_| !is_pulled)
    }
}
