//! Creates the file by which programs detect that they run in a container.

use std::os::unix::fs::PermissionsExt;

use hoist_proto::id::ContainerId;

use crate::inner::EngineInner;
use crate::model::CONTAINER_MARKER_FILE;
use crate::rootfs::LayerUnion;

impl EngineInner {
    /// Adds the marker to a new container's own files, unless its image has one. The container also runs without it.
    pub(crate) async fn create_marker_file(&self, id: &ContainerId) {
        let Ok(snapshot) = self.options.images.snapshot(id.as_str()).await else { return };
        if LayerUnion::new(snapshot.lower).is_file(CONTAINER_MARKER_FILE) {
            return;
        }
        let path = snapshot.upper.join(CONTAINER_MARKER_FILE.trim_start_matches('/'));
        let created = fs_err::OpenOptions::new().write(true).create_new(true).open(path);
        if let Err(error) = created.and_then(|file| file.set_permissions(PermissionsExt::from_mode(0o755))) {
            tracing::warn!(container = %id, %error, "cannot create {CONTAINER_MARKER_FILE}");
        }
    }
}
