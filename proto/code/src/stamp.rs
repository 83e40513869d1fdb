//! Recognises unchanged files without reading them.

use std::{
    fs::Metadata,
    os::unix::{ffi::OsStrExt, fs::MetadataExt},
    path::Path,
    time::{SystemTime, UNIX_EPOCH},
};

use sha2::{Digest, Sha256};

const NANOS_PER_SECOND: i128 = 1_000_000_000;
/// A file that was changed less than this long ago may be changed again without its times changing.
const CLOCK_TICK_NANOS: i128 = 20_000_000;
/// The same for file systems whose times have no fractions.
const COARSE_CLOCK_TICK_NANOS: i128 = 2 * NANOS_PER_SECOND;

/// Returns the key under which a user's snapshots of a directory are stored.
pub fn source_key(host: &str, directory: &[u8]) -> String {
    let digest = Sha256::digest([host.as_bytes(), b":", directory].concat());
    hoist_toolbox::hex(&digest[..8])
}

/// A fingerprint of a file's name, inode, size and times. It differs whenever the file may have changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stamp(pub(crate) u64);

impl Stamp {
    /// Returns the stamp of the file with this relative path.
    pub fn of(path: &Path, meta: &Metadata) -> Self {
        let name = path.as_os_str().as_bytes();
        let times = [meta.mtime(), meta.mtime_nsec(), meta.ctime(), meta.ctime_nsec()];

        let mut stamp = Self(name.len() as u64).mix(meta.ino()).mix(meta.len()).mix(meta.mode().into());
        for time in times {
            stamp = stamp.mix(time.cast_unsigned());
        }
        for chunk in name.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            stamp = stamp.mix(u64::from_le_bytes(word));
        }
        stamp
    }

    /// Returns the stamp to store with a file that is read now. If the file's next change might go unnoticed, no later
    /// stamp equals it.
    pub(crate) fn for_storing(self, meta: &Metadata) -> Self {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
        let changed = i128::from(meta.ctime()) * NANOS_PER_SECOND + i128::from(meta.ctime_nsec());
        let tick = if meta.ctime_nsec() == 0 { COARSE_CLOCK_TICK_NANOS } else { CLOCK_TICK_NANOS };

        if now.cast_signed() - changed < tick { self.mix(now as u64) } else { self }
    }

    /// Encodes stamps for the client.
    pub fn encode_all(stamps: impl Iterator<Item = Self>) -> Vec<u8> {
        let mut bytes = Vec::new();
        stamps.for_each(|stamp| bytes.extend_from_slice(&stamp.0.to_le_bytes()));
        bytes
    }

    /// The reverse of [`Self::encode_all`].
    pub fn decode_all(bytes: &[u8]) -> Vec<Self> {
        bytes.as_chunks().0.iter().map(|word| Self(u64::from_le_bytes(*word))).collect()
    }

    /// SplitMix64. It is not a secure hash, but users gain nothing from a collision among their own files.
    fn mix(self, word: u64) -> Self {
        let mut state = (self.0 ^ word).wrapping_add(0x9e37_79b9_7f4a_7c15);
        state = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        state = (state ^ (state >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        Self(state ^ (state >> 31))
    }
}
