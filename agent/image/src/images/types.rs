//! Options and results of the image store.

use std::{collections::BTreeMap, path::PathBuf};

use hoist_oci::{ContainerConfig, Descriptor, Digest, ImageConfig, ImageId, LayerCompressionOptions, Platform};
use hoist_proto::spec::{PullPolicy, RegistryCredentials};
use hoist_registry::{ImagePeer, Reference};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// Options for pulling an image.
#[derive(Debug, Clone)]
pub struct PullOptions {
    /// The platform to choose from an index; this machine's if `None`.
    pub platform: Option<Platform>,
    /// Credentials; those of [`RegistryOptions::auth_file`](crate::RegistryOptions::auth_file) if `None`.
    pub auth: Option<RegistryCredentials>,
    /// When to contact the registry; by default always, as the tag may have moved.
    pub policy: PullPolicy,
    /// The only acceptable image, even if the registry has another one under this name.
    pub id: Option<ImageId>,
    /// Other machines that may have the image; they are tried before the registry.
    pub peers: Vec<ImagePeer>,
    pub names: PullNames,
    /// The caller has another source, so a registry that fails or hangs is given up at once.
    pub has_fallback: bool,
}

/// The names that a pull gives to an image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PullNames {
    TagAndDigest,
    /// For an image that no registry has, as a digest would claim the opposite.
    Tag,
    /// For an image that is pulled for another machine, which must not change what a tag means here.
    Digest,
    None,
}

impl PullNames {
    pub(super) fn has_tag(self) -> bool {
        matches!(self, Self::TagAndDigest | Self::Tag)
    }

    pub(super) fn has_digest(self) -> bool {
        matches!(self, Self::TagAndDigest | Self::Digest)
    }
}

impl Default for PullOptions {
    fn default() -> Self {
        Self {
            platform: None,
            auth: None,
            policy: PullPolicy::Always,
            id: None,
            peers: Vec::new(),
            names: PullNames::TagAndDigest,
            has_fallback: false,
        }
    }
}

/// Options for pushing an image.
#[derive(Debug, Clone, Default)]
pub struct PushOptions {
    /// Credentials; those of [`RegistryOptions::auth_file`](crate::RegistryOptions::auth_file) if `None`.
    pub auth: Option<RegistryCredentials>,
    /// The form in which layers are sent; it does not apply to an index, whose layers are already in their final form.
    pub layers: LayerCompressionOptions,
    /// Uploads the manifest under its digest, without a tag.
    pub by_digest: bool,
    /// Pushes only the image for this platform, without its index; `None` pushes all local ones.
    pub platform: Option<Platform>,
}

/// The manifest that a push has uploaded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PushedManifest {
    /// The manifest's digest.
    pub digest: Digest,
    /// The manifest's size in bytes.
    pub size: u64,
}

/// A local image.
#[derive(Debug, Clone)]
pub struct Image {
    /// The digest of the configuration.
    pub id: ImageId,
    /// Names with tags, in their short form.
    pub repo_tags: Vec<String>,
    /// Names with manifest digests, in their short form.
    pub repo_digests: Vec<String>,
    pub config: ImageConfig,
    /// The creation time, if the image states it.
    pub created: Option<Timestamp>,
    /// Size of all layers in bytes, unpacked.
    pub size: u64,
    /// The layers' uncompressed digests, oldest first.
    pub layers: Vec<Digest>,
    /// The manifest that the image was pulled with, or that was created for it.
    pub manifest: Descriptor,
    /// When the image was last tagged.
    pub last_tagged: Option<Timestamp>,
    /// The parent image, from which this image was committed.
    pub parent: Option<ImageId>,
    /// The layer directories, top first, as overlay mounts expect them. A built layer may have two.
    pub layer_dirs: Vec<PathBuf>,
}

/// An entry in the list of images.
#[derive(Debug, Clone, PartialEq)]
pub struct ImageSummary {
    /// The digest of the configuration.
    pub id: ImageId,
    /// Names with tags.
    pub repo_tags: Vec<String>,
    /// Names with manifest digests.
    pub repo_digests: Vec<String>,
    /// The creation time, if the image states it.
    pub created: Option<Timestamp>,
    /// Size of all layers in bytes, unpacked.
    pub size: u64,
    /// The part of `size` in layers that other images also use.
    pub shared_size: u64,
    /// The parent image, from which this image was committed.
    pub parent: Option<ImageId>,
    pub labels: BTreeMap<String, String>,
    /// The image itself, and the other platforms of its name.
    pub variants: Vec<PlatformVariant>,
}

/// The local image of a name for one platform.
#[derive(Debug, Clone, PartialEq)]
pub struct PlatformVariant {
    /// The digest of the configuration.
    pub id: ImageId,
    pub platform: Platform,
    pub manifest: Descriptor,
    /// The size of the image's manifest, configuration and layers in bytes, as they were fetched.
    pub content: u64,
    /// The unpacked size of the image's layers in bytes.
    pub unpacked: u64,
}

/// Conditions for listing images; all of them must hold.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ImageListFilter {
    /// Only images without a tag (`Some(true)`), or only those with one.
    pub dangling: Option<bool>,
    /// Shell patterns for names, such as `busybox:1.*`; one of them must match.
    pub reference: Vec<String>,
    /// Labels as `key` or `key=value`; the image must have all of them.
    pub label: Vec<String>,
    /// Only images created before this one (name or ID).
    pub before: Option<String>,
    /// Only images created after this one (name or ID).
    pub since: Option<String>,
    /// Only images created before this time.
    pub until: Option<Timestamp>,
}

/// Options for removing an image.
#[derive(Debug, Clone, Default)]
pub struct ImageRemoveOptions {
    /// Removes the image even if stopped containers use it or several names refer to it.
    pub force: bool,
    /// Keeps untagged parents.
    pub no_prune: bool,
    /// Removes only the name's images for these platforms; all of them if it is empty.
    pub platforms: Vec<Platform>,
    /// All existing containers.
    pub used_by: Vec<ContainerUse>,
}

/// A container's use of an image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerUse {
    /// The container's id.
    pub container: String,
    pub image: ImageId,
    /// The name with which the image was requested.
    pub image_name: String,
    pub running: bool,
}

/// A change made by a removal, as Docker reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RemovedItem {
    /// A name was removed from an image.
    Untagged { name: String, image: ImageId },
    /// An image was deleted.
    Deleted(String),
    /// A layer was deleted that no other image used.
    Layer(String),
}

/// Options for pruning images.
#[derive(Debug, Clone, Default)]
pub struct PruneOptions {
    /// Also removes images with names if no container uses them.
    pub all: bool,
    /// Only images with all of these labels (`key`, `key=value`).
    pub label: Vec<String>,
    /// Only images without any of these labels.
    pub label_not: Vec<String>,
    /// Only images created before this time.
    pub until: Option<Timestamp>,
    /// All existing containers.
    pub used_by: Vec<ContainerUse>,
}

/// The result of a prune.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PruneReport {
    /// The changes, in order.
    pub removed: Vec<RemovedItem>,
    /// Bytes that were freed.
    pub reclaimed: u64,
}

/// An entry in an image's history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HistoryEntry {
    /// The image's ID in the newest entry; `None` (`<missing>`) in the others.
    pub id: Option<ImageId>,
    pub created: Option<Timestamp>,
    /// The command that created the layer.
    pub created_by: String,
    /// The image's names, in the newest entry.
    pub tags: Vec<String>,
    /// Size of the layer in bytes, unpacked.
    pub size: u64,
    pub comment: String,
}

/// The format of a saved archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum SaveFormat {
    /// An OCI image layout with Docker's `manifest.json`, which both kinds of tools can read.
    #[default]
    Docker,
    /// A plain OCI image layout.
    Oci,
}

/// An image that was loaded from an archive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoadedImage {
    pub id: ImageId,
    /// The names that the image received.
    pub names: Vec<String>,
}

/// Options for creating an image from a file tree.
#[derive(Debug, Clone, Default)]
pub struct ImportOptions {
    /// The image's name.
    pub reference: Option<Reference>,
    /// Dockerfile instructions (`CMD ["sh"]`, `ENV a=b`, …).
    pub changes: Vec<String>,
    /// The comment in the image's history.
    pub message: Option<String>,
    /// The image's platform; this machine's if `None`.
    pub platform: Option<Platform>,
}

/// Options for creating an image from a container.
#[derive(Debug, Clone, Default)]
pub struct CommitOptions {
    /// The image's name.
    pub reference: Option<Reference>,
    pub author: Option<String>,
    /// The comment in the image's history.
    pub comment: Option<String>,
    /// Dockerfile instructions.
    pub changes: Vec<String>,
    /// The container's configuration, which the image adopts.
    pub config: Option<ContainerConfig>,
    /// Absolute paths of files that do not become part of the image as long as they are empty or symbolic links.
    pub left_out: Vec<String>,
    /// The container's image. Without it, any image with the same layers is taken for the parent.
    pub base: Option<ImageId>,
}

/// The directories of a container's file system: its own, and those of the image's layers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Snapshot {
    /// The image's layer directories, top first; empty for an image without layers.
    pub lower: Vec<PathBuf>,
    /// The container's own files.
    pub upper: PathBuf,
    /// Overlay's work directory.
    pub work: PathBuf,
}

/// How a path differs from the image.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ChangeKind {
    /// Shown as `C`, or 0 in the API.
    Modified,
    /// Shown as `A`, or 1 in the API.
    Added,
    /// Shown as `D`, or 2 in the API.
    Deleted,
}

/// A path of a container that differs from its image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileChange {
    /// An absolute path inside the container; bytes that are not valid UTF-8 are replaced.
    pub path: String,
    pub kind: ChangeKind,
}

impl Image {
    /// Returns how long ago the image was last given a name.
    pub fn time_since_tagged(&self) -> Option<std::time::Duration> {
        Timestamp::now().duration_since(self.last_tagged?).try_into().ok()
    }
}
