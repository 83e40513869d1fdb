//! A release: a directory with the archives and packages of one version.

mod build;
mod manifest;
pub(crate) mod own;

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Read},
    path::{Path, PathBuf},
};

pub(crate) use build::Build;
pub(crate) use manifest::{FileKind, MANIFEST_NAME, Manifest, ReleaseFile};
use sha2::{Digest, Sha256};
use tempfile::TempDir;
use tokio::sync::Mutex;

const ID_LENGTH: usize = 16;

#[derive(Debug, thiserror::Error)]
pub(crate) enum ReleaseError {
    #[error("cannot read the release: {0}")]
    Io(#[from] io::Error),
    #[error("invalid {}: {reason}", path.display())]
    InvalidManifest { path: PathBuf, reason: String },
    #[error("{} has no release for nodes: expected release.json and hoist-VERSION-linux-ARCH.tar.gz, as contrib/release writes them", .0.display())]
    Empty(PathBuf),
    #[error("{} has several versions and no release.json: keep only one of them there", .0.display())]
    SeveralVersions(PathBuf),
    #[error("{} is damaged: its digest is not the one in release.json; copy or build it again", .0.display())]
    Damaged(PathBuf),
    #[error("{} has no binary of Hoist", .0.display())]
    NoBinary(PathBuf),
    #[error(
        "release {version} has no {kind} for the architecture {architecture}{}: use --from with a release that has one",
        if others.is_empty() { String::new() } else { format!(", only for {}", others.join(" and ")) }
    )]
    MissingArchitecture { version: String, kind: FileKind, architecture: String, others: Vec<String> },
}

impl From<ReleaseError> for hoist_cli_base::failure::Failure {
    fn from(error: ReleaseError) -> Self {
        Self::new(error.to_string())
    }
}

/// A release whose files have been verified.
#[derive(Debug)]
pub(crate) struct Release {
    pub(crate) manifest: Manifest,
    directory: PathBuf,
    /// By architecture. Finding one takes a second, and every machine asks.
    binary_digests: Mutex<BTreeMap<String, String>>,
    _temporary: Option<TempDir>,
}

impl Release {
    pub(crate) async fn open(directory: &Path) -> Result<Self, ReleaseError> {
        let directory = directory.to_owned();
        hoist_toolbox::blocking(move || {
            let manifest_path = directory.join(MANIFEST_NAME);
            let manifest = if manifest_path.exists() { Manifest::read(&manifest_path)? } else { describe(&directory)? };
            Self { manifest, directory, binary_digests: Mutex::default(), _temporary: None }.verified()
        })
        .await
    }

    /// Takes over a directory with the manifest's files.
    pub(crate) fn temporary(manifest: Manifest, directory: TempDir) -> Result<Self, ReleaseError> {
        let path = directory.path().to_owned();
        Self { manifest, directory: path, binary_digests: Mutex::default(), _temporary: Some(directory) }.verified()
    }

    fn verified(self) -> Result<Self, ReleaseError> {
        if self.manifest.files.is_empty() {
            return Err(ReleaseError::Empty(self.directory));
        }

        for file in &self.manifest.files {
            let path = self.path(file);
            if digest(fs_err::File::open(&path)?)? != file.sha256 {
                return Err(ReleaseError::Damaged(path));
            }
        }
        Ok(self)
    }

    /// Names the release's directory on machines. Other files give another id, even with the same version.
    pub(crate) fn id(&self) -> String {
        let digests: BTreeSet<&str> = self.manifest.files.iter().map(|file| file.sha256.as_str()).collect();
        let mut id = hoist_toolbox::hex(&Sha256::digest(String::from_iter(digests)));
        id.truncate(ID_LENGTH);
        id
    }

    pub(crate) fn path(&self, file: &ReleaseFile) -> PathBuf {
        self.directory.join(&file.name)
    }

    /// Returns the digest of the binary for an architecture. It tells builds apart that report the same version.
    pub(crate) async fn binary_digest(&self, architecture: &str) -> Result<String, ReleaseError> {
        let mut known = self.binary_digests.lock().await;
        if let Some(digest) = known.get(architecture) {
            return Ok(digest.clone());
        }

        let archive = self.path(self.manifest.file(FileKind::Archive, architecture)?);
        let digest = hoist_toolbox::blocking(move || digest_of_binary(&archive)).await?;
        known.insert(architecture.to_owned(), digest.clone());
        Ok(digest)
    }
}

fn digest_of_binary(path: &Path) -> Result<String, ReleaseError> {
    let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(fs_err::File::open(path)?));
    for entry in archive.entries()? {
        let entry = entry?;
        if entry.path()?.components().skip(1).eq(Path::new("hoist").components()) {
            return Ok(digest(entry)?);
        }
    }
    Err(ReleaseError::NoBinary(path.to_owned()))
}

/// Describes a directory by the names of its files. Releases before 0.13.0 have no manifest.
fn describe(directory: &Path) -> Result<Manifest, ReleaseError> {
    let mut versions = BTreeSet::new();
    let mut files = Vec::new();
    for entry in fs_err::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let Some((kind, version, architecture)) = manifest::parse_file_name(&name) else { continue };

        versions.insert(version.to_owned());
        files.push(ReleaseFile::new(name.clone(), kind, architecture, digest(fs_err::File::open(entry.path())?)?));
    }

    let version = versions.pop_first().ok_or_else(|| ReleaseError::Empty(directory.to_owned()))?;
    if !versions.is_empty() {
        return Err(ReleaseError::SeveralVersions(directory.to_owned()));
    }
    Ok(Manifest { version, date: None, protocol: None, files })
}

fn digest(mut content: impl Read) -> io::Result<String> {
    let mut hasher = Sha256::new();
    let mut chunk = vec![0; 256 << 10];
    loop {
        match content.read(&mut chunk)? {
            0 => return Ok(hoist_toolbox::hex(&hasher.finalize())),
            length => hasher.update(&chunk[..length]),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    const ARCHIVE: &str = "hoist-0.12.0-linux-x86_64.tar.gz";

    #[tokio::test]
    async fn directory_without_manifest_must_have_one_version() {
        let directory = tempfile::tempdir().unwrap();
        assert_matches!(Release::open(directory.path()).await, Err(ReleaseError::Empty(_)));

        fs_err::write(directory.path().join(ARCHIVE), "one").unwrap();
        let release = Release::open(directory.path()).await.unwrap();
        assert_eq!(release.manifest.file(FileKind::Archive, "x86_64").unwrap().name, ARCHIVE);
        let missing = release.manifest.file(FileKind::Archive, "aarch64").unwrap_err().to_string();
        assert!(missing.contains("no archive for the architecture aarch64, only for x86_64"), "{missing}");

        fs_err::write(directory.path().join("hoist_0.11.0_amd64.deb"), "two").unwrap();
        assert_matches!(Release::open(directory.path()).await, Err(ReleaseError::SeveralVersions(_)));
    }

    #[tokio::test]
    async fn file_that_differs_from_the_manifest_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        fs_err::write(directory.path().join(ARCHIVE), "one").unwrap();
        let manifest = serde_json::to_vec(&describe(directory.path()).unwrap()).unwrap();
        fs_err::write(directory.path().join(MANIFEST_NAME), manifest).unwrap();

        fs_err::write(directory.path().join(ARCHIVE), "two").unwrap();
        assert_matches!(Release::open(directory.path()).await, Err(ReleaseError::Damaged(_)));
    }
}
