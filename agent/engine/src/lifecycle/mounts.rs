//! A container's mounts: planned once at its creation, prepared at each start.

pub(crate) mod api_socket;
pub(super) mod image;
mod sent_code;

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use hoist_proto::id::ContainerId;
use hoist_proto::spec::{ClaimHolders, ContainerSpec, DeletionCause, Mount, MountKind, VolumeSpec};
use hoist_toolbox::blocking;

use super::fence;
use super::isolation::NodeTmp;
use super::run_as::{self, OpenedMountSource};
use crate::events::{EventActor, PendingEvent};
use crate::inner::EngineInner;
use crate::model::MountPoint;
use crate::record::{ContainerRecord, PlannedMount};
use crate::rootfs::LayerUnion;
use crate::spec::{BindOptions, ReadyMount, check_propagation};
use crate::{EngineError, Result};

/// Plans all mounts of a new container: its own, those of other containers (`volumes_from`), and a volume for each path
/// that the image declares. Creates and acquires the volumes; `acquired` lists them, even if the call fails.
pub(super) fn plan(
    engine: &EngineInner,
    id: &ContainerId,
    spec: &ContainerSpec,
    image_volumes: &[String],
    acquired: &mut Vec<PlannedMount>,
) -> Result<Vec<PlannedMount>> {
    let mut mounts = Vec::new();
    for mount in &spec.mounts {
        check(mount)?;
        if mounts.iter().any(|other: &Mount| same(&other.target, &mount.target)) {
            return Err(EngineError::InvalidParameter(format!("duplicate mount point: {}", mount.target)));
        }
        mounts.push(mount.clone());
    }
    let mut planned = Vec::new();
    // The last container that has a mount at a path provides it.
    for other in spec.volumes_from.iter().rev() {
        let (name, mode) = other.split_once(':').unwrap_or((other, ""));
        if !matches!(mode, "" | "ro" | "rw") {
            return Err(EngineError::InvalidParameter(format!("invalid mode {mode:?} of volumes-from {other:?}")));
        }
        for theirs in &engine.registry.find(name)?.record().mounts {
            if mounts.iter().any(|mount| same(&mount.target, &theirs.mount.target)) {
                continue;
            }
            let mut mount = theirs.mount.clone();
            mount.read_only |= mode == "ro";
            mounts.push(mount);
        }
    }
    for target in image_volumes {
        if !mounts.iter().any(|mount| same(&mount.target, target)) {
            mounts.push(Mount { target: target.clone(), ..Mount::default() });
        }
    }
    for mut mount in mounts {
        let mut anonymous = false;
        if mount.kind == MountKind::Bind {
            check_data_root_propagation(&engine.options.data_root, &mut mount)?;
        }
        if mount.kind == MountKind::Volume {
            let name = mount.source.as_deref().unwrap_or_default();
            anonymous = name.is_empty();
            let there = !anonymous && engine.options.volumes.inspect(name).is_ok();
            let volume = engine.options.volumes.ensure(VolumeSpec {
                name: mount.source.clone().unwrap_or_default(),
                driver: mount.driver.clone().unwrap_or_default(),
                driver_options: mount.driver_options.clone(),
                labels: mount.labels.clone(),
            })?;
            mount.source = Some(volume.name.clone());
            let entry = PlannedMount { mount: mount.clone(), anonymous, image: None };
            engine.options.volumes.acquire(&volume.name, id.as_str())?;
            if !there {
                engine.events.publish("volume", "create", actor(&volume.name, &[]));
            }
            acquired.push(entry);
        }
        planned.push(PlannedMount { mount, anonymous, image: None });
    }
    Ok(planned)
}

fn same(one: &str, other: &str) -> bool {
    one.trim_end_matches('/') == other.trim_end_matches('/')
}

pub(super) fn check(mount: &Mount) -> Result<()> {
    let refuse = |why: String| Err(EngineError::InvalidParameter(format!("invalid mount config: {why}")));
    let source = mount.source.as_deref().unwrap_or_default();
    if !mount.target.starts_with('/') {
        return refuse(format!("mount path {:?} must be absolute", mount.target));
    }
    if mount.target.split('/').all(|part| matches!(part, "" | "." | "..")) {
        return refuse(format!("mount path {:?} can't be the root", mount.target));
    }
    check_propagation(mount.propagation.as_deref().unwrap_or_default())?;
    if let Some(mode) = mount.recursive.as_deref()
        && !matches!(mode, "" | "enabled" | "disabled" | "writable" | "readonly")
    {
        return refuse(format!("bind recursive mode {mode:?} is unknown"));
    }
    match mount.kind {
        MountKind::Bind if !source.starts_with('/') => refuse(format!("bind source {source:?} must be absolute")),
        MountKind::Bind if lacks_source(mount) => Err(EngineError::InvalidParameter(format!(
            "invalid mount config for type \"bind\": bind source path does not exist: {source}"
        ))),
        MountKind::Image if source.is_empty() => refuse("an image mount needs an image".into()),
        MountKind::Npipe | MountKind::Cluster => refuse(format!("mount type {:?} is not supported", mount.kind)),
        _ => Ok(()),
    }
}

/// Returns whether a mount needs a path of the host that does not exist, and that a start would not create.
pub(super) fn lacks_source(mount: &Mount) -> bool {
    let source = Path::new(mount.source.as_deref().unwrap_or_default());
    mount.kind == MountKind::Bind && !mount.create_host_path && !source.exists() && !api_socket::is_requested(mount)
}

/// Checks the propagation of a mount that includes the engine's own directories. The container must follow unmounts
/// there, or the unmounted directories could not be removed.
fn check_data_root_propagation(data: &Path, mount: &mut Mount) -> Result<()> {
    let source = Path::new(mount.source.as_deref().unwrap_or_default());
    if !source.starts_with(data) && !data.starts_with(source) {
        return Ok(());
    }
    match mount.propagation.as_deref().unwrap_or_default() {
        "" => mount.propagation = Some("rslave".into()),
        "rslave" | "rshared" => {}
        other => {
            return Err(EngineError::InvalidParameter(format!(
                "invalid mount config: must use either propagation mode \"rslave\" or \"rshared\" when mount source is \
                 within the daemon root, or holds it: {} is mounted with {other:?}, and the daemon root is {}",
                source.display(),
                data.display()
            )));
        }
    }
    Ok(())
}

/// Releases the container's volumes; with `remove`, also removes the anonymous ones.
pub(super) fn release(engine: &EngineInner, id: &ContainerId, mounts: &[PlannedMount], remove: bool) {
    for planned in mounts {
        let Some(name) = planned.mount.source.as_deref().filter(|_| planned.mount.kind == MountKind::Volume) else {
            continue;
        };
        engine.options.volumes.release(name, id.as_str());
        if remove && planned.anonymous {
            match engine.options.volumes.delete(name, DeletionCause::Container, &ClaimHolders::none()) {
                Ok(()) => engine.events.publish("volume", "destroy", actor(name, &[])),
                Err(error) => tracing::debug!(volume = name, error = %error, "cannot remove an anonymous volume"),
            }
        }
    }
}

/// Returns the event actor for a volume. All volumes have the same driver.
fn actor(name: &str, more: &[(&str, &str)]) -> EventActor {
    let attributes = std::iter::once(&("driver", "local")).chain(more);
    EventActor {
        id: name.to_owned(),
        attributes: attributes.map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect(),
    }
}

/// Unmounts the file systems of volumes once the container has stopped. Returns the events to publish.
pub(super) fn unmount(engine: &EngineInner, record: &ContainerRecord) -> Vec<PendingEvent> {
    let mut told = Vec::new();
    let mut held = BTreeSet::new();
    for planned in record.mounts.iter().filter(|planned| planned.mount.kind == MountKind::Volume) {
        let name = planned.mount.source.as_deref().unwrap_or_default();
        match engine.options.volumes.unmount(name, record.id.as_str()) {
            Ok(true) => drop(held.insert(name)),
            Ok(false) => {}
            Err(error) => tracing::warn!(volume = name, %error, "cannot unmount a volume"),
        }
        if held.contains(name) {
            told.push(("volume", "unmount", actor(name, &[("container", record.id.as_str())])));
        }
    }
    told
}

/// The container whose mounts are prepared.
#[derive(Clone, Copy)]
pub(super) struct SourceContext<'a> {
    pub engine: &'a EngineInner,
    pub record: &'a ContainerRecord,
    /// The container's current files.
    pub root: &'a LayerUnion,
    pub image: &'a LayerUnion,
    /// Whether the container has been started before.
    pub has_run: bool,
}

impl SourceContext<'_> {
    /// Makes all sources available. Also returns what must stay open until the container runs.
    pub(super) async fn prepare_all(self) -> Result<(Vec<ReadyMount>, Vec<OpenedMountSource>)> {
        let Self { record, root, .. } = self;
        let (mut mounts, mut opened) = (Vec::new(), Vec::new());
        for planned in &record.mounts {
            mounts.extend(self.prepare(planned, &mut opened).await?);
        }
        if let Some(person) = &record.spec.run_as {
            if person.node_files {
                for dir in run_as::open_node_files(record, person, NodeTmp::of(self.engine, record, person)).await? {
                    // Directories that the node mounts later, such as homes on demand, must appear in the job too.
                    mounts.push(dir.mount(BindOptions {
                        recursive: true,
                        propagation: "rslave".into(),
                        ..BindOptions::default()
                    })?);
                    opened.push(dir);
                }
            }
            mounts.extend(run_as::open_home(record, person, root, &mut opened).await);
            run_as::check(record, root, &opened)?;
        }
        Ok((mounts, opened))
    }

    /// Makes one source available, and fills an empty volume from the image.
    pub(super) async fn prepare(
        self,
        planned: &PlannedMount,
        opened: &mut Vec<OpenedMountSource>,
    ) -> Result<Option<ReadyMount>> {
        let Self { engine, record, root, image, has_run } = self;
        let mount = &planned.mount;
        let source = mount.source.clone().unwrap_or_default();
        let target = mount.target.clone();
        Ok(Some(match mount.kind {
            MountKind::Volume => {
                let volumes = &engine.options.volumes;
                let mut path = volumes.mount(&source, record.id.as_str())?;
                let seen = [
                    ("container", record.id.as_str()),
                    ("destination", &target),
                    ("propagation", mount.propagation.as_deref().unwrap_or_default()),
                    ("read/write", if mount.read_only { "false" } else { "true" }),
                ];
                engine.events.publish("volume", "mount", actor(&source, &seen));
                // Containers that copy nothing wait here too, so that they never see a partly populated volume.
                let (store, name) = (volumes.clone(), source.clone());
                let subpath = mount.subpath.clone().filter(|sub| !sub.is_empty());
                let first = blocking(move || store.first_copy(&name, subpath.as_deref())).await?;
                // A volume that the container has emptied stays empty, but a tmpfs is new at each start.
                let is_tmpfs = || {
                    volumes
                        .inspect(&source)
                        .is_ok_and(|volume| volume.options.get("type").is_some_and(|kind| kind == "tmpfs"))
                };
                // An earlier start may have created the mount point, whose owner and mode must not become the volume's.
                let has_source = || root.is_dir(&target) && (!has_run || is_tmpfs() && image.is_dir(&target));
                if let Some(first) = first.filter(|_| !mount.no_copy && has_source()) {
                    super::first_contents::populate(engine, record, mount, first).await?;
                }
                if let Some(sub) = mount.subpath.as_deref().filter(|sub| !sub.is_empty()) {
                    let resolved = hoist_volume::subpath(&path, sub)?;
                    path = match &record.spec.fence {
                        None => resolved,
                        // Another container could put a link there before it is mounted.
                        Some(_) => {
                            let root = fs_err::canonicalize(&path)?;
                            let file =
                                fence::open_below(&root, resolved.strip_prefix(&root).unwrap_or(&resolved), false)?;
                            keep_open(OpenedMountSource::of_file(file, &source, &target), opened)
                        }
                    };
                }
                ReadyMount::Bind { source: path, target, options: bind_options(mount) }
            }
            MountKind::Bind => match record.spec.run_as.as_ref().filter(|run_as| !run_as.trusted.contains(&source)) {
                Some(run_as) => {
                    let file = OpenedMountSource::new(run_as, &source, &target, mount.create_host_path).await?;
                    let ready = file.mount(bind_options(mount))?;
                    opened.push(file);
                    ready
                }
                None if api_socket::is_requested(mount) && record.spec.run_as.is_none() => {
                    let source = api_socket::source(engine.options.api_socket.as_deref())?;
                    ReadyMount::Bind { source, target, options: bind_options(mount) }
                }
                None => match &record.spec.fence {
                    None => from_host(mount, source, target, root)?,
                    Some(fence) => {
                        let file = fence::open_listed(fence, &source, mount.create_host_path)?;
                        let source = keep_open(OpenedMountSource::of_file(file, &source, &target), opened);
                        ReadyMount::Bind { source, target, options: bind_options(mount) }
                    }
                },
            },
            MountKind::Tmpfs => {
                let mut options = tmpfs_options(mount);
                // Only the image counts here: a mount point that an earlier start has created must not decide the mode.
                if !image.is_dir(&target) && !options.iter().any(|option| option.starts_with("mode=")) {
                    options.push("mode=1777".into());
                }
                ReadyMount::Tmpfs { target, options }
            }
            MountKind::Image if mount.is_sent_code() => sent_code::prepare(self, planned).await?,
            MountKind::Image => image::prepare(engine, record, planned).await?,
            MountKind::Npipe | MountKind::Cluster => return Ok(None),
        }))
    }
}

/// Returns the path under which an opened source can be mounted, as long as `opened` lasts.
fn keep_open(source: OpenedMountSource, opened: &mut Vec<OpenedMountSource>) -> PathBuf {
    let path = source.path();
    opened.push(source);
    path
}

/// Returns the mount of a file or directory of the host, which is created if it is missing and the mount allows it.
fn from_host(mount: &Mount, source: String, target: String, root: &LayerUnion) -> Result<ReadyMount> {
    let path = PathBuf::from(&source);
    if !path.exists() {
        if !mount.create_host_path {
            return Err(EngineError::InvalidParameter(format!("bind source path does not exist: {source}")));
        }
        if root.is_file(&target) {
            return Err(EngineError::InvalidParameter(format!(
                "cannot mount {source} on {target}: {source} does not exist, and a directory created in its place could not \
                 cover {target}, which is a file in the image: create the file {source}"
            )));
        }
        fs_err::create_dir_all(&path)?;
    }
    Ok(ReadyMount::Bind { source: path, target, options: bind_options(mount) })
}

fn bind_options(mount: &Mount) -> BindOptions {
    let mode = mount.recursive.as_deref().unwrap_or_default();
    let recursive = mount.kind == MountKind::Bind && mode != "disabled";
    BindOptions {
        read_only: mount.read_only,
        recursive,
        read_only_recursive: mount.read_only && recursive && mode != "writable",
        propagation: mount.propagation.clone().unwrap_or_default(),
    }
}

fn tmpfs_options(mount: &Mount) -> Vec<String> {
    let mut options: Vec<String> = ["nosuid", "nodev"].map(str::to_owned).into();
    let own = &mount.tmpfs_options;
    let has = |word: &str| own.iter().any(|option| option == word);
    if !has("exec") {
        options.push("noexec".into());
    }
    options.retain(|option| match option.as_str() {
        "nosuid" => !has("suid"),
        "nodev" => !has("dev"),
        _ => true,
    });
    options.extend(own.iter().cloned());
    if let Some(size) = mount.tmpfs_size {
        options.push(format!("size={size}"));
    }
    if let Some(mode) = mount.tmpfs_mode {
        options.push(format!("mode={mode:o}"));
    }
    if mount.read_only {
        options.push("ro".into());
    }
    options
}

/// Returns the mounts as shown to users.
pub(crate) fn mount_points(engine: &EngineInner, record: &ContainerRecord) -> Vec<MountPoint> {
    let point = |PlannedMount { mount, anonymous, .. }: &PlannedMount| {
        let volume = (mount.kind == MountKind::Volume).then(|| mount.source.clone().unwrap_or_default());
        let source = match &volume {
            Some(name) => engine
                .options
                .volumes
                .inspect(name)
                .map(|volume| volume.mountpoint.display().to_string())
                .unwrap_or_default(),
            None => mount.source.clone().unwrap_or_default(),
        };
        let propagation = match (mount.kind, mount.propagation.as_deref()) {
            (_, Some(word)) if !word.is_empty() => word.to_owned(),
            (MountKind::Bind, _) => "rprivate".into(),
            _ => String::new(),
        };
        MountPoint {
            kind: mount.kind,
            driver: volume.is_some().then(|| "local".to_owned()),
            name: volume,
            source,
            target: mount.target.clone(),
            read_write: !mount.read_only && (mount.kind != MountKind::Image || mount.is_sent_code()),
            propagation,
            anonymous: *anonymous,
        }
    };
    record.mounts.iter().map(point).collect()
}
