//! Prepares everything that a container needs before it can start: networks, volumes, secrets, the image, and the
//! container itself. An existing container with the same definition is reused.

use std::{net::IpAddr, sync::Arc};

use hoist_engine::{EngineError, ErrorKind};
use hoist_image::{ImageId, Platform};
use hoist_proto::{
    label,
    spec::{ContainerSpec, FileContent, FileMount, NetworkAttachment, PullPolicy, Task, TaskState},
};
use hoist_toolbox::chain;

use super::{
    EngineMachine, anonymous_volumes::take_over, devices, image_sources::WantedImage, labels, mesh::mesh_attachment,
    pull::PullProgressReporter, resources::has_ipv6, template::TemplateValues,
};
use crate::task::{Containers, PrepareError, PrepareRequest, TaskContainer};

impl EngineMachine {
    pub(super) async fn create(&self, order: &PrepareRequest) -> Result<TaskContainer, PrepareError> {
        let task = &order.task;
        self.check_task_data(task).await?;

        let mesh = task.mesh().and_then(|given| order.networks.iter().find(|network| network.id == given.network));
        let mesh = mesh.map(|network| network.spec.name.clone());
        for network in &order.networks {
            self.ensure_network(network).await?;
        }
        let values = template_values(task);
        for mut volume in order.volumes.iter().cloned() {
            if volume.spec.name.contains("{{") {
                // Each task has its own volume. A missing one is created even if it is declared as external, because
                // the name depends on the task.
                volume.spec.name = values.expand(&volume.spec.name)?;
                volume.external = false;
            }
            self.inner.resources.ensure_volume(&volume).await?;
        }
        order.check()?;
        if let Some(id) = self.present(task).await? {
            self.inner.handover.forget(task);
            self.restore_secrets_of(&id, task)?;
            return Ok(self.watch(id, task));
        }
        let id = self.fetch(order).await?;
        while_wanted(order, self.fetch_mounted_images(task)).await?.map_err(PrepareError::NoImage)?;
        order.check()?;
        let mut spec = task.spec.container.clone();
        spec.image = id.unwrap_or(spec.image);
        spec.name.clone_from(&task.name);
        labels::add_task_labels(&mut spec.labels, task);
        if task.project.is_some()
            && let Ok(image) = self.inner.engine.images().get(&spec.image).await
        {
            spec.labels.insert(label::IMAGE.to_owned(), image.id.to_string());
        }
        devices::bind(&mut spec, task);
        take_addresses(&mut spec, task);
        if task.spec.files_on.is_some() && task.spec.files_on != task.node {
            // Do not create missing host paths: if the files are on another node, an empty directory in their place
            // would hide the error.
            spec.mounts.iter_mut().for_each(|mount| mount.create_host_path = false);
        }
        if let Some((mesh, given)) = mesh.zip(task.mesh()) {
            // Every node forwards the meshed ports over the mesh's network, so this node does not publish them itself.
            spec.ports.retain(|port| !port.is_meshed());
            spec.networks.push(mesh_attachment(task, mesh, given));
        }
        spec.pull = PullPolicy::Missing;
        if let Some(target) = self.route_target(task) {
            spec.probes.get_or_insert_default().route = Some(target);
        }
        let left = [self.claimed_anonymous_volumes(task), self.inner.handover.get(task)].concat();
        if task.spec.renew_anon_volumes {
            self.give_up_anonymous_volumes(task).await;
        } else if !left.is_empty() {
            let image = self.inner.engine.images().get(&spec.image).await.map_err(|error| chain(&error))?;
            take_over(&mut spec, &image.config.config.volumes, left);
        }
        // In projects and jobs, users may write braces that are not Hoist templates.
        let strictly = task.project.is_none() && !spec.labels.contains_key(label::JOB);
        values.fill(&mut spec, strictly)?;
        self.fill_files(&mut spec, &values)?;
        self.equip_script(&mut spec).await;
        self.name_interfaces(&mut spec).await?;
        say_where_it_runs(&mut spec, task);
        match self.inner.engine.create(spec).await {
            Ok(created) => {
                self.inner.handover.forget(task);
                for warning in created.warnings {
                    tracing::warn!(task = %task.id, "{warning}");
                }
                if let Ok(container) = self.inner.engine.inspect(created.id.as_str()).await {
                    self.note_release(task, &container.image_id, false);
                    container.image_id.parse().iter().for_each(|id| self.inner.engine.images().touch_cached(id));
                }
                Ok(self.watch(created.id.to_string(), task))
            }
            Err(error) => {
                let lacks_devices = matches!(error, EngineError::Device(_));
                Err(PrepareError::Failed { why: chain(&error), lacks_devices })
            }
        }
    }

    /// Returns the task's container if it exists. Removes an outdated one of the same service or project.
    async fn present(&self, task: &Task) -> Result<Option<String>, String> {
        let engine = &self.inner.engine;
        if let Some(id) = &task.adopted
            && engine.inspect(id).await.is_ok()
        {
            return Ok(Some(id.clone()));
        }

        let name = &task.name;
        let found = match self.inspect_namesake(task).await {
            Ok(found) if found.name == *name => found,
            Ok(_) => return Ok(None),
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(chain(&error)),
        };
        let label = |key: &str| found.effective.labels.get(key).map(String::as_str);
        let same = label(label::TASK_SERVICE) == Some(task.service.as_str())
            && label(label::SPEC_HASH) == Some(task.spec_hash.as_str());
        if same
            && has_addresses(&found.spec, task)
            && devices::has_task_devices(&found.spec, task)
            && self.has_claimed_data(&found, task)
        {
            return Ok(Some(found.id.to_string()));
        }
        let same_project = task.project.is_some() && label(label::PROJECT) == task.project.as_deref();
        if !same_project && label(label::TASK_SERVICE) != Some(task.service.as_str()) {
            return Err(format!("the name {name:?} is in use by container {}", found.id.short()));
        }
        let old = found.id.to_string();
        let gone = match self.stop(&old, task).await {
            Ok(()) => self.remove(&old, task).await,
            Err(error) => Err(error),
        };
        gone.map_err(|error| format!("cannot remove the outdated container {name}: {error}"))?;
        Ok(None)
    }

    /// Pulls the image if it is missing or the policy requires it. Returns its id if the name refers to another image.
    async fn fetch(&self, order: &PrepareRequest) -> Result<Option<String>, PrepareError> {
        let task = &order.task;
        let container = &task.spec.container;
        if container.run_as.as_ref().is_some_and(|run_as| run_as.node_files) {
            self.ensure_node_image().await?;
            return Ok(None);
        }
        let images = self.inner.engine.images().clone();
        if let Some(deployed) = task.deployed_image.as_deref() {
            if let Ok(image) = images.get(deployed).await {
                let has_name = images.get(&container.image).await.is_ok_and(|named| named.id == image.id);
                return Ok((!has_name).then(|| image.id.to_string()));
            }
            tracing::warn!(
                task = task.name,
                deployed,
                "this node lacks the deployed image; looking up {}",
                container.image
            );
        }

        let there = if container.platform.is_none() { images.get(&container.image).await.ok() } else { None };
        let id = task.spec.image.as_ref().filter(|_| container.platform.is_none());
        let id: Option<ImageId> = id.and_then(|image| image.id.parse().ok());
        let here = there.as_ref().is_some_and(|image| id.as_ref().is_none_or(|id| image.id == *id));
        if here && container.pull != PullPolicy::Always {
            return Ok(None);
        }
        // The image has been rebuilt: the name stays with the new image, and the task refers to its own image by id.
        if let Some(id) = id.as_ref().filter(|_| there.is_some() && !here)
            && images.get(&id.to_string()).await.is_ok()
        {
            return Ok(Some(id.to_string()));
        }
        let is_new = there.is_none();
        let platform: Option<Platform> =
            container.platform.as_deref().map(str::parse).transpose().map_err(|error| chain(&error))?;
        let reporter = PullProgressReporter::new(self.inner.progress.clone(), task.id.clone(), container.image.clone());
        let wanted = WantedImage { task, mounted: None, platform, progress: Arc::new(reporter) };

        let fetched = while_wanted(order, self.fetch_image(wanted)).await?;
        let image = fetched.map_err(|error| PrepareError::NoImage(chain(&error)))?;
        self.note_release(task, &image.id.to_string(), is_new);
        // A copy from another node has a manifest of its own, so a name with a digest may not find it.
        Ok(images.get(&container.image).await.is_err().then(|| image.id.to_string()))
    }

    /// Restores the secrets of a task's container after a reboot has erased them.
    pub(super) fn restore_secrets_of(&self, container: &str, task: &Task) -> Result<(), String> {
        let engine = &self.inner.engine;
        if !engine.lacks_secrets(container).map_err(|error| chain(&error))? {
            return Ok(());
        }
        let (mut spec, values) = (task.spec.container.clone(), template_values(task));
        values.fill(&mut spec, false)?;
        self.fill_files(&mut spec, &values)?;
        engine.restore_secrets(container, &spec.files).map_err(|error| chain(&error))
    }

    /// Replaces references to stored secrets and configs with their content.
    fn fill_files(&self, spec: &mut ContainerSpec, values: &TemplateValues<'_>) -> Result<(), String> {
        let stored = |file: &FileMount| match &file.content {
            FileContent::Stored(id) => self.inner.records.file(id),
            FileContent::Inline(_) | FileContent::HostPath(_) => None,
        };
        let given = spec.clone();
        let functions = |name: &str, argument: &str| match name {
            "env" => given
                .env
                .iter()
                .find_map(|variable| variable.split_once('=').filter(|(key, _)| *key == argument))
                .map(|(_, value)| value.to_owned()),
            kind => {
                let mut files = given.files.iter().filter(|file| file.secret == (kind == "secret"));
                // A relative target has been made absolute.
                let directory = if kind == "secret" { "/run/secrets/" } else { "/" };
                let is_target = |target: &str| target == argument || target.strip_prefix(directory) == Some(argument);
                let file = files.find(|file| file.source == argument || is_target(&file.target))?;
                stored(file).and_then(|(bytes, _)| String::from_utf8(bytes).ok())
            }
        };
        let templates = values.with_functions(&functions);
        for file in &mut spec.files {
            if !matches!(file.content, FileContent::Stored(_)) {
                continue;
            }
            let kind = if file.secret { "secret" } else { "config" };
            let (mut bytes, templated) =
                stored(file).ok_or_else(|| format!("{kind} {:?} is not known to the node", file.source))?;
            if templated {
                let text = String::from_utf8(bytes)
                    .map_err(|_| format!("{kind} {:?} is a template, but not valid UTF-8", file.source))?;
                let filled = templates.expand(&text);
                bytes = filled.map_err(|why| format!("{kind} {:?}: {why}", file.source))?.into_bytes();
                // The result may contain one of the task's secrets, so it must not reach the disk either.
                if !file.secret && given.files.iter().any(|other| other.secret) {
                    (file.target, file.secret) = (file.path(), true);
                }
            }
            file.content = FileContent::Inline(bytes);
        }
        Ok(())
    }
}

/// Abandons work as soon as its task should no longer run.
async fn while_wanted<T>(order: &PrepareRequest, work: impl Future<Output = T>) -> Result<T, PrepareError> {
    let mut wanted = order.wanted.clone();
    tokio::select! {
        biased;
        done = work => Ok(done),
        _ = wanted.wait_for(|task| task.desired > TaskState::Running) => Err(PrepareError::Unwanted),
    }
}

fn template_values(task: &Task) -> TemplateValues<'_> {
    let hostname = rustix::system::uname().nodename().to_string_lossy().into_owned();
    TemplateValues::new(task, hostname, super::describe::architecture().to_owned())
}

/// Sets the addresses and names that the cluster has assigned to the task.
fn take_addresses(spec: &mut ContainerSpec, task: &Task) {
    for (id, attachment) in task.spec.networks.iter().zip(&mut spec.networks) {
        let Some(given) = task.addresses.iter().find(|given| given.network == *id) else { continue };
        for address in &given.addresses {
            match address {
                IpAddr::V4(v4) => attachment.ipv4 = Some(*v4),
                IpAddr::V6(v6) => attachment.ipv6 = Some(*v6),
            }
        }
        attachment.aliases.clone_from(&given.names);
    }
}

/// Returns whether an existing container already has the task's addresses.
fn has_addresses(there: &ContainerSpec, task: &Task) -> bool {
    let mut wanted = ContainerSpec { networks: task.spec.container.networks.clone(), ..ContainerSpec::default() };
    take_addresses(&mut wanted, task);
    if let Some(mesh) = task.mesh() {
        let has = |address: &IpAddr| {
            let of = |a: &NetworkAttachment| {
                a.ipv4.map(IpAddr::V4) == Some(*address) || a.ipv6.map(IpAddr::V6) == Some(*address)
            };
            there.networks.iter().any(of) || address.is_ipv6() && !has_ipv6()
        };
        if !mesh.addresses.iter().all(has) {
            return false;
        }
    }
    let mut pairs = task.spec.networks.iter().zip(wanted.networks.iter().zip(&there.networks));
    pairs.all(|(id, (wanted, there))| {
        let given = task.addresses.iter().any(|given| given.network == *id);
        !given || (wanted.ipv4, wanted.ipv6) == (there.ipv4, there.ipv6)
    })
}

/// Sets environment variables with the names of the service, task and node, unless the definition sets them.
fn say_where_it_runs(spec: &mut ContainerSpec, task: &Task) {
    let service = spec.labels.get(label::SERVICE).map_or(task.service_name.as_str(), String::as_str).to_owned();
    let node = hoist_toolbox::host_name();
    let lasting_name =
        spec.name.rsplit_once('-').filter(|_| task.has_interim_name).map_or(&*spec.name, |(name, _)| name);
    for (name, value) in [("HOIST_SERVICE", service), ("HOIST_TASK", lasting_name.to_owned()), ("HOIST_NODE", node)] {
        let said = spec.env.iter().any(|variable| variable.split('=').next() == Some(name));
        if !said {
            spec.env.push(format!("{name}={value}"));
        }
    }
}
