//! Images: from a reference typed by a user to directories that an overlay mount can use.
//!
//! The crate contains the records of images and their names, layers unpacked for overlayfs, container snapshots on top
//! of them, and the archives for `load`, `save`, `import` and `export`. References, the client for registries and the
//! store of verified blobs are in `hoist-registry`.
//!
//! It starts no containers and leaves no mounts behind, and it knows containers only by their ID. The public API is
//! [`ImageStore`]; [`unpack`] and [`archive`] are also useful alone, for copying into and out of containers.
//!
//! Start reading at [`ImageStore`], then `store` (the files on the disk) and `images/pull.rs` (how they get there).

pub mod archive;
mod blocking;
mod images;
mod overlay;
mod pipeline;
mod quota;
mod store;
pub mod tarball;
pub mod unpack;

/// Parsers of untrusted data as plain functions, for fuzzing.
#[doc(hidden)]
pub mod fuzz {
    use hoist_toolbox::json;

    /// Parses a registry's manifest or index, and writes and reads a valid one again.
    pub fn manifest(bytes: &[u8]) {
        use hoist_oci::AnyManifest;
        match AnyManifest::parse(bytes, None) {
            Ok(AnyManifest::Index(index)) => {
                let _ = (index.choose(&crate::Platform::host()), index.platforms());
                let written = serde_json::to_vec(&index).expect("an index can be written");
                assert_eq!(json::from_slice::<crate::Index>(&written).expect("it can be read back"), index);
            }
            Ok(AnyManifest::Image(manifest)) => {
                let written = serde_json::to_vec(&manifest).expect("a manifest can be written");
                assert_eq!(json::from_slice::<crate::Manifest>(&written).expect("it can be read back"), *manifest);
            }
            Err(error) => drop(error.to_string()),
        }
    }

    /// Parses a registry's response: as a `WWW-Authenticate` header, a token, and an error document.
    pub fn answer(bytes: &[u8]) {
        hoist_registry::parse_challenges(&String::from_utf8_lossy(bytes));
        if let Ok(answer) = hoist_registry::read_token(bytes) {
            assert!(!answer.token.is_empty() && (10..24 * 3600).contains(&answer.life.as_secs()));
        }
        if let Some(text) = hoist_registry::error_text(bytes) {
            assert!(!text.is_empty() && !text.contains(char::is_control));
        }
    }

    /// Parses an image's configuration, and writes and reads a valid one again.
    pub fn config(bytes: &[u8]) {
        if let Ok(config) = json::from_slice::<crate::ImageConfig>(bytes) {
            let _ = (config.platform(), config.created_at());
            let written = serde_json::to_vec(&config).expect("a configuration can be written");
            json::from_slice::<crate::ImageConfig>(&written).expect("a written configuration can be read again");
        }
    }
}

pub use hoist_oci::{
    Algorithm, AnyManifest, Attestation, Compression, ContainerConfig, Descriptor, Digest, DigestError, DigestHasher,
    HealthConfig, History, ImageConfig, ImageId, Index, LayerCompressionOptions, Manifest, Platform, PlatformError,
    RootFs, media_type,
};
pub use hoist_proto::spec::{PullPolicy, RegistryCredentials};
pub use hoist_registry::{
    ArrivingBlob, BlobDirectory, BlobQuery, BlobSource, Error, ImagePeer, LayerPhase, PullEvent, Reference,
    ReferenceError, RegistryOptions, RegistryProxies, RegistrySearchResult, RemoteManifest, RemoteRegistryClient,
    RetryPolicy, TransferProgress, stored_credentials,
};
pub use images::{
    BuildLayer, BuiltImageOptions, BuiltLayer, BuiltinImage, BuiltinImageSource, CacheLocation, CacheManifest,
    CachedImage, ChangeKind, CommitOptions, ContainerUse, FileChange, HistoryEntry, Image, ImageLease, ImageListFilter,
    ImageRemoveOptions, ImageStore, ImageSummary, ImportOptions, IndexFormat, IndexImage, KeptAs, LayerArchive,
    LoadedImage, PeerBlob, PeerManifest, PlatformVariant, PruneOptions, PruneReport, PullNames, PullOptions,
    PushOptions, PushedManifest, RemovedItem, SaveFormat, Snapshot,
};
pub use pipeline::decompress;
pub use store::{patch_base, spread_subdirectories};
