//! Reads and fetches everything that a project's plan needs.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::join_all;
use hoist_compose::model::{self, DependencySelection, Project};
use hoist_convert::{
    ConversionInputs, DesiredProject, convert, has_legacy_defaults, host_files, local_file_sources, needed_files,
    pre_start, read_secret_file,
};
use hoist_proto::id::NodeId;
use hoist_proto::spec::{
    ClientFile, Mount, PlanAction, PlanStep, ProjectEvent, ProjectFilesOrigin, PullPolicy, RegistryAuth, ResourceKind,
    SentFiles, TaskImage, UpOptions, UpRequest, project_image_name,
};
use hoist_toolbox::json;
use tokio::sync::{Semaphore, mpsc};

use super::{one_machine, outdated_names, stored_files};
use crate::control::{
    ControlApi, ControlError, RequiredImage, confine,
    plan::{PlanningFacts, PreparedPlan, plan},
};
use crate::{networks::is_cluster, revisions};

/// A parsed and validated `up` request.
pub(super) struct PreparedUpRequest {
    pub(super) desired: DesiredProject,
    pub(super) options: UpOptions,
    pub(super) known: PlanningFacts,
    credentials: BTreeMap<String, String>,
    /// The images of services with a build section. If one exists, a registry need not have it.
    buildable: BTreeSet<String>,
    /// The images that no pull may replace: those just built or recent enough, and those whose default name refers to no
    /// registry.
    local: BTreeSet<String>,
    /// The images of the cluster's own registry whose tags are looked up again, as that costs nothing.
    pushed: BTreeSet<String>,
    /// The images that stay as they are deployed unless they are pulled, because the manager's are older.
    outdated_names: BTreeSet<String>,
    /// Warnings about keys that have no effect, by service.
    ignored_keys: BTreeMap<String, Vec<String>>,
}

impl ControlApi {
    /// Reads the project and the files that it names; changes nothing.
    pub(super) async fn prepare(&self, name: &str, request: UpRequest) -> Result<PreparedUpRequest, ControlError> {
        let mut project: Project = json::from_value(&request.project).map_err(ControlError::Malformed)?;
        if !is_name(name) {
            return Err(ControlError::Conflict(format!(
                "invalid project name {name:?}: it may contain only lower-case letters, digits, - and _, and must begin with a letter or digit"
            )));
        }
        project.name = name.to_owned();
        let confinement = self.confinement(name)?;
        let mut options = request.options;
        if options.force_recreate && options.no_recreate {
            return Err(ControlError::Conflict("--force-recreate and --no-recreate are incompatible".into()));
        }
        if options.always_recreate_deps && options.no_recreate {
            return Err(ControlError::Conflict("--always-recreate-deps and --no-recreate are incompatible".into()));
        }
        let active = project.services.keys().cloned().collect();
        let dependents =
            if options.no_deps { DependencySelection::Alone } else { DependencySelection::WithDependencies };
        let mut project = project
            .with_services(&options.services, dependents)
            .map_err(|error| ControlError::Conflict(error.to_string()))?;
        let steps = pre_start::expand(&mut project).map_err(ControlError::Invalid)?;
        let steps_of = |name: &String| steps.get(name).into_iter().flatten().cloned();
        let mut sent_files = request.sent_files;
        if let Some(confinement) = &confinement {
            confine::check_project(confinement, &mut project, &request.files)?;
            for files in sent_files.iter_mut().flat_map(BTreeMap::values_mut) {
                files.image = confinement.own_image(&files.image);
            }
        }
        self.use_own_images(&mut project, &mut options, confinement.is_some(), request.passed_by.as_ref()).await;

        let chosen: Vec<String> =
            options.services.iter().flat_map(|name| std::iter::once(name.clone()).chain(steps_of(name))).collect();
        let mut inputs = ConversionInputs { built: options.to_be_built.clone(), ..ConversionInputs::default() };
        let mut given = request.files;
        for path in needed_files(&project) {
            let bytes = match given.remove(&path) {
                Some(ClientFile::Bytes(bytes)) => Ok(bytes),
                Some(ClientFile::Unreadable(why)) => Err(why),
                None => read_secret_file(&path).await.map_err(|error| error.to_string()),
            };
            inputs.files.insert(path, bytes);
        }
        let local_files = if confinement.is_some() { BTreeMap::new() } else { host_files(&project, &inputs).await };
        inputs.is_standalone = !options.stack && !self.inner.store.view(is_cluster);
        // In a cluster, all tasks of a release must have the same content, on whichever node they run.
        if inputs.is_standalone {
            inputs.host_files.clone_from(&local_files);
        }
        inputs.legacy_defaults = self.project(name).is_ok_and(|existing| has_legacy_defaults(&existing));
        inputs.env_files = request.inputs.iter().flat_map(|given| given.env_files.clone()).collect();
        let containers = self.inner.images.containers(name).await.unwrap_or_default();
        let mut known = PlanningFacts {
            node: Some(self.inner.node.clone()),
            asked: Some(request.passed_by.clone().unwrap_or_else(|| self.inner.node.clone())),
            active,
            own_paths: request.own_paths,
            file_images: self.find_sent_files(sent_files.as_ref(), request.passed_by.as_ref()).await,
            sent_files,
            confinement,
            one_off_gpus: self.one_off_gpus(name).await?,
            inputs: request.inputs,
            file_sources: local_file_sources(&project, &local_files),
            containers: containers.into_iter().map(|container| (container.id.clone(), container)).collect(),
            ..PlanningFacts::default()
        };

        let sources = request.sources.as_deref();
        known.is_from_stored_files = sources.is_some_and(|files| files.origin != ProjectFilesOrigin::Disk);
        known.ignored.extend(self.inner.store.view(|tables| stored_files::replaced_edits(tables, name, sources)));
        if known.is_from_stored_files {
            known.kept_images = self.inner.store.view(|tables| stored_files::built_images(tables, &project));
        }

        // Users with a role get their own images only through `build` or the registry.
        if let Some(asked) = request.passed_by.as_ref().filter(|_| known.confinement.is_none()) {
            self.take_newer_names(&project, asked).await?;
        }
        let mut outdated = self.images_with_outdated_names(&project, &options, request.passed_by.as_ref()).await;
        outdated.retain(|name, _| !known.kept_images.contains_key(name));
        let outdated_names: BTreeSet<String> = outdated.keys().cloned().collect();
        known.kept_images.extend(outdated);

        for service in project.services.values() {
            let image = project.image_of(service);
            let kept = known.kept_images.get(&image).map(|kept| kept.id.clone());
            let found = match service.build.is_some() {
                _ if kept.is_some() => kept,
                true => {
                    let built = self.inner.images.find_built(&image, request.passed_by.as_ref()).await;
                    built.map_err(ControlError::Precondition)?
                }
                false => self.inner.images.find(&image).await,
            };
            if let Some(id) = found {
                inputs.built.push(image.clone());
                known.images.insert(image, id);
            }
        }
        let mut desired = convert(&project, &chosen, &inputs).map_err(ControlError::Invalid)?;
        note_link(&project, &mut desired).await;
        if options.stack {
            desired.label_as_stack();
        } else if inputs.is_standalone {
            known.ignored.extend(self.inner.store.view(|tables| one_machine::adapt(tables, &project, &mut desired)));
        }
        self.keep_earlier_hashes(&project, &mut desired);
        self.keep_followed_images(&mut desired, &mut known).await;
        for image in mounted_images(&desired) {
            known.images.extend(self.inner.images.find(image).await.map(|id| (image.to_owned(), id)));
        }
        if request.passed_by.is_none() {
            known.missing = self.missing(&desired).await;
        }
        for spec in desired.services.iter_mut().map(|service| &mut service.spec) {
            // The leader needs the credentials to follow an image.
            let image = spec.follow.as_ref().map(|policy| &policy.image);
            if let Some(image) = image.or(options.with_registry_auth.then_some(&spec.task.container.image)) {
                spec.task.registry_auth = request.credentials.get(image).cloned().map(RegistryAuth);
            }
        }
        if known.confinement.is_some() || self.inner.store.view(|tables| tables.access_rules().is_some()) {
            known.found = self.find_declared(&desired).await;
        }
        self.note_exposed_ports(&desired, &mut known).await;
        let volumes = desired.volumes.iter().filter_map(|wanted| self.inner.images.volume(&wanted.spec.name));
        known.volumes = volumes.map(|volume| (volume.name.clone(), volume)).collect();
        let builds = || project.services.values().filter(|service| service.build.is_some());
        let buildable = builds().map(|service| project.image_of(service)).collect();
        let unnamed = builds().filter(|service| service.image.is_none()).map(|service| project.image_of(service));
        let mut local: BTreeSet<_> = unnamed.chain(options.to_be_built.iter().cloned()).collect();
        local.extend(known.kept_images.keys().filter(|name| !outdated_names.contains(*name)).cloned());
        local.extend(known.images.keys().filter(|image| project_image_name(name, image) == **image).cloned());
        if options.pull.is_none() {
            local.extend(self.recent_images(&project).await);
        }
        let pushed = self.pushed_images_of(&project, &options, &desired);
        let ignored_keys = project.ignored_keys();
        Ok(PreparedUpRequest {
            desired,
            options,
            known,
            credentials: request.credentials,
            buildable,
            local,
            pushed,
            outdated_names,
            ignored_keys,
        })
    }

    /// Returns the images of the cluster's registry for which nothing else says when a new one is taken.
    fn pushed_images_of(&self, project: &Project, options: &UpOptions, desired: &DesiredProject) -> BTreeSet<String> {
        let access = self.access().filter(|_| options.pull.is_none() && !options.no_recreate);
        let Some(domain) = access.as_ref().and_then(|access| access.rules.registry_domain()) else {
            return BTreeSet::new();
        };

        let has_no_policy = |key: &String| {
            project.services.get(key).is_some_and(|one| one.pull_policy().is_none() && one.build.is_none())
        };
        let services =
            desired.services.iter().filter(|service| service.spec.follow.is_none() && has_no_policy(&service.key));
        let images = services.map(|service| &service.spec.task.container.image);
        images.filter(|image| image.split('/').next() == Some(domain)).cloned().collect()
    }

    /// Returns the images that are younger than the intervals of their pull policies, such as `weekly`.
    async fn recent_images(&self, project: &Project) -> Vec<String> {
        let mut max_ages: BTreeMap<String, Duration> = BTreeMap::new();
        for service in project.services.values() {
            let max_age = match service.pull_policy() {
                Some(model::PullPolicy::Refresh(interval)) => interval.as_std(),
                Some(model::PullPolicy::Always) => Duration::ZERO,
                _ => continue,
            };
            let shortest = max_ages.entry(project.image_of(service)).or_insert(max_age);
            *shortest = max_age.min(*shortest);
        }
        let mut recent = Vec::new();
        for (image, max_age) in max_ages {
            if self.inner.images.age(&image).await.is_some_and(|age| age < max_age) {
                recent.push(image);
            }
        }
        recent
    }

    /// Looks up the ports of the images whose routes name none.
    async fn note_exposed_ports(&self, desired: &DesiredProject, known: &mut PlanningFacts) {
        for service in desired.services.iter().filter(|service| service.spec.routes.iter().any(|route| route.port == 0))
        {
            let image = &service.spec.task.container.image;
            if let Some(id) = known.images.get(image)
                && (!known.kept_images.contains_key(image) || self.inner.images.find(id).await.is_some())
            {
                known.exposed_ports.insert(image.clone(), self.inner.images.exposed_ports(id).await);
            }
        }
    }

    /// Returns where the images with the project's files are, by name.
    async fn find_sent_files(
        &self,
        sent: Option<&BTreeMap<String, SentFiles>>,
        asked: Option<&NodeId>,
    ) -> BTreeMap<String, TaskImage> {
        let mut images = BTreeMap::new();
        for files in sent.into_iter().flat_map(BTreeMap::values) {
            let found = self.inner.images.said(&files.image, asked).await;
            images.extend(found.map(|image| (files.image.clone(), image)));
        }
        images
    }

    /// Leaves an unchanged service with the hash that an earlier release has given it, so that it is not recreated.
    fn keep_earlier_hashes(&self, project: &Project, desired: &mut DesiredProject) {
        for wanted in &mut desired.services {
            let Ok(there) = self.service(&wanted.spec.name) else { continue };
            let (Some(stored), Some(origin)) = (&there.spec.compose, &mut wanted.spec.compose) else { continue };

            let earlier = project.services.get(&wanted.key).map(|service| project.config_hash_before_0_8(service));
            if earlier.as_ref() == Some(&stored.config_hash) {
                origin.config_hash.clone_from(&stored.config_hash);
            }
        }
    }

    /// Leaves a service at the image to which it has followed, as long as its file names the one that it started from.
    async fn keep_followed_images(&self, desired: &mut DesiredProject, known: &mut PlanningFacts) {
        for spec in desired.services.iter_mut().map(|service| &mut service.spec) {
            let Some(policy) = &spec.follow else { continue };
            let Ok(there) = self.service(&spec.name) else { continue };
            if there.spec.follow.as_ref().is_some_and(|before| before.image == policy.image) {
                let image = &there.spec.task.container.image;
                known.images.extend(self.inner.images.find(image).await.map(|id| (image.clone(), id)));
                spec.task.container.image.clone_from(image);
            }
        }
    }

    /// Returns the external networks, the volumes and the containers with a `container_name` that are not on this
    /// machine; `None` when that cannot be determined.
    async fn missing(&self, desired: &DesiredProject) -> Option<BTreeSet<(ResourceKind, String)>> {
        let networks = desired.networks.iter().filter(|one| one.external).map(|one| &one.spec.name);
        let volumes = desired.volumes.iter().map(|one| &one.spec.name);
        let containers = desired.services.iter().filter_map(|one| one.spec.compose.as_ref()?.container_name.as_ref());
        let mut all: Vec<_> = networks.map(|name| (ResourceKind::Network, name)).collect();
        all.extend(volumes.map(|name| (ResourceKind::Volume, name)));
        all.extend(containers.map(|name| (ResourceKind::Container, name)));
        let mut missing = BTreeSet::new();
        for (kind, name) in all {
            if !self.inner.images.has(kind, name).await? {
                missing.insert((kind, name.clone()));
            }
        }
        Some(missing)
    }

    /// Plans the changes without making any.
    pub(super) fn preview(&self, prepared: &PreparedUpRequest) -> Result<PreparedPlan, ControlError> {
        self.inner.store.view(|tables| plan(tables, &prepared.desired, &prepared.options, &prepared.known))
    }

    /// Refuses settings that the engine would reject after the old container is gone. In a cluster, another node may
    /// accept them.
    fn check_replacements(&self, planned: &PreparedPlan) -> Result<(), ControlError> {
        if self.inner.store.view(is_cluster) {
            return Ok(());
        }
        let recreates = planned.plan.steps.iter().filter(|step| step.action == PlanAction::Recreate);
        let keys: BTreeSet<&str> = recreates.filter_map(|step| step.service.as_deref()).collect();
        let specs = planned.writes.services.iter().map(|service| (revisions::key(&service.spec), &service.spec));
        let mut problems = Vec::new();
        for (key, spec) in specs.filter(|(key, _)| keys.contains(key)) {
            if let Err(error) = self.inner.images.check_settings(&spec.task.container) {
                problems.push(format!("service {key:?}: {error}"));
            }
        }
        if problems.is_empty() { Ok(()) } else { Err(ControlError::Invalid(problems)) }
    }

    /// Fetches the images of containers that will be created, so that nothing is stopped when an image cannot be
    /// fetched.
    pub(super) async fn fetch(
        &self,
        prepared: &mut PreparedUpRequest,
        events: &mpsc::Sender<ProjectEvent>,
    ) -> Result<(), ControlError> {
        let planned = self.preview(prepared)?;
        self.check_replacements(&planned)?;
        self.check_new_networks(&planned.writes).await?;
        for message in self.ignored_settings(&prepared.desired, &prepared.ignored_keys, &planned).await {
            let _ = events.send(ProjectEvent::Warning { message }).await;
        }
        let mut sent = prepared.known.sent_files.iter().flatten();
        if let Some((path, _)) = sent.find(|(_, files)| !prepared.known.file_images.contains_key(&files.image)) {
            return Err(ControlError::invalid(format!("the files of {path} have not arrived; run the command again")));
        }
        let mut wanted: BTreeMap<(String, Option<String>), PullPolicy> = BTreeMap::new();
        let makes =
            |step: &&PlanStep| matches!(step.action, PlanAction::Create | PlanAction::Recreate | PlanAction::Start);
        let steps = planned.plan.steps.iter().filter(makes);
        let made: BTreeSet<&str> = steps.filter_map(|step| step.service.as_deref()).collect();
        for service in &prepared.desired.services {
            let container = &service.spec.task.container;
            // Further replicas in a cluster get the image of the others, so scaling does not depend on the registry.
            let only_scales = prepared.options.no_recreate
                && prepared.options.pull.is_none()
                && self
                    .inner
                    .store
                    .view(|tables| is_cluster(tables) && tables.services().named(&service.spec.name).is_some());
            let policy = match prepared.options.pull.unwrap_or(container.pull) {
                PullPolicy::Always if only_scales || prepared.local.contains(&container.image) => PullPolicy::Missing,
                _ if prepared.pushed.contains(&container.image) && !prepared.local.contains(&container.image) => {
                    PullPolicy::Always
                }
                policy => policy,
            };
            let made = made.contains(service.key.as_str());
            let here = prepared.known.images.contains_key(&container.image) && container.platform.is_none()
                || prepared.outdated_names.contains(&container.image);
            if policy == PullPolicy::Always || (made && !here) {
                wanted.insert((container.image.clone(), container.platform.clone()), policy);
            }
        }
        let credentials = &prepared.credentials;
        let at_once = prepared.options.parallel.unwrap_or(Semaphore::MAX_PERMITS);
        let room = &Semaphore::new(at_once.clamp(1, Semaphore::MAX_PERMITS));
        let fetches = wanted.iter().map(|((image, platform), policy)| async move {
            let _turn = room.acquire().await;
            let wanted = RequiredImage {
                image,
                platform: platform.as_deref(),
                policy: *policy,
                credentials: credentials.get(image).map(String::as_str),
            };
            let fetched = self.inner.images.ensure(wanted, events).await;
            (image.clone(), fetched)
        });
        let mut problems = Vec::new();
        for (image, fetched) in join_all(fetches).await {
            let may_be_local = prepared.buildable.contains(&image) || prepared.pushed.contains(&image);
            match fetched {
                Ok(id) => {
                    if prepared.outdated_names.remove(&image) {
                        prepared.known.kept_images.remove(&image);
                    }
                    prepared.known.images.insert(image, id);
                }
                Err(error) if may_be_local && prepared.known.images.contains_key(&image) => {
                    let message = format!("using the local image {image}, as it cannot be pulled: {error}");
                    let _ = events.send(ProjectEvent::Warning { message }).await;
                }
                Err(error) if error.contains(&image) => problems.push(error),
                Err(error) => problems.push(format!("image {image}: {error}")),
            }
        }
        for name in &prepared.outdated_names {
            let message = outdated_names::warning(name, prepared.buildable.contains(name));
            let _ = events.send(ProjectEvent::Warning { message }).await;
        }
        for image in mounted_images(&prepared.desired) {
            let policy = prepared.options.pull.unwrap_or(PullPolicy::Missing);
            if policy == PullPolicy::Always || !prepared.known.images.contains_key(image) {
                let credentials = credentials.get(image).map(String::as_str);
                let wanted = RequiredImage { image, platform: None, policy, credentials };
                // The task's node may have an image that this one cannot get; otherwise the task reports the error.
                let fetched = self.inner.images.ensure(wanted, events).await;
                prepared.known.images.extend(fetched.map(|id| (image.to_owned(), id)));
            }
        }
        if let Some(confinement) = &prepared.known.confinement {
            let used = prepared.desired.services.iter().map(|service| service.spec.task.container.image.as_str());
            self.check_images(confinement, used.chain(mounted_images(&prepared.desired)).collect()).await?;
        }
        self.note_exposed_ports(&prepared.desired, &mut prepared.known).await;
        if problems.is_empty() { Ok(()) } else { Err(ControlError::Invalid(problems)) }
    }
}

/// Labels the volumes of a project behind a link with its path. Many applications call their link `current`, and after
/// `down` only the volumes can tell whose they are.
async fn note_link(project: &Project, desired: &mut DesiredProject) {
    let directory = project.working_dir.clone();
    if desired.volumes.is_empty() || !hoist_toolbox::blocking(move || directory.is_symlink()).await {
        return;
    }

    for volume in desired.volumes.iter_mut().filter(|volume| !volume.external) {
        volume
            .spec
            .labels
            .insert(hoist_proto::label::WORKING_DIR.to_owned(), project.working_dir.display().to_string());
    }
}

fn mounted_images(project: &DesiredProject) -> BTreeSet<&str> {
    project.services.iter().flat_map(|service| &service.spec.task.container.mounts).filter_map(Mount::image).collect()
}

fn is_name(name: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    name.bytes().next().is_some_and(plain) && name.bytes().all(|byte| plain(byte) || byte == b'-' || byte == b'_')
}
