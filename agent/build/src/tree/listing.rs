//! Lists what a `COPY` writes, so that a later one can find the differences without reading the layer.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use sha2::{Digest, Sha256};

use super::hash::{ContentDigests, read_link};
use super::root::ConfinedRoot;
use super::select::{SelectedFileKind, SelectedItem};
use crate::BuildError;

/// The first bytes of a stored listing. The digest of its entries follows, and then the entries.
const LISTING_FORMAT: &[u8] = b"hoist-listing-1\n";

/// The digest of an entry's type, mode, modification time and content.
type Fingerprint = [u8; 32];

/// The entries of a selection, by their paths relative to the destination. The paths are kept as bytes, which compare
/// much faster.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct CopyListing(BTreeMap<Vec<u8>, Fingerprint>);

impl CopyListing {
    /// Lists items whose targets are unique.
    ///
    /// # Errors
    /// If a symbolic link cannot be read.
    pub(crate) fn of(root: &ConfinedRoot, items: &[SelectedItem], files: &ContentDigests) -> Result<Self, BuildError> {
        let mut entries = Vec::with_capacity(items.len());
        for (at, item) in items.iter().enumerate() {
            let mut hasher = Sha256::new();
            hasher.update(item.stat.st_mode.to_le_bytes());
            // The attributes of the source directory itself are not copied.
            if !item.target.as_os_str().is_empty() {
                hasher.update(item.stat.st_mtime.to_le_bytes());
                hasher.update(item.stat.st_mtime_nsec.to_le_bytes());
            }

            if let Some(content) = files.get(&at) {
                hasher.update(content);
            } else if item.kind == SelectedFileKind::Symlink {
                hasher.update(read_link(root, item)?);
            }
            entries.push((item.target.as_os_str().as_bytes().to_vec(), hasher.finalize().into()));
        }
        Ok(Self(entries.into_iter().collect()))
    }

    /// Returns the paths that `other` lacks or has with other contents or attributes.
    pub(super) fn changed_since<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a Path> {
        let changed = self.0.iter().filter(|(path, fingerprint)| other.0.get(*path) != Some(fingerprint));
        changed.map(|(path, _)| Path::new(OsStr::from_bytes(path)))
    }

    /// Returns the paths that only `other` has.
    pub(super) fn removed_since<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a Path> {
        let removed = other.0.keys().filter(|path| !self.0.contains_key(*path));
        removed.map(|path| Path::new(OsStr::from_bytes(path)))
    }

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let mut entries = Vec::new();
        for (path, fingerprint) in &self.0 {
            entries.extend_from_slice(fingerprint);
            entries.extend_from_slice(path);
            entries.push(0);
        }
        [LISTING_FORMAT, &Sha256::digest(&entries)[..], &entries].concat()
    }

    /// Returns `None` if the bytes are damaged or of another format.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (digest, mut rest) = bytes.strip_prefix(LISTING_FORMAT)?.split_first_chunk::<32>()?;
        if Sha256::digest(rest)[..] != digest[..] {
            return None;
        }

        let mut entries = Vec::new();
        while let Some((fingerprint, tail)) = rest.split_first_chunk() {
            let end = tail.iter().position(|byte| *byte == 0)?;
            entries.push((tail[..end].to_vec(), *fingerprint));
            rest = &tail[end + 1..];
        }
        Some(Self(entries.into_iter().collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_listing_is_read() {
        let listing = CopyListing([(Vec::new(), [0; 32]), (b"a/b".to_vec(), [7; 32])].into());
        let bytes = listing.to_bytes();

        assert_eq!(CopyListing::from_bytes(&bytes), Some(listing));
        for cut in 0..bytes.len() {
            assert_eq!(CopyListing::from_bytes(&bytes[..cut]), None, "{cut}");
        }
    }
}
