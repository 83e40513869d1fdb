//! Describes the regular files of a copy, so that a later copy can be compared with it after it is gone.
//!
//! Backup programs skip a file that has the size and the modification time that it had before: its *appearance*. A
//! comparison of two manifests says whether that is right for every such file.

use std::{
    collections::HashMap,
    fs::File,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use rustix::fs::Statx;
use sha2::{Digest as _, Sha256};

use super::{
    CopyError, CopyProgress,
    blocks::{self, Digest, shorten},
    change_time::{Signature, SyncPoint, signature},
    failed,
    message::BLOCK_BYTES,
};

/// Stands for a digest that is not known, in the stored form.
const UNKNOWN: Digest = [0; 16];

/// What a copy has of a regular file.
#[derive(Debug)]
pub(super) struct CopiedFile {
    size: u64,
    modified: (i64, u32),
    /// With this signature, the original is certain to be the same.
    pub unchanged_with: Option<Signature>,
    pub content: CopiedContent,
}

#[derive(Debug)]
pub(super) enum CopiedContent {
    /// The digests by the number of the block. Those that are missing are zeros.
    Blocks(HashMap<u64, Digest>),
    /// The kernel has copied it.
    Unread,
    /// The copy is a hole of the right size. The original takes this much of the disk.
    Omitted { bytes: u64 },
}

impl CopiedFile {
    pub fn new(stat: &Statx, synced: Option<SyncPoint>, content: CopiedContent) -> Self {
        let modified = (stat.stx_mtime.tv_sec, stat.stx_mtime.tv_nsec);
        let unchanged_with = match content {
            CopiedContent::Omitted { .. } => Some(signature(stat)),
            _ => synced.and_then(|synced| synced.trusted_signature(stat)),
        };
        Self { size: stat.stx_size, modified, unchanged_with, content }
    }

    pub fn is_omitted(&self) -> bool {
        matches!(self.content, CopiedContent::Omitted { .. })
    }

    fn appearance(&self) -> Digest {
        digest_of_numbers(&[self.size, self.modified.0.cast_unsigned(), self.modified.1.into()])
    }
}

/// The regular files of a copy, by their paths in the original.
#[derive(Debug, Default)]
pub struct CopiedFiles {
    pub(super) files: HashMap<PathBuf, CopiedFile>,
    /// The further names of files, each with the first one.
    pub(super) links: Vec<(PathBuf, PathBuf)>,
}

impl CopiedFiles {
    /// Returns whether the copy lacks the content of any file.
    pub fn has_omissions(&self) -> bool {
        self.files.values().any(CopiedFile::is_omitted)
    }

    /// Returns the space that the omitted content would take.
    pub fn omitted_bytes(&self) -> u64 {
        let bytes = |file: &CopiedFile| if let CopiedContent::Omitted { bytes } = file.content { bytes } else { 0 };
        self.files.values().map(bytes).sum()
    }

    /// Describes `copy`, which was made of `original`. It reads those files of a clone that their times cannot vouch for.
    ///
    /// # Errors
    /// Fails if it is cancelled.
    pub fn manifest(
        &self,
        original: &Path,
        copy: &Path,
        earlier: &TreeManifest,
        progress: &CopyProgress,
    ) -> Result<TreeManifest, CopyError> {
        let mut files = HashMap::with_capacity(self.files.len());
        for (path, file) in &self.files {
            let key = digest_of_path(path);
            let signature = file.unchanged_with.map(digest_of_signature);
            let mut version = FileVersion { appearance: file.appearance(), signature, content: None };
            let lookalike = earlier.files.get(&key).filter(|earlier| earlier.appearance == version.appearance);

            version.content = match (&file.content, lookalike) {
                (CopiedContent::Blocks(blocks), _) => Some(digest_of_blocks(blocks)),
                (_, Some(earlier)) if version.is_same_as(earlier) => earlier.content,
                (CopiedContent::Unread, _) if signature.is_none() || lookalike.is_some() => {
                    let copied = copy.join(path.strip_prefix(original).unwrap_or(path));
                    // A file without a digest only makes a later backup read everything.
                    read_digest(&copied, file.size, progress).ok()
                }
                _ => None,
            };
            progress.check()?;
            files.insert(key, version);
        }

        for (path, first) in &self.links {
            let version = files.get(&digest_of_path(first)).copied();
            files.extend(version.map(|version| (digest_of_path(path), version)));
        }
        Ok(TreeManifest { files })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct FileVersion {
    appearance: Digest,
    signature: Option<Digest>,
    content: Option<Digest>,
}

impl FileVersion {
    fn is_same_as(&self, other: &Self) -> bool {
        let has_same_signature = self.signature.is_some() && self.signature == other.signature;
        has_same_signature || self.content.is_some() && self.content == other.content
    }
}

/// The versions of a tree's regular files. Its signatures only hold until the machine restarts or its clock is set back.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct TreeManifest {
    /// By the digest of the path.
    files: HashMap<Digest, FileVersion>,
}

/// What became of the files that have kept their size and their modification time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lookalikes {
    /// There are so many, and all have the same content as before.
    Unchanged(u64),
    /// At least one has, or may have, another content.
    Changed,
}

impl TreeManifest {
    pub fn compare(&self, earlier: &Self) -> Lookalikes {
        let mut count = 0;
        for (key, version) in &self.files {
            match earlier.files.get(key).filter(|earlier| earlier.appearance == version.appearance) {
                Some(earlier) if version.is_same_as(earlier) => count += 1,
                Some(_) => return Lookalikes::Changed,
                None => {}
            }
        }
        Lookalikes::Unchanged(count)
    }

    /// Returns whether the file at a path is certain to be the one that is described here.
    pub(super) fn has(&self, path: &Path, stat: &Statx) -> bool {
        let described = self.files.get(&digest_of_path(path)).and_then(|version| version.signature);
        described == Some(digest_of_signature(signature(stat)))
    }

    /// Returns the stored form: four digests for each file.
    pub fn to_bytes(&self) -> Vec<u8> {
        let records = self.files.iter().flat_map(|(key, version)| {
            [*key, version.appearance, version.signature.unwrap_or(UNKNOWN), version.content.unwrap_or(UNKNOWN)]
        });
        records.collect::<Vec<Digest>>().into_flattened()
    }

    /// Reads what [`Self::to_bytes`] has returned.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (digests, []) = bytes.as_chunks() else { return None };
        let (records, []) = digests.as_chunks() else { return None };

        let known = |digest: Digest| (digest != UNKNOWN).then_some(digest);
        let files = records.iter().map(|&[key, appearance, signature, content]| {
            (key, FileVersion { appearance, signature: known(signature), content: known(content) })
        });
        Some(Self { files: files.collect() })
    }
}

fn digest_of_path(path: &Path) -> Digest {
    shorten(Sha256::new_with_prefix(path.as_os_str().as_bytes()))
}

fn digest_of_numbers(numbers: &[u64]) -> Digest {
    shorten(numbers.iter().fold(Sha256::new(), |hasher, number| hasher.chain_update(number.to_le_bytes())))
}

fn digest_of_signature(((major, minor, inode), size, seconds, nanos): Signature) -> Digest {
    digest_of_numbers(&[major.into(), minor.into(), inode, size, seconds.cast_unsigned(), nanos.into()])
}

fn digest_of_blocks(blocks: &HashMap<u64, Digest>) -> Digest {
    let mut sorted = Vec::from_iter(blocks);
    sorted.sort_unstable();

    let mut hasher = Sha256::new();
    for (number, digest) in sorted {
        hasher.update(number.to_le_bytes());
        hasher.update(digest);
    }
    shorten(hasher)
}

fn read_digest(path: &Path, size: u64, progress: &CopyProgress) -> Result<Digest, CopyError> {
    let file = File::open(path).map_err(failed("open", path))?;
    let mut buffer = vec![0; size.min(BLOCK_BYTES as u64) as usize];

    let mut digests = HashMap::new();
    for number in blocks::with_data(&file, size).map_err(failed("read", path))? {
        progress.check()?;
        let block = blocks::read(&file, number, size, &mut buffer).map_err(failed("read", path))?;
        digests.extend(blocks::digest(block).map(|digest| (number, digest)));
    }
    Ok(digest_of_blocks(&digests))
}
