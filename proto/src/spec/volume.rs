//! Mounts and volumes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{BackupPolicy, VolumeMove};

/// Something mounted into a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Mount {
    pub kind: MountKind,
    /// Volume name, host path or image; `None` for tmpfs and anonymous volumes.
    pub source: Option<String>,
    /// Absolute path in the container.
    pub target: String,
    pub read_only: bool,
    /// (bind) `private`, `rprivate`, `shared`, `rshared`, `slave`, `rslave`.
    pub propagation: Option<String>,
    /// (bind) creates a missing source directory.
    pub create_host_path: bool,
    /// (bind) `enabled`, `disabled`, `writable`, `readonly`.
    pub recursive: Option<String>,
    /// (bind) `z` or `Z`.
    pub selinux: Option<String>,
    /// (volume) does not copy the image's files into an empty volume.
    pub no_copy: bool,
    /// (volume, image) a path inside the source.
    pub subpath: Option<String>,
    /// (volume) driver, options and labels of a volume that is created on demand.
    pub driver: Option<String>,
    pub driver_options: BTreeMap<String, String>,
    pub labels: BTreeMap<String, String>,
    /// (tmpfs) bytes.
    pub tmpfs_size: Option<u64>,
    /// (tmpfs) permission bits.
    pub tmpfs_mode: Option<u32>,
    /// (tmpfs) further mount options, such as `noexec`.
    pub tmpfs_options: Vec<String>,
}

impl Mount {
    /// Returns the name of the volume, if this mounts a named one.
    pub fn named_volume(&self) -> Option<&str> {
        self.source.as_deref().filter(|source| self.kind == MountKind::Volume && !source.is_empty())
    }

    /// Returns the name of the image, if this mounts one.
    pub fn image(&self) -> Option<&str> {
        self.source.as_deref().filter(|_| self.kind == MountKind::Image)
    }

    /// Like [`Self::named_volume`], but only if the mount itself names no other driver or file system.
    pub fn local_volume(&self) -> Option<&str> {
        let is_local = self.driver_options.is_empty() && matches!(self.driver.as_deref(), None | Some("" | "local"));
        self.named_volume().filter(|_| is_local)
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MountKind {
    #[default]
    Volume,
    Bind,
    Tmpfs,
    Image,
    Npipe,
    Cluster,
}

/// A named volume as a user defines it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeSpec {
    pub name: String,
    /// The volume driver; empty means `local`.
    pub driver: String,
    pub driver_options: BTreeMap<String, String>,
    pub labels: BTreeMap<String, String>,
}

impl VolumeSpec {
    /// Returns whether a label says how the volume is moved or backed up. These can change without a new volume.
    pub fn is_setting(label: &str) -> bool {
        label == VolumeMove::LABEL || label.starts_with(BackupPolicy::LABEL_PREFIX)
    }

    /// Replaces the settings with those among `labels`.
    pub fn take_settings(&mut self, labels: &BTreeMap<String, String>) {
        self.labels.retain(|label, _| !Self::is_setting(label));
        self.labels.extend(labels.clone().into_iter().filter(|(label, _)| Self::is_setting(label)));
    }
}
