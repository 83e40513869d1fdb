//! Creates the files that programs expect in every container, and that images usually lack.

use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use hoist_proto::id::ContainerId;

use crate::inner::EngineInner;
use crate::model::{MARKER_FILE, MOUNT_TABLE_FILE};
use crate::rootfs::LayerUnion;

impl EngineInner {
    /// Adds those that its image lacks to a new container's own files. The container also runs without them.
    pub(crate) async fn create_standard_files(&self, id: &ContainerId) {
        let Ok(snapshot) = self.options.images.snapshot(id.as_str()).await else { return };
        let image = LayerUnion::new(snapshot.lower);
        for created in [create_marker(&image, &snapshot.upper), link_mount_table(&image, &snapshot.upper)] {
            if let Err(error) = created {
                tracing::warn!(container = %id, %error, "cannot create a standard file");
            }
        }
    }
}

fn create_marker(image: &LayerUnion, upper: &Path) -> io::Result<()> {
    if image.is_file(MARKER_FILE) {
        return Ok(());
    }
    let file = fs_err::OpenOptions::new().write(true).create_new(true).open(upper.join(&MARKER_FILE[1..]))?;
    file.set_permissions(PermissionsExt::from_mode(0o755))
}

fn link_mount_table(image: &LayerUnion, upper: &Path) -> io::Result<()> {
    if image.has_link(MOUNT_TABLE_FILE) || image.canonicalize(MOUNT_TABLE_FILE).is_some() || !image.is_dir("/etc") {
        return Ok(());
    }
    let Some(original) = image.sources("/etc").into_iter().next() else { return Ok(()) };
    // The container sees the owner and mode of the topmost directory.
    let (original, etc) = (fs_err::metadata(original)?, upper.join("etc"));
    fs_err::create_dir(&etc)?;
    fs_err::os::unix::fs::chown(&etc, Some(original.uid()), Some(original.gid()))?;
    fs_err::set_permissions(&etc, original.permissions())?;
    fs_err::os::unix::fs::symlink("/proc/mounts", upper.join(&MOUNT_TABLE_FILE[1..]))
}
