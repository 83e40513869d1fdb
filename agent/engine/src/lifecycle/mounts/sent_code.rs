//! A task's writable copy of the snapshot that was sent with its job.
//!
//! Like scratch space, the copy is part of the container's own layer: it moves with a checkpoint, and is removed with
//! the container. It is mounted, so that it hides what the image has at its place.

use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use hoist_code::Snapshot;
use hoist_proto::spec::RunAs;
use hoist_toolbox::rooted_path;
use hoist_toolbox::{blocking, chain, ids::AvailableIds};

use super::{SourceContext, image};
use crate::lifecycle::start::first_user;
use crate::record::PlannedMount;
use crate::rootfs::LayerUnion;
use crate::spec::{BindOptions, ReadyMount};
use crate::{EngineError, Result};

/// The directory of the container's own layer that has the copies.
const PARENT_DIR: &str = ".hoist";

/// Returns the mount of the copy, which is created before the first start unless a checkpoint has brought it.
pub(super) async fn prepare(context: SourceContext<'_>, planned: &PlannedMount) -> Result<ReadyMount> {
    let SourceContext { engine, record, has_run, .. } = context;
    let target = rooted_path::absolute(&planned.mount.target);
    let position = record.mounts.iter().position(|other| other.mount.target == planned.mount.target).unwrap_or(0);
    let parent = engine.options.images.snapshot(record.id.as_str()).await?.upper.join(PARENT_DIR);
    let copy = parent.join(format!("code-{position}"));

    // The job may have put a link there. None of its processes runs, so a directory stays one.
    let exists = is_real_directory(&parent) && is_real_directory(&copy);
    if !exists && has_run {
        return Err(EngineError::Conflict(format!("the job has removed its copy of the sent files at {target}")));
    }
    if !exists {
        fill(context, planned, parent, copy.clone()).await?;
    }

    if let Some(run_as) = record.spec.run_as.as_ref().filter(|_| !has_run) {
        check_links(context, run_as, &copy, &target)?;
    }
    let options = BindOptions { read_only: planned.mount.read_only, ..BindOptions::default() };
    Ok(ReadyMount::Bind { source: copy, target, options })
}

async fn fill(context: SourceContext<'_>, planned: &PlannedMount, parent: PathBuf, copy: PathBuf) -> Result<()> {
    let SourceContext { engine, record, root, .. } = context;
    let layers = image::hold_layers(engine, record, planned).await?;
    let owner = match &record.spec.run_as {
        Some(run_as) => (run_as.uid, run_as.gid),
        None => first_user(engine, root, record).map(|user| (user.uid, user.gid))?,
    };
    // Without subordinate ids, a rootless daemon shows its own user to the container under the wanted id.
    let owner = (!AvailableIds::is_single_id()).then_some(owner);

    let extract = move || {
        let staging = copy.with_extension("new");
        make_room(&parent, &staging)?;

        Snapshot::open(&layers)?.extract(&staging, owner)?;
        Ok::<_, hoist_code::CodeError>(fs_err::rename(&staging, &copy)?)
    };
    blocking(extract).await.map_err(|error| {
        EngineError::Internal(format!("cannot copy the sent files to {}: {}", planned.mount.target, chain(&error)))
    })
}

/// Creates the parent of the copy, and removes what an interrupted start has left there.
fn make_room(parent: &Path, staging: &Path) -> io::Result<()> {
    if !is_real_directory(parent) {
        fs_err::create_dir(parent)?;
        fs_err::set_permissions(parent, PermissionsExt::from_mode(0o755))?;
    }
    if staging.symlink_metadata().is_ok() { fs_err::remove_dir_all(staging) } else { Ok(()) }
}

fn is_real_directory(path: &Path) -> bool {
    path.symlink_metadata().is_ok_and(|meta| meta.is_dir())
}

/// Keeps root from following a link among the user's files when it creates a mount point or the working directory.
fn check_links(context: SourceContext<'_>, run_as: &RunAs, copy: &Path, target: &str) -> Result<()> {
    let SourceContext { record, root, .. } = context;
    if root.has_link(target) {
        let why = format!("cannot put the sent files at {target}: the path in the image contains a symbolic link");
        return Err(EngineError::InvalidParameter(why));
    }

    let files = LayerUnion::new(vec![copy.to_owned()]);
    let passes_link =
        |path: &String| Path::new(path).strip_prefix(target).is_ok_and(|rest| files.has_link(&rest.to_string_lossy()));

    let mount_points = record.mounts.iter().map(|planned| &planned.mount.target);
    let created = mount_points.chain(record.spec.files.iter().map(|file| &file.target));
    let mut created =
        created.chain(&run_as.home).chain([&record.effective.working_dir]).map(|path| rooted_path::absolute(path));
    match created.find(passes_link) {
        Some(path) => Err(EngineError::InvalidParameter(format!(
            "cannot use {path}: it passes a symbolic link among the sent files; list the link in .hoistignore"
        ))),
        None => Ok(()),
    }
}
