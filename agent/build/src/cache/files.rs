//! The digests of files that were read before, by the files' identities.

use redb::{ReadableDatabase, ReadableTable};
use rustix::fs::Stat;

use super::schema::FILE_DIGESTS_TABLE;
use super::store::{BuildCacheStore, now};
use crate::tree::FileDigests;

/// A file modified less than this many seconds before it was read may be modified again without its timestamps
/// changing.
const RACY_WINDOW_SECONDS: i64 = 2;

/// Returns the identity of a file, which stays the same as long as the file is unchanged.
fn identity(stat: &Stat) -> [u8; 56] {
    let mut bytes = [0; 56];
    let parts = [
        stat.st_dev as i64,
        stat.st_ino as i64,
        stat.st_size,
        stat.st_mtime,
        stat.st_mtime_nsec as i64,
        stat.st_ctime,
        stat.st_ctime_nsec as i64,
    ];
    for (to, part) in bytes.as_chunks_mut().0.iter_mut().zip(parts) {
        *to = part.to_le_bytes();
    }
    bytes
}

/// The digests of files by their identities, looked up in a single transaction for a whole context.
pub(crate) struct FileDigestCache<'a> {
    cache: &'a BuildCacheStore,
    table: Option<redb::ReadOnlyTable<&'static [u8], &'static [u8]>>,
}

impl BuildCacheStore {
    pub(crate) fn files(&self) -> FileDigestCache<'_> {
        let table = self.behind.db.begin_read().ok().and_then(|txn| txn.open_table(FILE_DIGESTS_TABLE).ok());
        FileDigestCache { cache: self, table }
    }
}

impl FileDigests for FileDigestCache<'_> {
    fn get(&self, stat: &Stat) -> Option<[u8; 32]> {
        let identity = identity(stat);
        if let Some(digest) = self.cache.behind.lock_pending().file(&identity) {
            return Some(*digest);
        }
        self.table.as_ref()?.get(identity.as_slice()).ok()??.value().try_into().ok()
    }

    fn put(&self, read: Vec<(Stat, [u8; 32])>) {
        let settled = now() - RACY_WINDOW_SECONDS;
        let lasting = read.into_iter().filter(|(stat, _)| stat.st_ctime < settled && stat.st_mtime < settled);
        self.cache.behind.change(|waiting| {
            waiting.fresh.files.extend(lasting.map(|(stat, digest)| (identity(&stat), digest)));
        });
    }
}
