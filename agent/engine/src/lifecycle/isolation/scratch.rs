//! A job's scratch space: its temporary directories, which are part of its container's own layer.
//!
//! There they are on the data root's disk, show the image's own files, move with a checkpoint, and cannot outlive the
//! container.

use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use hoist_image::Snapshot;
use hoist_proto::label;
use hoist_proto::spec::ContainerSpec;
use hoist_toolbox::rooted_path;

use crate::Result;
use crate::container::ContainerHandle;
use crate::inner::EngineInner;
use crate::record::ContainerRecord;
use crate::spec::{BindOptions, ReadyMount};

pub(super) const TMP_DIRS: [&str; 2] = ["/tmp", "/var/tmp"];
/// The scratch space of a job whose `/tmp` is shared or kept. Where it exists, the helper binary makes it `TMPDIR`.
const FALLBACK_DIR: &str = "/.hoist/tmp";
const TMP_MODE: u32 = 0o1777;

/// Returns the directories of a container's own layer that are scratch space.
pub(super) fn dirs(spec: &ContainerSpec) -> &'static [&'static str] {
    match &spec.isolation {
        None => &[],
        Some(isolation) if isolation.keep_tmp => &[FALLBACK_DIR],
        Some(_) => &[TMP_DIRS[0], TMP_DIRS[1], FALLBACK_DIR],
    }
}

/// Returns whether the temporary directories are among the files that a session keeps.
pub(super) fn is_kept(spec: &ContainerSpec) -> bool {
    spec.labels.contains_key(label::SESSION) && !has_node_files(spec)
}

fn has_node_files(spec: &ContainerSpec) -> bool {
    spec.run_as.as_ref().is_some_and(|run_as| run_as.node_files)
}

/// Creates the scratch directories that no image provides, and adds them to the container's other mounts. They are
/// mounted, because containers inside the job cannot keep their layers on an overlay.
pub(in crate::lifecycle) fn prepare(spec: &ContainerSpec, upper: &Path, mounts: &mut Vec<ReadyMount>) -> Result<()> {
    let Some(isolation) = &spec.isolation else { return Ok(()) };
    let mount_at = |dir: &str| mounts.iter().find(|mount| rooted_path::absolute(mount.target()) == dir);

    let mut wanted = Vec::new();
    if has_node_files(spec) {
        // Root must not create a mount point in the node's `/var`, or in a directory that the user has mounted there.
        let has_own_var = spec.mounts.iter().any(|mount| rooted_path::absolute(&mount.target) == "/var");
        let has_mount_point = |dir: &str| !dir.starts_with("/var/") || !has_own_var && Path::new(dir).is_dir();
        wanted.extend(TMP_DIRS.into_iter().filter(|dir| mount_at(dir).is_none() && has_mount_point(dir)));
    }
    if isolation.keep_tmp || matches!(mount_at(TMP_DIRS[0]), Some(ReadyMount::Bind { .. })) {
        wanted.push(FALLBACK_DIR);
    }

    for dir in wanted {
        let source = create_tmp_dir(upper, dir)?;
        mounts.push(ReadyMount::Bind { source, target: dir.to_owned(), options: BindOptions::default() });
    }
    Ok(())
}

/// No process of the container runs, so a path without links stays one.
fn create_tmp_dir(upper: &Path, dir: &str) -> io::Result<PathBuf> {
    let mut path = upper.to_owned();
    for name in dir.split('/').skip(1) {
        path.push(name);
        if !path.symlink_metadata().is_ok_and(|meta| meta.is_dir()) {
            // Fails for a link that an earlier run has left.
            fs_err::create_dir(&path)?;
            fs_err::set_permissions(&path, PermissionsExt::from_mode(0o755))?;
        }
    }

    fs_err::set_permissions(&path, PermissionsExt::from_mode(TMP_MODE))?;
    Ok(path)
}

impl EngineInner {
    /// Empties the scratch space of a container that has exited.
    pub(in crate::lifecycle) async fn discard_scratch(&self, handle: &ContainerHandle) {
        let record = handle.record();
        if record.spec.isolation.is_none() {
            return;
        }
        let Ok(snapshot) = self.options.images.snapshot(handle.id.as_str()).await else { return };

        for dir in dirs(&record.spec).iter().filter(|dir| **dir == FALLBACK_DIR || !is_kept(&record.spec)) {
            if let Err(error) = self.discard_dir(&record, &snapshot, dir) {
                tracing::warn!(container = %handle.id, %error, "cannot empty a job's {dir}; it goes with the container");
            }
        }
    }

    fn discard_dir(&self, record: &ContainerRecord, snapshot: &Snapshot, dir: &str) -> Result<()> {
        // Copying from a stopped container needs its mount points.
        let targets = record.mounts.iter().map(|planned| rooted_path::absolute(&planned.mount.target));
        let inside = targets.filter(|target| Path::new(target).starts_with(dir));
        let paths = inside.map(|target| snapshot.upper.join(target.trim_start_matches('/')));
        let mount_points: Vec<_> = paths.filter_map(|path| Some((path.symlink_metadata().ok()?, path))).collect();

        if !self.options.images.discard_changes(snapshot, dir)? {
            return Ok(());
        }

        for (meta, path) in mount_points {
            create_tmp_dir(&snapshot.upper, dir)?;
            if meta.is_dir() {
                fs_err::create_dir_all(path)?;
            } else if let Some(parent) = path.parent() {
                fs_err::create_dir_all(parent)?;
                fs_err::File::create(&path)?;
            }
        }
        Ok(())
    }
}
