//! Creates the files that programs expect in every container, and that images usually lack.

use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use hoist_proto::id::ContainerId;

use crate::inner::EngineInner;
use crate::rootfs::LayerUnion;

/// The file by which programs detect that they run in a container.
const MARKER: &str = "/.dockerenv";
/// The table of mounts that `df`, package managers and others read.
const MOUNT_TABLE: &str = "/etc/mtab";
/// These files count neither as a container's changes, nor as part of an image that is made from it.
pub(crate) const STANDARD_FILES: [&str; 2] = [MARKER, MOUNT_TABLE];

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
    if image.is_file(MARKER) {
        return Ok(());
    }
    let file = fs_err::OpenOptions::new().write(true).create_new(true).open(upper.join(&MARKER[1..]))?;
    file.set_permissions(PermissionsExt::from_mode(0o755))
}

fn link_mount_table(image: &LayerUnion, upper: &Path) -> io::Result<()> {
    if image.has_link(MOUNT_TABLE) || image.canonicalize(MOUNT_TABLE).is_some() || !image.is_dir("/etc") {
        return Ok(());
    }
    let Some(original) = image.sources("/etc").into_iter().next() else { return Ok(()) };
    // The container sees the owner and mode of the topmost directory.
    let (original, etc) = (fs_err::metadata(original)?, upper.join("etc"));
    fs_err::create_dir(&etc)?;
    fs_err::os::unix::fs::chown(&etc, Some(original.uid()), Some(original.gid()))?;
    fs_err::set_permissions(&etc, original.permissions())?;
    fs_err::os::unix::fs::symlink("/proc/mounts", upper.join(&MOUNT_TABLE[1..]))
}
