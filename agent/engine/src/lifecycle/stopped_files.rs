//! Opens the files of a container that is not running, with its volumes and bind mounts in their places.

use std::os::fd::OwnedFd;
use std::path::Path;

use hoist_proto::spec::MountKind;
use hoist_runtime::file_tree::{FileTree, TreeBind, TreeSource};
use hoist_runtime::launch::Rootfs;
use hoist_toolbox::blocking;
use hoist_toolbox::rooted_path;

use super::mounts::{self, SourceContext};
use crate::container::ContainerHandle;
use crate::inner::EngineInner;
use crate::record::{ContainerRecord, PlannedMount};
use crate::rootfs::LayerUnion;
use crate::spec::ReadyMount;
use crate::{EngineError, Result};

/// Unmounts a container's volumes when dropped, even if the request is abandoned. An open tree has mounts of its own.
struct MountedVolumes<'a> {
    engine: &'a EngineInner,
    record: &'a ContainerRecord,
}

impl Drop for MountedVolumes<'_> {
    fn drop(&mut self) {
        for (kind, action, actor) in mounts::unmount(self.engine, self.record) {
            self.engine.events.publish(kind, action, actor);
        }
    }
}

/// Why a container's files are opened, with the path in the container.
#[derive(Clone, Copy)]
pub(crate) enum FileAccess<'a> {
    Stat,
    Read(&'a str),
    Write(&'a str),
}

impl FileAccess<'_> {
    /// Returns whether a copy would miss or misplace files without the mount at `target`.
    fn needs_mount(self, target: &str) -> bool {
        match self {
            // The response to `HEAD` has no room for a message, so the error is left to the copy that follows.
            Self::Stat => false,
            Self::Read(path) | Self::Write(path) => {
                let (path, target) = (rooted_path::absolute(path), rooted_path::absolute(target));
                Path::new(&path).starts_with(&target) || Path::new(&target).starts_with(&path)
            }
        }
    }
}

impl EngineInner {
    /// Fills the empty volumes of a new container from its image. Those that must be mounted first wait for its start.
    pub(crate) async fn fill_volumes(&self, name: &str) -> Result<()> {
        let handle = self.registry.find(name)?;
        let _op = handle.lock_operation().await?;
        let (record, volumes) = (handle.record(), &self.options.volumes);
        if handle.cell().state.started_at.is_some() {
            return Ok(());
        }
        for PlannedMount { mount, .. } in &record.mounts {
            let is_plain = |name: &String| volumes.inspect(name).is_ok_and(|volume| volume.options.is_empty());
            let is_filled = mount.kind == MountKind::Volume && !mount.no_copy && mount.subpath.is_none();
            let Some(volume) = mount.source.clone().filter(|name| is_filled && is_plain(name)) else { continue };
            let image = LayerUnion::new(self.options.images.snapshot(handle.id.as_str()).await?.lower);
            let store = volumes.clone();
            if image.is_dir(&mount.target)
                && let Some(first) = blocking(move || store.first_copy(&volume, None)).await?
            {
                super::first_contents::populate(self, &record, mount, first).await?;
            }
        }
        Ok(())
    }

    /// Returns the root of a stopped container's files; the caller holds `op`. A mount whose source is unavailable is
    /// left out, unless the access needs it.
    pub(crate) async fn open_stopped_files(&self, handle: &ContainerHandle, access: FileAccess<'_>) -> Result<OwnedFd> {
        let writable = matches!(access, FileAccess::Write(_));
        let record = &*handle.record();
        let _volumes = MountedVolumes { engine: self, record };
        let snapshot = self.options.images.snapshot(handle.id.as_str()).await?;
        let layers: Vec<_> = std::iter::once(snapshot.upper.clone()).chain(snapshot.lower.clone()).collect();
        let (root, image) = (LayerUnion::new(layers.clone()), LayerUnion::new(snapshot.lower.clone()));
        let has_run = handle.cell().state.started_at.is_some();
        let context = SourceContext { engine: self, record, root: &root, image: &image, has_run };
        let (mut binds, mut opened) = (Vec::new(), Vec::new());
        for planned @ PlannedMount { mount, .. } in &record.mounts {
            match context.prepare(planned, &mut opened).await {
                Ok(Some(ReadyMount::Bind { source, target, options })) => {
                    let (source, recursive, read_only) =
                        (TreeSource::Path(source), options.recursive, options.read_only);
                    binds.push(TreeBind {
                        source,
                        target: rooted_path::absolute(&target).into(),
                        recursive,
                        read_only,
                    });
                }
                Ok(Some(ReadyMount::Overlay { lower, target })) => {
                    let source = TreeSource::Overlay(lower);
                    binds.push(TreeBind {
                        source,
                        target: rooted_path::absolute(&target).into(),
                        recursive: false,
                        read_only: true,
                    });
                }
                Ok(Some(ReadyMount::Tmpfs { .. }) | None) => {}
                Err(error) if access.needs_mount(&mount.target) => return Err(error),
                Err(error) => tracing::warn!(container = %record.name, %error, "copying without {}", mount.target),
            }
        }
        // A mount point cannot be replaced, and an archive of `/etc` would try.
        if !writable {
            let paths = handle.paths();
            for (source, target) in [
                (paths.hosts, "/etc/hosts"),
                (paths.hostname, "/etc/hostname"),
                (paths.resolv_conf, "/etc/resolv.conf"),
            ] {
                if source.exists() && binds.iter().all(|bind| bind.target != Path::new(target)) {
                    let source = TreeSource::Path(source);
                    binds.push(TreeBind { source, target: target.into(), recursive: false, read_only: true });
                }
            }
        }
        binds.sort_by_key(|bind| bind.target.components().count());
        // A start has created the mount points. Reading then needs no writable mount, whose end would sync the disk.
        let needs_upper = writable || !has_run && !binds.is_empty();
        let rootfs = if needs_upper {
            snapshot.allow_mount()?;
            Rootfs::Overlay { lower: snapshot.lower, upper: snapshot.upper, work: snapshot.work, volatile: false }
        } else {
            Rootfs::ReadOnlyOverlay { lower: layers }
        };
        let tree = FileTree {
            rootfs,
            read_only: record.spec.read_only,
            binds,
            // Root must not create files in the directories of a job's user.
            creates_missing: needs_upper && record.spec.run_as.is_none(),
            working_dir: record.effective.working_dir.clone().into(),
            scratch: handle.dir.clone(),
        };
        let root = blocking(move || tree.open()).await;
        drop(opened);
        root.map_err(|error| {
            EngineError::Internal(format!("cannot open the files of {}: {}", record.name, hoist_toolbox::chain(&error)))
        })
    }
}
