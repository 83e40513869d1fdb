use serde::{Deserialize, Serialize};

use super::{ByteSize, ExtensionFields, FileMode, Map, is_default};

/// A secret or a config mounted as a file.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct FileMount {
    /// The key in the project's `secrets` or `configs`.
    #[serde(default)]
    pub source: String,
    /// The path in the container as it is written; [`FileMount::secret_path`] and [`FileMount::config_path`] return the
    /// full path.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// The owner, a number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uid: Option<String>,
    /// The group, a number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gid: Option<String>,
    /// Permissions; 0444 if unset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<FileMode>,
    #[serde(flatten)]
    pub extensions: ExtensionFields,
}

impl FileMount {
    /// Returns the path of a secret in the container.
    pub fn secret_path(&self) -> String {
        self.path_below("/run/secrets/")
    }

    /// Returns the path of a config in the container.
    pub fn config_path(&self) -> String {
        self.path_below("/")
    }

    fn path_below(&self, directory: &str) -> String {
        match self.target.as_deref().filter(|target| !target.is_empty()).unwrap_or(&self.source) {
            absolute if absolute.starts_with('/') => absolute.to_owned(),
            name => format!("{directory}{name}"),
        }
    }
}

/// The kind of a mount.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MountKind {
    /// A path of the host.
    Bind,
    /// A volume, which is anonymous without a source.
    #[default]
    Volume,
    /// An in-memory file system.
    Tmpfs,
    /// A cluster (CSI) volume.
    Cluster,
    /// A named pipe (Windows).
    Npipe,
    /// An image's file system.
    Image,
}

/// One mount of a service, in the long syntax.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Mount {
    #[serde(rename = "type")]
    pub kind: MountKind,
    /// Host path, volume key or image reference.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// Path in the container.
    #[serde(default)]
    pub target: String,
    /// Whether the mount is read-only.
    #[serde(default, skip_serializing_if = "is_default")]
    pub read_only: bool,
    /// The platform-specific consistency requirement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consistency: Option<String>,
    /// Options of a bind mount.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bind: Option<BindOptions>,
    /// Options of a volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume: Option<VolumeOptions>,
    /// Options of a tmpfs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tmpfs: Option<TmpfsOptions>,
    /// Options of an image mount.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<ImageOptions>,
    #[serde(flatten)]
    pub extensions: ExtensionFields,
}

impl Mount {
    /// Whether a missing host directory is created; true unless switched off.
    pub fn create_host_path(&self) -> bool {
        self.bind.as_ref().is_none_or(|bind| bind.create_host_path)
    }
}

/// Options of a bind mount.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct BindOptions {
    /// SELinux relabelling: `z` (shared) or `Z` (private).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selinux: Option<String>,
    /// `rprivate`, `private`, `rshared`, `shared`, `rslave`, `slave`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub propagation: Option<String>,
    /// Whether a missing host directory is created.
    #[serde(default = "yes", skip_serializing_if = "is_true")]
    pub create_host_path: bool,
    /// Mounts below the source: `enabled`, `disabled`, `writable`, `readonly`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recursive: Option<String>,
    /// Whether the mount has the long syntax without `bind`, which changes Docker's digest of the service.
    #[serde(skip)]
    pub is_implied: bool,
    #[serde(flatten)]
    pub extensions: ExtensionFields,
}

fn yes() -> bool {
    true
}

fn is_true(value: &bool) -> bool {
    *value
}

impl Default for BindOptions {
    fn default() -> Self {
        BindOptions {
            selinux: None,
            propagation: None,
            create_host_path: true,
            recursive: None,
            is_implied: false,
            extensions: ExtensionFields::default(),
        }
    }
}

/// Options of a volume mount.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct VolumeOptions {
    /// Labels of the volume when the mount creates it.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub labels: Map<String>,
    /// Whether an empty volume is not filled from the image.
    #[serde(default, skip_serializing_if = "is_default")]
    pub nocopy: bool,
    /// A path in the volume to mount instead of its root.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subpath: Option<String>,
    #[serde(flatten)]
    pub extensions: ExtensionFields,
}

/// Options of a tmpfs mount.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct TmpfsOptions {
    /// The maximum size.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<ByteSize>,
    /// The permissions of the mount's root directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<FileMode>,
    #[serde(flatten)]
    pub extensions: ExtensionFields,
}

/// Options of an image mount.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ImageOptions {
    /// A path in the image to mount instead of its root.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subpath: Option<String>,
    #[serde(flatten)]
    pub extensions: ExtensionFields,
}
