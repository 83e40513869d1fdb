//! The engine's functions that the builder needs: images, layers, mounts and processes.

use std::any::Any;
use std::collections::BTreeMap;
use std::future::Future;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;

use hoist_oci::{Attestation, Compression, Digest, ImageConfig, LayerCompressionOptions, Platform};
use hoist_proto::spec::{Resources, Ulimit};
use serde::Deserialize;
use tokio_util::sync::CancellationToken;

use crate::{BuildError, BuildSecret, NetworkChoice, PushMode, RegistryLogins, StepOutputStream};

/// The image on which a stage is based.
#[derive(Clone)]
pub struct BaseImage {
    /// The digest of the image's configuration.
    pub id: String,
    /// `docker.io/library/alpine:3.20@sha256:…`, for progress.
    pub name: String,
    /// The digests of the image's uncompressed layers, oldest first.
    pub diff_ids: Vec<Digest>,
    /// The directories of the image's layers, top first, in overlayfs format.
    pub dirs: Vec<PathBuf>,
    pub config: Arc<ImageConfig>,
    /// A guard that keeps the image's layers from being removed.
    pub hold: Arc<dyn Any + Send + Sync>,
}

/// The image to find, and where to look for it.
#[derive(Debug, Clone)]
pub struct ImageRequest {
    /// The reference as written in the Dockerfile.
    pub reference: String,
    /// `os/arch[/variant]`; this machine's when `None`.
    pub platform: Option<String>,
    /// Whether to ask the registry even if the image exists locally.
    pub pull: bool,
    pub logins: RegistryLogins,
    pub confinement: Option<Arc<hoist_proto::spec::Confinement>>,
}

/// Receives the progress of a transfer: its part, the bytes so far, and the total.
pub type ProgressCallback = Arc<dyn Fn(String, u64, Option<u64>) + Send + Sync>;

/// A layer that is being created: a directory in overlayfs' format. It is removed if dropped without [`BuildBackend::keep`].
pub trait DraftLayer: Send + Sync {
    /// Returns the name that the layer has once it is kept.
    fn name(&self) -> &str;
    /// Returns the layer's directory.
    fn path(&self) -> PathBuf;
    /// Returns the layer's overlayfs work directory.
    fn work(&self) -> PathBuf;
}

/// A mount for one command.
#[derive(Debug, Clone)]
pub struct RunMount {
    /// Absolute path in the container.
    pub target: String,
    pub read_only: bool,
    pub source: MountSource,
}

/// The source of a mount for a command.
#[derive(Debug, Clone)]
pub enum MountSource {
    /// A file or directory of the host.
    Path(PathBuf),
    /// A part of a tree of layers, top first. Changes are discarded.
    Tree { lower: Vec<PathBuf>, subpath: String },
    /// A tmpfs; `None` means the kernel's default size.
    Tmpfs { size: Option<u64> },
    /// A file in memory.
    Secret { bytes: BuildSecret, uid: u32, gid: u32, mode: u32 },
    /// A socket that is connected to the agent at this path.
    Ssh { agent: PathBuf, uid: u32, gid: u32, mode: u32 },
}

/// A command to run on top of layers.
#[derive(Debug, Clone)]
pub struct RunRequest {
    pub args: Vec<String>,
    pub env: Vec<String>,
    /// Names or numbers, `user[:group]`; root when empty.
    pub user: String,
    pub cwd: String,
    /// The layers below, top first.
    pub lower: Vec<PathBuf>,
    pub mounts: Vec<RunMount>,
    pub network: NetworkChoice,
    pub insecure: bool,
    pub hostname: Option<String>,
    pub extra_hosts: Vec<(String, String)>,
    pub shm_size: Option<u64>,
    pub ulimits: Vec<Ulimit>,
    pub cgroup_parent: Option<String>,
    /// The command's resource limits.
    pub resources: Resources,
    /// Full names of the devices that the command gets, and that nothing else can use while it runs.
    pub devices: Vec<String>,
}

/// The devices that a Dockerfile requests.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NamedDevices {
    /// The full names of the devices.
    pub names: Vec<String>,
    /// Whether every build is allowed to use the devices.
    pub allowed: bool,
}

/// Receives the output of a command.
pub type OutputSink = Arc<dyn Fn(StepOutputStream, &[u8]) + Send + Sync>;

/// The digests and sizes of a layer's archive.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, Deserialize)]
pub struct LayerDigest {
    /// The digest of the uncompressed archive.
    pub diff_id: Digest,
    /// Size of the archive in bytes.
    pub archive: u64,
    /// Total size of the files in bytes.
    pub files: u64,
    /// The layer's compressed blobs, created for external caches.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub blobs: BTreeMap<Compression, LayerBlob>,
}

/// A layer's blob at a registry or in an image layout.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, Deserialize)]
pub struct LayerBlob {
    pub media_type: String,
    pub digest: String,
    pub size: u64,
}

/// The location of an external cache.
#[derive(Debug, Clone)]
pub enum ExternalCache {
    /// The name of an image at a registry.
    Registry { reference: String, logins: RegistryLogins },
    /// An OCI image layout on this machine.
    Directory(PathBuf),
}

/// The content to which a cache's manifest refers; an image's manifest is read in the same way.
#[derive(Debug, Clone)]
pub struct CacheDocument {
    /// The media type of the configuration.
    pub kind: String,
    pub config: Vec<u8>,
    /// The layers, oldest first.
    pub layers: Vec<LayerBlob>,
}

/// An image to be recorded.
#[derive(Clone)]
pub struct NewImage {
    /// The configuration blob, complete.
    pub config: Vec<u8>,
    /// The base image, if any.
    pub base: Option<BaseImage>,
    /// Names of kept layers, oldest first, with their archives.
    pub layers: Vec<(String, LayerDigest)>,
    pub names: Vec<String>,
    pub oci: bool,
    pub annotations: BTreeMap<String, String>,
}

/// An image in an index.
#[derive(Clone)]
pub struct IndexedImage {
    pub platform: Platform,
    pub image: NewImage,
    pub attestations: Vec<Attestation>,
}

/// Images for several platforms under the same names.
#[derive(Clone)]
pub struct NewIndex {
    pub images: Vec<IndexedImage>,
    pub names: Vec<String>,
    pub oci: bool,
    pub layers: LayerCompressionOptions,
    /// Annotations of the index itself.
    pub annotations: BTreeMap<String, String>,
}

/// The engine's functions that builds need. They may be called by several builds at once.
pub trait BuildBackend: Send + Sync + 'static {
    type Draft: DraftLayer + 'static;

    /// Finds an image, and pulls it if it does not exist locally.
    ///
    /// # Errors
    /// `NotFound` when no registry has it.
    fn image(
        &self,
        request: ImageRequest,
        report: ProgressCallback,
    ) -> impl Future<Output = Result<BaseImage, BuildError>> + Send;

    /// Creates an empty layer on top of the `lower` layers, which are listed top first.
    ///
    /// # Errors
    /// If the disk is full.
    fn draft(&self, lower: &[PathBuf]) -> impl Future<Output = Result<Self::Draft, BuildError>> + Send;

    /// Like [`BuildBackend::draft`], for a patch: a layer whose directory has only its differences from the kept layer
    /// `base`, which is not a patch. The base's directory then stays as long as the patch does, even if it is released.
    ///
    /// # Errors
    /// If the disk is full.
    fn draft_patch(
        &self,
        lower: &[PathBuf],
        base: &str,
    ) -> impl Future<Output = Result<Self::Draft, BuildError>> + Send;

    /// Returns the base of a layer that is a patch. Its directory must be mounted directly below that of the patch.
    fn patch_base<'n>(&self, name: &'n str) -> Option<&'n str>;

    /// Creates a layer with the combined content of several kept layers, oldest first.
    ///
    /// # Errors
    /// If the disk is full.
    fn join(&self, layers: Vec<String>) -> impl Future<Output = Result<Self::Draft, BuildError>> + Send;

    /// Keeps a layer until [`BuildBackend::release`].
    ///
    /// # Errors
    /// If the disk is full.
    fn keep(&self, draft: Self::Draft) -> impl Future<Output = Result<(), BuildError>> + Send;

    /// Releases kept layers; returns the number of bytes freed.
    ///
    /// # Errors
    /// If files cannot be removed.
    fn release(&self, layers: Vec<String>) -> impl Future<Output = Result<u64, BuildError>> + Send;

    /// Returns the names of all kept layers.
    ///
    /// # Errors
    /// If a directory cannot be listed.
    fn kept(&self) -> Result<Vec<String>, BuildError>;

    /// Returns the names of the layers that images also use.
    fn in_images(&self) -> std::collections::HashSet<String>;

    /// Returns a kept layer's directory.
    fn layer_path(&self, name: &str) -> PathBuf;

    /// Computes the digests and sizes of a kept layer's archive without writing it.
    ///
    /// # Errors
    /// If files cannot be read.
    fn describe(&self, name: &str) -> impl Future<Output = Result<LayerDigest, BuildError>> + Send;

    /// Mounts layers, top first, without attaching them to a path. With a draft, the mount is writable.
    ///
    /// # Errors
    /// If the kernel refuses the mount.
    fn mount(
        &self,
        lower: Vec<PathBuf>,
        draft: Option<&Self::Draft>,
    ) -> impl Future<Output = Result<OwnedFd, BuildError>> + Send;

    /// Runs a command that writes to a draft; returns its exit code. After a cancellation, none of its processes are
    /// left running.
    ///
    /// # Errors
    /// If the build is canceled (`Canceled`), or the command cannot be started.
    fn run(
        &self,
        request: RunRequest,
        draft: &Self::Draft,
        output: OutputSink,
        cancel: CancellationToken,
    ) -> impl Future<Output = Result<i32, BuildError>> + Send;

    /// Returns the first 512 bytes of a file, decompressed if necessary; `None` if they cannot be decompressed. The
    /// file must be at its beginning, and is rewound before it is returned.
    ///
    /// # Errors
    /// If the file cannot be read.
    fn beginning(
        &self,
        file: std::fs::File,
    ) -> impl Future<Output = Result<(std::fs::File, Option<Vec<u8>>), BuildError>> + Send;

    /// Unpacks a tar archive, compressed or not, below a directory of an open tree.
    ///
    /// # Errors
    /// If the file is not an archive, or an entry escapes the tree.
    fn unpack(
        &self,
        tree: OwnedFd,
        base: PathBuf,
        archive: std::fs::File,
        owner: Option<(u32, u32)>,
    ) -> impl Future<Output = Result<(), BuildError>> + Send;

    /// Records an image; returns its id and its manifest's digest.
    ///
    /// # Errors
    /// If a layer no longer exists.
    fn store(&self, image: NewImage) -> impl Future<Output = Result<(String, String), BuildError>> + Send;

    /// Records an index of images under its names. Locally, a name refers to the index's image for this machine, or
    /// else to the first one; a push sends all of them. Returns that image's id and the index's digest.
    ///
    /// # Errors
    /// If a layer no longer exists.
    fn store_index(&self, index: NewIndex) -> impl Future<Output = Result<(String, String), BuildError>> + Send;

    /// Writes an index and its images as an OCI layout to a file, and records nothing; returns the same as
    /// [`BuildBackend::store_index`].
    ///
    /// # Errors
    /// If a layer no longer exists, or the file cannot be written.
    fn save_index(
        &self,
        index: NewIndex,
        to: PathBuf,
    ) -> impl Future<Output = Result<(String, String), BuildError>> + Send;

    /// Returns the devices that match a name or pattern of `RUN --device`, whether they are in use or not.
    ///
    /// # Errors
    /// `NotFound` if nothing matches; the message lists the existing devices.
    fn devices(&self, pattern: String) -> impl Future<Output = Result<NamedDevices, BuildError>> + Send;

    /// Returns why commands of a platform cannot run on this machine, and how to change that; `None` if they can.
    fn cannot_run(&self, platform: &str) -> Option<String>;

    /// Pushes an image to its registry, with or without its tag; returns the digest.
    ///
    /// # Errors
    /// If the registry returns an error.
    fn push(
        &self,
        name: String,
        logins: RegistryLogins,
        how: (LayerCompressionOptions, PushMode),
        report: ProgressCallback,
    ) -> impl Future<Output = Result<String, BuildError>> + Send;

    /// Writes an image to a file: an OCI layout if the first part of `how` is true, else an archive for `docker load`.
    /// The archive contains these names.
    ///
    /// # Errors
    /// If the file cannot be written.
    fn save(
        &self,
        image: String,
        names: Vec<String>,
        how: (bool, LayerCompressionOptions),
        to: PathBuf,
    ) -> impl Future<Output = Result<(), BuildError>> + Send;

    /// Writes an open tree as a plain tar archive to a file.
    ///
    /// # Errors
    /// If the tree cannot be read, or the file cannot be written.
    fn archive(&self, tree: OwnedFd, to: PathBuf) -> impl Future<Output = Result<(), BuildError>> + Send;

    /// Reads a cache's document; `None` if there is none at that location. From an index, the platform's image is read.
    ///
    /// # Errors
    /// If the registry returns an error, or a file cannot be read.
    fn read_cache(
        &self,
        place: ExternalCache,
        platform: Platform,
    ) -> impl Future<Output = Result<Option<CacheDocument>, BuildError>> + Send;

    /// Fetches a layer of a cache; `below` are the layers under it, top first.
    ///
    /// # Errors
    /// If the location cannot be read, or the layer's uncompressed archive does not have the digest `diff_id`.
    fn fetch_layer(
        &self,
        place: ExternalCache,
        blob: LayerBlob,
        diff_id: String,
        below: Vec<PathBuf>,
        report: ProgressCallback,
    ) -> impl Future<Output = Result<Self::Draft, BuildError>> + Send;

    /// Writes a kept layer to a cache. `known` is the blob from the last time; it is reused if the cache still has it.
    /// The level is on the compression's own scale.
    ///
    /// # Errors
    /// If the location cannot be written.
    fn put_layer(
        &self,
        place: ExternalCache,
        name: String,
        known: Option<LayerBlob>,
        how: (Compression, Option<i32>),
        report: ProgressCallback,
    ) -> impl Future<Output = Result<LayerBlob, BuildError>> + Send;

    /// Writes a cache's document, whose layers must already be there; returns the digest of its manifest.
    ///
    /// # Errors
    /// If the location cannot be written.
    fn put_cache(
        &self,
        place: ExternalCache,
        document: CacheDocument,
    ) -> impl Future<Output = Result<String, BuildError>> + Send;

    /// Removes a recorded image, unless it has a name.
    fn forget(&self, image: String) -> impl Future<Output = ()> + Send;

    /// Downloads a file; returns the time of its last change (in seconds since 1970) if the server sends it. `auth` is
    /// a complete `Authorization` header.
    ///
    /// # Errors
    /// If the server returns an error.
    fn download(
        &self,
        url: String,
        auth: Option<BuildSecret>,
        to: PathBuf,
        report: ProgressCallback,
    ) -> impl Future<Output = Result<Option<i64>, BuildError>> + Send;
}
