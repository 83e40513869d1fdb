//! The manifest beside CRIU's images: the names under which CRIU was given resources from outside the container.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use hoist_toolbox::json;
use serde::{Deserialize, Serialize};

const CHECKPOINT_MANIFEST_FILE: &str = "hoist-checkpoint.json";
const CHECKPOINT_FORMAT_VERSION: u32 = 1;

/// The resources that were declared external to CRIU for a dump.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CheckpointManifest {
    pub version: u32,
    /// The inodes of the pipes that were stdin, stdout and stderr.
    pub streams: [Option<u64>; 3],
    /// Mount points whose source is on the host, with CRIU's names for them.
    pub mounts: Vec<ExternalMount>,
    /// Whether the network namespace was declared external.
    pub network: bool,
    /// CRIU's images with their lengths in bytes. They are checked because CRIU hangs if some of them are truncated.
    #[serde(default)]
    images: BTreeMap<String, u64>,
}

/// A mount whose source is on the host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ExternalMount {
    pub key: String,
    /// The mount point inside the container.
    pub target: String,
}

impl CheckpointManifest {
    pub(super) fn new(streams: [Option<u64>; 3], mounts: Vec<ExternalMount>, network: bool) -> Self {
        Self { version: CHECKPOINT_FORMAT_VERSION, streams, mounts, network, images: BTreeMap::new() }
    }

    /// Writes the manifest. Must be called last: without the manifest the images are not a checkpoint.
    pub(super) fn write(&mut self, images: &Path) -> io::Result<()> {
        for entry in std::fs::read_dir(images)? {
            let entry = entry?;
            self.images.insert(entry.file_name().to_string_lossy().into_owned(), entry.metadata()?.len());
        }
        std::fs::write(images.join(CHECKPOINT_MANIFEST_FILE), serde_json::to_vec(self)?)
    }

    /// Reads the manifest and checks that all of its images are complete.
    pub(super) fn read(images: &Path) -> io::Result<Self> {
        let invalid = |why| Err(io::Error::new(io::ErrorKind::InvalidData, why));
        let manifest: Self = json::from_slice(&std::fs::read(images.join(CHECKPOINT_MANIFEST_FILE))?)?;
        if manifest.version != CHECKPOINT_FORMAT_VERSION {
            return invalid(format!(
                "it has format version {}, and only version {CHECKPOINT_FORMAT_VERSION} is supported",
                manifest.version
            ));
        }
        for (name, wanted) in &manifest.images {
            match std::fs::metadata(images.join(name)).map(|meta| meta.len()) {
                Ok(length) if length == *wanted => {}
                Ok(length) => return invalid(format!("it is damaged: {name} has {length} bytes instead of {wanted}")),
                Err(error) => return invalid(format!("it is damaged: {name}: {error}")),
            }
        }
        Ok(manifest)
    }
}

/// Returns whether a directory contains a checkpoint that Hoist has created.
#[must_use]
pub fn is_checkpoint(images: &Path) -> bool {
    images.join(CHECKPOINT_MANIFEST_FILE).is_file()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checkpoint_is_valid_only_when_complete() {
        let dir = tempfile::tempdir().unwrap();
        let pages = dir.path().join("pages-1.img");
        std::fs::write(&pages, [1; 4096]).unwrap();
        assert!(!is_checkpoint(dir.path()));
        let mut manifest = CheckpointManifest::new([None, Some(7), None], Vec::new(), true);
        manifest.write(dir.path()).unwrap();
        assert!(is_checkpoint(dir.path()));
        // Files that are added later do not belong to CRIU.
        std::fs::write(dir.path().join("files.tar"), "").unwrap();
        assert_eq!(CheckpointManifest::read(dir.path()).unwrap(), manifest);
        std::fs::write(&pages, "").unwrap();
        let error = CheckpointManifest::read(dir.path()).unwrap_err();
        assert_eq!(error.to_string(), "it is damaged: pages-1.img has 0 bytes instead of 4096");
        std::fs::remove_file(&pages).unwrap();
        let error = CheckpointManifest::read(dir.path()).unwrap_err().to_string();
        assert!(error.starts_with("it is damaged: pages-1.img: No such file"), "{error}");
    }

    #[test]
    fn frozen_records_open_whole() {
        hoist_frozen::check::<super::CheckpointManifest>("checkpoint");
    }
}
