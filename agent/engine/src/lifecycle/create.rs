//! Creates containers: their names, snapshots, volumes and records.

use std::{collections::BTreeMap, sync::Arc};

use hoist_proto::id::ContainerId;
use hoist_proto::label;
use hoist_proto::spec::{
    ContainerSpec, FileContent, Mount, NamespaceMode, NetworkMode, NetworkSpec, RestartPolicy, SeccompChoice,
};
use hoist_proto::unit::parse_bytes;
use hoist_toolbox::CleanUp;

use super::{job, labels, mounts};
use crate::cluster::{NewVolume, VolumeHolders};
use crate::container::{ContainerHandle, write_json};
use crate::inner::EngineInner;
use crate::model::{ContainerRemoveOptions, ContainerRunState, CreatedContainer, EffectiveConfig};
use crate::record::{ContainerRecord, PlannedMount, effective, initial_health, links};
use crate::spec::{capabilities, find_blocks, limits, seccomp};
use crate::{EngineError, Result};

/// The parts of a container created so far, to be removed if a later step fails.
#[derive(Default)]
struct CreateRollback {
    name: Option<String>,
    snapshot: bool,
    volumes: Vec<PlannedMount>,
    dir: bool,
}

impl EngineInner {
    pub(crate) async fn create(self: &Arc<Self>, spec: ContainerSpec) -> Result<CreatedContainer> {
        let created = self.create_to_start(spec).await?;
        let handle = self.registry.find(created.id.as_str())?;
        if let Err(error) = handle.wait_record_synced().await {
            self.remove_handle(&handle, ContainerRemoveOptions { force: true, volumes: true }).await?;
            return Err(error);
        }
        Ok(created)
    }

    /// Creates a container that the caller starts next: its record is still being synced, and the start waits for that.
    pub(crate) async fn create_to_start(self: &Arc<Self>, spec: ContainerSpec) -> Result<CreatedContainer> {
        let id = ContainerId::random();
        let mut made = CreateRollback::default();
        match self.create_all(&id, spec, &mut made).await {
            Ok(created) => Ok(created),
            Err(error) => {
                self.unmake(&id, made).await;
                Err(error)
            }
        }
    }

    pub(crate) fn check_settings(&self, mut spec: ContainerSpec) -> Result<()> {
        self.options.defaults.fill(&mut spec);
        crate::spec::check_limits(&spec, &self.options.cgroup_parent)?;
        check(&spec)?;
        self.choose_runtime(&mut spec)?;
        spec.mounts.iter().try_for_each(mounts::check)?;
        for (name, address) in spec.extra_hosts.iter().filter(|(_, address)| address != "host-gateway") {
            super::files::parse_extra_host(name, address)?;
        }
        // The image is not known here, and may provide the command.
        spec.command = Some(vec!["true".to_owned()]);
        effective(&spec, &Default::default(), &ContainerId::random(), "")?;
        check_limits_and_profiles(&spec)
    }

    pub(crate) async fn ignored_settings(&self, mut spec: ContainerSpec, planned: &[NetworkSpec]) -> Vec<String> {
        self.options.defaults.fill(&mut spec);

        // Errors are reported when the container is created.
        let mut warnings = check(&spec).unwrap_or_default();
        warnings.extend(crate::spec::check_limits(&spec, &self.options.cgroup_parent).unwrap_or_default());
        warnings.extend(self.ignored_network_settings(&spec, planned).await);
        warnings
    }

    async fn create_all(
        self: &Arc<Self>,
        id: &ContainerId,
        mut spec: ContainerSpec,
        made: &mut CreateRollback,
    ) -> Result<CreatedContainer> {
        let mut warnings = check(&spec)?;
        if !spec.ports.is_empty() || spec.publish_all {
            // A published port that cannot be reached looks fine otherwise, so the user needs a warning.
            warnings.extend(self.options.networks.warnings().await);
        }
        warnings.extend(self.ignored_network_settings(&spec, &[]).await);
        warnings.extend(mounts::api_socket::other_engine_warning(&spec, self.options.api_socket.as_deref()));
        self.choose_runtime(&mut spec)?;
        let wanted = platform(&spec)?;
        let image = self.options.images.get_for(&spec.image, wanted.as_ref()).await?;
        job::check_image_owner(&spec, &image)?;
        if wanted.is_none() {
            warnings.extend(hoist_image::Platform::host().warning(&image.config.platform()));
        }
        let others = self.check_others(&spec)?;
        self.check_fence(&spec, &others, &image).await?;
        let shared_name = match &spec.network_mode {
            // The other container's `/etc/hosts` is used, which resolves only that name.
            NetworkMode::Container(other) if spec.namespaces.uts != NamespaceMode::Host => {
                self.registry.find(other)?.record().effective.hostname.clone()
            }
            _ => hoist_toolbox::host_name(),
        };
        let effective = effective(&spec, &image.config.config, id, &shared_name)?;
        let default_init = self.options.defaults.init || super::isolation::needs_init(&spec, &effective);
        let effective = EffectiveConfig { default_init, ..effective };
        check_limits_and_profiles(&spec)?;
        self.pin_links(&mut spec)?;
        self.check_devices(&spec).await?;
        self.check_missing_paths(&spec).await?;
        // The scheduler has already placed a task on the node that has its volumes.
        if !spec.labels.contains_key(label::TASK) {
            for volume in spec.mounts.iter().filter_map(Mount::local_volume) {
                warnings.extend(self.check_new_volume(volume, NewVolume::Empty).await?);
                warnings.extend(self.data_of_other_engine(volume));
            }
        }
        let selinux = labels::choose(self, id, &spec)?;
        let name = self.registry.reserve(&spec.name, id)?;
        made.name = Some(name.clone());
        spec.name.clone_from(&name);

        self.options.images.prepare(id.as_str(), &image.id).await?;
        made.snapshot = true;
        if let Some(bytes) = storage_size(&spec.storage_options)? {
            self.options.images.limit_snapshot(id.as_str(), bytes).await?;
        }
        // A session keeps its container's own files, so the image's volumes stay among them.
        let image_volumes = if spec.labels.contains_key(label::SESSION) { &[] } else { &effective.volumes[..] };
        let mut planned = mounts::plan(self, id, &spec, image_volumes, &mut made.volumes)?;
        mounts::image::hold_all(self, id, &spec, &mut planned).await?;
        let dir = self.container_dir(id);
        fs_err::create_dir_all(&dir)?;
        made.dir = true;
        self.keep_files(id, &mut spec)?;

        let health = initial_health(&spec, &effective);
        let record = ContainerRecord {
            version: ContainerRecord::FORMAT_VERSION,
            id: id.clone(),
            name: name.clone(),
            created: self.options.clock.now(),
            image_id: image.id.to_string(),
            platform: "linux".into(),
            effective,
            mounts: planned,
            selinux,
            spec,
        };
        let state = ContainerRunState { health, ..ContainerRunState::default() };
        // A container that is removed when it stops does not have to survive a power failure.
        let durable = !record.spec.auto_remove;
        let handle = Arc::new(ContainerHandle::new(dir, self.run_dir(id), &self.states_dir(), record.clone(), state));
        // Not synced yet: if a power failure leaves only a part of the first record, the container is removed.
        write_json(&handle.record_path(), &record, false)?;
        if durable {
            handle.begin_record_sync().await;
        }
        self.registry.insert(handle.clone());
        self.publish(&handle, "create", &[]);
        Ok(CreatedContainer { id: id.clone(), warnings })
    }

    async fn unmake(&self, id: &ContainerId, made: CreateRollback) {
        self.selinux.release(id);
        if made.dir {
            std::fs::remove_dir_all(self.container_dir(id)).or_warn("remove a container's directory", id.as_str());
            std::fs::remove_dir_all(self.secrets.dir(id)).or_warn("remove a container's secrets", id.as_str());
        }
        mounts::release(self, id, &made.volumes, true);
        if made.snapshot {
            self.options.images.remove_snapshot(id.as_str()).await.or_warn("remove a container's files", id.as_str());
        }
        if let Some(name) = made.name {
            self.registry.release_name(&name, id);
        }
    }

    /// Refuses to create an empty volume whose data is on another node; warns if the managers cannot be asked.
    pub(crate) async fn check_new_volume(&self, name: &str, content: NewVolume) -> Result<Option<String>> {
        let Some(cluster) = self.cluster_data().filter(|_| self.options.volumes.inspect(name).is_err()) else {
            return Ok(None);
        };
        match cluster.volume_holders(name).await {
            Ok(VolumeHolders { lost_with: Some(node), .. }) if content == NewVolume::Empty => {
                Err(EngineError::Conflict(format!(
                    "volume {name} was on node {node}, and no node has it now: restore it, or start empty with \
                     \"hoist volume forget {name}\""
                )))
            }
            Ok(VolumeHolders { nodes, .. }) if nodes.is_empty() => Ok(None),
            Ok(VolumeHolders { nodes, .. }) => Err(EngineError::Conflict(format!(
                "volume {name} is on node {}, not on this machine: run the command there or as a job (hoist job submit), or \
             create an empty volume here with \"hoist volume create {name}\"",
                nodes.join(", ")
            ))),
            Err(why) => {
                Ok(Some(format!("volume {name} is created empty, although another node may have its data: {why}")))
            }
        }
    }

    /// Records the runtime's name, so that a new default does not affect this container.
    fn choose_runtime(&self, spec: &mut ContainerSpec) -> Result<()> {
        let runtimes = self.runtimes();
        let name = spec.runtime.as_deref().filter(|name| !name.is_empty()).unwrap_or(runtimes.default_name());
        if runtimes.find(name)?.is_some() && spec.init.unwrap_or(self.options.defaults.init) {
            return Err(EngineError::InvalidParameter(format!(
                "an init process is only supported by runtime \"hoist\", not by {name:?}"
            )));
        }
        spec.runtime = Some(name.to_owned());
        Ok(())
    }

    /// Checks that the containers that this one refers to exist.
    fn check_others<'a>(&self, spec: &'a ContainerSpec) -> Result<Vec<&'a str>> {
        let namespaces = &spec.namespaces;
        let modes = [&namespaces.pid, &namespaces.ipc, &namespaces.uts];
        let mut others: Vec<&str> = modes
            .iter()
            .filter_map(|mode| match mode {
                NamespaceMode::Container(name) => Some(name.as_str()),
                _ => None,
            })
            .collect();
        if let NetworkMode::Container(name) = &spec.network_mode {
            others.push(name);
        }
        for (_, name) in links(spec) {
            let missing = |error| EngineError::InvalidParameter(format!("could not get container for {name}: {error}"));
            self.registry.find(name).map_err(missing)?;
        }
        others.extend(spec.volumes_from.iter().map(|other| other.split(':').next().unwrap_or(other)));
        // Not `NoSuchContainer`: to clients, that would mean that the image is missing.
        let missing = |error: EngineError| match error {
            EngineError::NoSuchContainer(_) => EngineError::InvalidParameter(error.to_string()),
            error => error,
        };
        others.iter().try_for_each(|name| self.registry.find(name).map(drop).map_err(missing))?;

        others.extend(spec.links.iter().map(|link| link.split(':').next().unwrap_or(link)));
        Ok(others)
    }

    /// Stores the contents of files: secrets in memory only, configs beside the record. The saved spec has no contents.
    fn keep_files(&self, id: &ContainerId, spec: &mut ContainerSpec) -> Result<()> {
        for (index, file) in spec.files.iter_mut().enumerate() {
            match &mut file.content {
                FileContent::Inline(bytes) => {
                    let dir =
                        if file.secret { self.secrets.create_dir(id)? } else { self.container_dir(id).join("files") };
                    fs_err::create_dir_all(&dir)?;
                    hoist_toolbox::AtomicWrite::PUBLIC
                        .durable(!file.secret)
                        .write(&dir.join(format!("{index}.content")), bytes)?;
                    bytes.clear();
                }
                FileContent::HostPath(path) => {
                    if let Err(error) = std::fs::metadata(&*path) {
                        return Err(EngineError::InvalidParameter(format!(
                            "cannot read file {path} of {:?}: {error}",
                            file.source
                        )));
                    }
                }
                FileContent::Stored(stored) => {
                    return Err(EngineError::InvalidParameter(format!("the content of {stored:?} is missing")));
                }
            }
        }
        Ok(())
    }
}

/// Reports invalid limits, profiles and log settings at creation, not at the first start.
fn check_limits_and_profiles(spec: &ContainerSpec) -> Result<()> {
    limits(&spec.resources, spec.oom_kill_disable, &find_blocks(&spec.resources))?;
    let capabilities = capabilities(&spec.security)?;
    if spec.security.seccomp != SeccompChoice::Default {
        seccomp(&spec.security.seccomp, spec.security.privileged, &capabilities)?;
    }
    crate::logging::check(&spec.logging)?;
    Ok(())
}

/// Parses the only supported storage option: the maximum size of a container's own files, in bytes.
fn storage_size(options: &BTreeMap<String, String>) -> Result<Option<u64>> {
    let refuse = |why: String| Err(EngineError::InvalidParameter(why));
    let mut size = None;
    for (option, value) in options {
        if !option.eq_ignore_ascii_case("size") {
            return refuse(format!("storage option {option:?} is not supported: the only option is \"size\""));
        }
        match parse_bytes(value) {
            Ok(0) => return refuse("storage option size must be greater than zero".into()),
            Ok(bytes) => size = Some(bytes),
            Err(error) => return refuse(format!("storage option size: {error}")),
        }
    }
    Ok(size)
}

/// Parses the requested platform.
fn platform(spec: &ContainerSpec) -> Result<Option<hoist_image::Platform>> {
    let wanted = spec.platform.as_deref().filter(|wanted| !wanted.is_empty()).map(str::parse).transpose();
    wanted.map_err(|error: hoist_image::PlatformError| EngineError::InvalidParameter(error.to_string()))
}

/// Validates everything that can be checked from the spec alone. Returns warnings.
fn check(spec: &ContainerSpec) -> Result<Vec<String>> {
    let refuse = |why: String| Err(EngineError::InvalidParameter(why));
    let mut warnings = crate::logging::ignored_options(&spec.logging);
    storage_size(&spec.storage_options)?;
    if spec.auto_remove && spec.restart != RestartPolicy::No {
        return refuse("can't create 'AutoRemove' container with restart policy".into());
    }
    let namespaces = &spec.namespaces;
    if let NamespaceMode::Private | NamespaceMode::Shareable | NamespaceMode::None | NamespaceMode::Container(_) =
        &namespaces.user
    {
        return refuse("invalid user namespace mode: only \"host\" is supported".into());
    }
    if let NamespaceMode::Container(_) | NamespaceMode::Shareable | NamespaceMode::None = &namespaces.cgroup {
        return refuse("cgroup namespace mode must be \"host\" or \"private\"".into());
    }
    for (kind, mode) in [("pid", &namespaces.pid), ("uts", &namespaces.uts)] {
        if let NamespaceMode::Shareable | NamespaceMode::None = mode {
            return refuse(format!("invalid {kind} mode"));
        }
    }
    if namespaces.uts == NamespaceMode::Host && spec.hostname.as_deref().is_some_and(|name| !name.is_empty()) {
        return refuse("conflicting options: hostname and the UTS mode".into());
    }
    if let NetworkMode::Container(_) = &spec.network_mode {
        let conflict = |what: &str| format!("conflicting options: {what} and the network mode \"container\"");
        if spec.hostname.as_deref().is_some_and(|name| !name.is_empty()) {
            return refuse(conflict("hostname"));
        }
        if !spec.ports.is_empty() || spec.publish_all {
            return refuse(conflict("port publishing"));
        }
        if !spec.extra_hosts.is_empty() {
            return refuse(conflict("custom host-to-IP mapping"));
        }
        if !spec.dns.is_empty() {
            return refuse(conflict("dns"));
        }
    }
    if matches!(spec.network_mode, NetworkMode::Host | NetworkMode::None) && !spec.ports.is_empty() {
        warnings.push("Published ports are discarded when using host or none network mode".into());
    }
    if spec.security.seccomp == SeccompChoice::Unconfined && spec.security.no_new_privileges {
        tracing::debug!(container = %spec.name, "the container has no seccomp filter");
    }
    if let Some(size) = spec.hostname.as_ref().map(String::len).filter(|len| *len > 63) {
        return refuse(format!("invalid hostname: it has {size} characters, but the maximum is 63"));
    }
    for hook in spec.post_start.iter().chain(&spec.pre_stop) {
        if hook.command.is_empty() {
            return refuse("a hook has no command".into());
        }
    }
    Ok(warnings)
}
