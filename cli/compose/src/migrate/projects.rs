//! Starts another engine's compose project under Hoist, from the files that its containers' labels name.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use hoist_args::{
    ProgressMode,
    compose::{ContainerCreationArgs, ProjectArgs},
};
use hoist_cli_base::{Context, failure::Failure};
use hoist_cli_engine::image::pull;
use hoist_compose::model::{DependencySelection, MountKind, Project, Service};
use hoist_proto::{
    label,
    spec::{DownOptions, PullPolicy, UpOptions},
};

use super::{
    image_fallback, images,
    inventory::{self, Container, label_of},
};
use crate::compose;

const WORKING_DIR_LABEL: &str = "com.docker.compose.project.working_dir";
const CONFIG_FILES_LABEL: &str = "com.docker.compose.project.config_files";
const ENV_FILES_LABEL: &str = "com.docker.compose.project.environment_file";

#[derive(Debug)]
pub struct LoadedProject {
    args: ProjectArgs,
    pub project: Project,
}

pub fn service_of(container: &Container) -> &str {
    label_of(container, label::SERVICE).unwrap_or_default()
}

/// Returns the directory in which the project was last brought up.
pub fn working_dir(containers: &[Container]) -> Option<&str> {
    label_of(containers.last()?, WORKING_DIR_LABEL)
}

fn running_services(containers: &[Container]) -> Vec<String> {
    let running = containers.iter().filter(|container| inventory::is_active(container));
    running.map(|container| service_of(container).to_owned()).collect::<BTreeSet<_>>().into_iter().collect()
}

impl LoadedProject {
    /// Loads the files, and checks that they describe these containers.
    pub fn load(
        context: &Context,
        name: &str,
        containers: &[Container],
        progress: ProgressMode,
    ) -> Result<Self, String> {
        let directory = Path::new(working_dir(containers).ok_or("its containers do not name its directory")?);
        let paths = |key: &str| -> Vec<PathBuf> {
            let list = containers.last().and_then(|newest| label_of(newest, key)).unwrap_or_default();
            list.split(',').filter(|path| !path.is_empty()).map(|path| directory.join(path)).collect()
        };
        let args = ProjectArgs {
            files: paths(CONFIG_FILES_LABEL),
            env_files: paths(ENV_FILES_LABEL),
            project_name: Some(name.to_owned()),
            project_directory: Some(directory.to_owned()),
            progress: Some(progress),
            ..ProjectArgs::default()
        };
        let project = compose::project::load_for(context, &args, &running_services(containers));
        let project = project.map_err(|failure| failure.message.split_whitespace().collect::<Vec<_>>().join(" "))?;
        for container in containers {
            let service = project.services.get(service_of(container));
            if let Some(what) = service.and_then(|service| difference(context, &project, service, container)) {
                return Err(format!(
                    "its files and this shell's variables give container {} another {what}",
                    inventory::name_of(container)
                ));
            }
        }
        Ok(Self { args, project })
    }

    /// Returns the length of the longest chain of services that this one depends on.
    pub fn depth(&self, service: &str) -> usize {
        // The loader has refused cycles.
        let dependencies = self.project.services.get(service).into_iter().flat_map(|found| found.depends_on.keys());
        dependencies.map(|name| self.depth(name) + 1).max().unwrap_or(0)
    }

    fn services_of(&self, containers: &[Container]) -> Vec<String> {
        let has_container = |name: &&String| containers.iter().any(|container| service_of(container) == name.as_str());
        self.project.services.keys().filter(has_container).cloned().collect()
    }

    /// Gives Hoist all images of these containers' services, so that no time is spent on them while the project is
    /// stopped. `copies` has the copy of each container's image, by the container's id.
    pub async fn prepare_images(
        &self,
        context: &Context,
        containers: &[Container],
        copies: &BTreeMap<String, String>,
    ) -> Result<(), Failure> {
        let services = self.services_of(containers);
        let chosen = self.project.clone().with_services(&services, DependencySelection::WithDependencies);
        let chosen = chosen.map_err(|error| Failure::from_error(&error))?;
        for service in chosen.services.values().filter(|service| service.provider.is_none()) {
            let image = self.project.image_of(service);
            if images::inspect(&context.client, &image).await?.is_some() {
                continue;
            }
            let container = containers.iter().rfind(|container| service_of(container) == service.name);
            match container.and_then(|container| copies.get(&container.id)) {
                // Compose V1 and Podman give other names to the images that they build.
                Some(copy) if !image.contains('@') => image_fallback::tag(context, copy, &image).await?,
                _ if service.build.is_some() => {}
                _ => {
                    pull::fetch(context, &image, service.platform.as_deref(), self.args.progress.unwrap_or_default())
                        .await?
                }
            }
        }
        let flags = ContainerCreationArgs::default();
        compose::build_required_images(context, &self.args, &self.project, &services, false, &flags).await.map(drop)
    }

    fn options(&self, containers: &[Container], services: Vec<String>) -> UpOptions {
        let count = |name: &String| containers.iter().filter(|container| service_of(container) == name).count() as u32;
        let scale = services.iter().map(|name| (name.clone(), count(name))).filter(|(_, count)| *count > 1).collect();
        UpOptions { services, scale, pull: Some(PullPolicy::Missing), ..UpOptions::default() }
    }

    /// Creates the counterparts of these containers, with empty anonymous volumes.
    pub async fn create(&self, context: &Context, containers: &[Container]) -> Result<(), Failure> {
        let options = UpOptions { no_start: true, ..self.options(containers, self.services_of(containers)) };
        compose::apply(context, &self.args, "create", &self.project, options).await.map(drop)
    }

    /// Starts the services that were running, and waits until they are healthy, unless one was not healthy before.
    /// Their ports stay closed, so that no client writes what a failure would discard.
    pub async fn start(&self, context: &Context, containers: &[Container]) -> Result<(), Failure> {
        let was_failing = |container: &Container| {
            let state = &container.state;
            state.restarting
                || state.running && state.health.as_ref().is_some_and(|health| health.status == "unhealthy")
        };
        let wait = !containers.iter().any(was_failing);
        let options =
            UpOptions { wait, withhold_ports: true, ..self.options(containers, running_services(containers)) };
        compose::apply(context, &self.args, "up", &self.project, options).await.map(drop)
    }

    pub async fn publish_ports(&self, context: &Context) -> Result<(), Failure> {
        compose::publish_ports(context, &self.args, &self.project.name).await
    }

    /// Removes the project's containers and networks from Hoist.
    pub async fn remove(&self, context: &Context) -> Result<(), Failure> {
        compose::follow_down(context, &self.args, &self.project.name, &DownOptions::default()).await
    }
}

/// Returns a setting in which a service differs from its container. The files may have been edited since, or the
/// project was started with variables that are not set now; it could then start with the wrong data or password.
fn difference(context: &Context, project: &Project, service: &Service, container: &Container) -> Option<String> {
    for (key, value) in &service.environment {
        let Some(value) = value else { continue };
        let is_proxy = context.proxies.iter().any(|(name, _)| name == key);
        if !is_proxy && !container.config.env.contains(&format!("{key}={value}")) {
            return Some(format!("value of {key}"));
        }
    }
    let real = |path: &str| fs_err::canonicalize(path).unwrap_or_else(|_| PathBuf::from(path));
    for mount in &container.mounts {
        let wanted = service.volumes.iter().find(|wanted| Path::new(&wanted.target) == Path::new(&mount.destination));
        let wanted = wanted.and_then(|wanted| Some((wanted.kind, wanted.source.as_deref()?)));
        let is_same = match wanted {
            Some((MountKind::Volume, key)) => project.volumes.get(key).is_some_and(|volume| volume.name == mount.name),
            Some((MountKind::Bind, path)) => mount.kind == "bind" && real(path) == real(&mount.source),
            Some(_) => true,
            // Secrets, the image's volumes and those of other containers are not in this list.
            None => mount.kind != "volume" || inventory::is_anonymous(&mount.name) || !service.volumes_from.is_empty(),
        };
        if !is_same {
            return Some(format!("mount at {}", mount.destination));
        }
    }
    let given = container.config.image.as_str();
    // Podman reports the name that a short name was resolved to.
    let is_same_image = |image: &str| {
        given.starts_with("sha256:")
            || images::is_same_name(image, given)
            || given.split_once('/').is_some_and(|(_, short)| images::is_same_name(image, short))
    };
    service.image.as_deref().filter(|image| !is_same_image(image)).map(|_| "image".to_owned())
}
