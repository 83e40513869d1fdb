//! The content store: every blob that is stored under its digest is complete and was verified.

use std::io::{self, Read, Seek, Write};
use std::path::{Path, PathBuf};

use fs_err as fs;
use hoist_oci::{Algorithm, Digest, DigestHasher};
use hoist_toolbox::AtomicWrite;

use crate::error::Error;
use crate::pins::{DigestPin, DigestPins};

/// The maximum size of manifests and configurations; registries refuse larger ones too.
pub const MAX_DOCUMENT_BYTES: u64 = 8 << 20;

/// The blobs of one data root. Cheap to clone.
#[derive(Debug, Clone)]
pub struct BlobStore {
    dir: PathBuf,
}

impl BlobStore {
    /// Opens the store, creates its missing directories, and removes the files of interrupted writes.
    pub fn open(dir: PathBuf) -> Result<BlobStore, Error> {
        for sub in ["sha256", "sha512", "partial"] {
            let dir = dir.join(sub);
            fs::create_dir_all(&dir).map_err(|e| Error::io("create", &dir, e))?;
            hoist_toolbox::remove_temporaries(&dir);
        }
        Ok(BlobStore { dir })
    }

    /// Returns the path of a blob, whether or not it exists.
    pub fn path(&self, digest: &Digest) -> PathBuf {
        self.dir.join(digest.algorithm().name()).join(digest.hex())
    }

    /// Returns the size of a blob, if it exists.
    pub fn size(&self, digest: &Digest) -> Option<u64> {
        fs::metadata(self.path(digest)).ok().map(|m| m.len())
    }

    /// Opens a blob.
    pub fn open_blob(&self, digest: &Digest) -> Result<fs::File, Error> {
        let path = self.path(digest);
        fs::File::open(&path).map_err(|e| Error::io("open blob", path, e))
    }

    /// Reads a small blob and verifies it again.
    pub fn read(&self, digest: &Digest) -> Result<Vec<u8>, Error> {
        let path = self.path(digest);
        let file = self.open_blob(digest)?;
        let mut bytes = Vec::new();
        file.take(MAX_DOCUMENT_BYTES + 1).read_to_end(&mut bytes).map_err(|e| Error::io("read blob", &path, e))?;
        let mut hasher = DigestHasher::new(digest.algorithm());
        hasher.update(&bytes);
        let actual = hasher.finish();
        if actual != *digest {
            return Err(Error::Corrupt { what: format!("blob {}", path.display()), expected: digest.clone(), actual });
        }
        Ok(bytes)
    }

    /// Stores a small blob under its (already verified) digest. It need not be durable if only an unsynced record
    /// refers to it: after a crash, both are either used or discarded.
    ///
    /// # Errors
    ///
    /// If the blob cannot be written, or is larger than [`MAX_DOCUMENT_BYTES`] and so could not be read back.
    pub fn put_as(&self, digest: &Digest, bytes: &[u8], durable: bool) -> Result<(), Error> {
        if bytes.len() as u64 > MAX_DOCUMENT_BYTES {
            let message = format!(
                "its steps, variables and labels take {} bytes, more than the {MAX_DOCUMENT_BYTES} that an image may have",
                bytes.len()
            );
            return Err(Error::invalid("the image's configuration", message));
        }
        if self.size(digest) == Some(bytes.len() as u64) {
            return Ok(());
        }

        let path = self.path(digest);
        AtomicWrite::PRIVATE.durable(durable).write(&path, bytes).map_err(|e| Error::io("write", &path, e))
    }

    /// Returns the partial file into which a blob is downloaded.
    pub fn partial(&self, digest: &Digest) -> PartialBlob {
        PartialBlob {
            path: self.dir.join("partial").join(format!("{}-{}", digest.algorithm().name(), digest.hex())),
            digest: digest.clone(),
        }
    }

    /// Returns a writer for a blob whose digest is known only at the end.
    pub fn writer(&self) -> Result<BlobWriter, Error> {
        let dir = self.dir.join("partial");
        let file = tempfile::Builder::new()
            .prefix(".new-")
            .tempfile_in(&dir)
            .map_err(|e| Error::io("write blob in", &dir, e))?;
        Ok(BlobWriter { blobs: self.clone(), file, hasher: DigestHasher::new(Algorithm::Sha256), size: 0 })
    }

    /// Turns a complete, verified partial file into a blob.
    pub(crate) fn commit(&self, partial: &PartialBlob) -> Result<(), Error> {
        let path = self.path(&partial.digest);
        sync_if_replacing(&partial.path, &path)?;
        fs::rename(&partial.path, &path).map_err(|e| Error::io("store blob", path, e))
    }

    /// Removes a blob unless it is pinned or recorded; returns the number of bytes that were freed.
    pub fn remove_unused(&self, digest: &Digest, pins: &DigestPins, is_recorded: impl FnOnce() -> bool) -> u64 {
        remove_unused_file(&self.path(digest), digest, pins, is_recorded)
    }

    /// Returns all blobs in the store.
    pub fn list(&self) -> Result<Vec<Digest>, Error> {
        let mut all = Vec::new();
        for algorithm in ["sha256", "sha512"] {
            let dir = self.dir.join(algorithm);
            for entry in fs::read_dir(&dir).map_err(|e| Error::io("list", &dir, e))? {
                let entry = entry.map_err(|e| Error::io("list", &dir, e))?;
                let name = entry.file_name();
                // Other names are those of temporary files, which may be in use.
                all.extend(format!("{algorithm}:{}", name.to_string_lossy()).parse::<Digest>());
            }
        }
        Ok(all)
    }

    /// Turns a blob that no record refers to back into a partial one. Called after a start; a later pull can use the
    /// blob after verifying it again.
    pub fn demote_to_partial(&self, digest: &Digest) {
        let partial = self.partial(digest);
        if let Err(e) = fs::rename(self.path(digest), &partial.path) {
            tracing::warn!(error = %e, "cannot mark a leftover blob as partial");
        }
    }

    /// Removes temporary files, and partial blobs that were not used for a week.
    pub fn clean_partials(&self) {
        let dir = self.dir.join("partial");
        let Ok(entries) = fs::read_dir(&dir) else { return };
        for entry in entries.flatten() {
            let temporary = entry.file_name().to_string_lossy().starts_with(".new-");
            let age = entry
                .metadata()
                .ok()
                .and_then(|m| m.modified().ok())
                .and_then(|t| t.elapsed().ok())
                .unwrap_or_default();
            if temporary || age.as_secs() > 7 * 24 * 3600 {
                drop(fs::remove_file(entry.path()));
            }
        }
    }

    /// Removes all partial blobs that are not in use; returns their size in bytes.
    pub fn remove_partials(&self, pins: &DigestPins) -> u64 {
        let Ok(entries) = fs::read_dir(self.dir.join("partial")) else { return 0 };
        let mut freed = 0;
        for entry in entries.flatten() {
            let name = entry.file_name().to_string_lossy().replacen('-', ":", 1);
            let Ok(digest) = name.parse::<Digest>() else { continue };
            freed += remove_unused_file(&entry.path(), &digest, pins, || false);
        }
        freed
    }
}

/// Images that are on the disk may rely on the blob that is there, and a power failure would leave them an empty one.
fn sync_if_replacing(new: &Path, blob: &Path) -> Result<(), Error> {
    if !blob.exists() {
        return Ok(());
    }
    fs::File::open(new).and_then(|file| file.sync_data()).map_err(|e| Error::io("store blob", blob, e))
}

fn remove_unused_file(path: &Path, digest: &Digest, pins: &DigestPins, is_recorded: impl FnOnce() -> bool) -> u64 {
    let remove = || -> io::Result<u64> {
        // Freeing a large file's blocks is slow. That happens when it is closed, so the pins are locked only briefly.
        let file = fs::File::open(path)?;
        let size = file.metadata()?.len();
        let unlink = || if is_recorded() { Ok(0) } else { fs::remove_file(path).map(|()| size) };
        pins.unless_pinned(digest, unlink).unwrap_or(Ok(0))
    };
    remove().unwrap_or_else(|error| {
        if error.kind() != io::ErrorKind::NotFound {
            tracing::warn!(%error, "cannot remove a blob");
        }
        0
    })
}

/// A partially downloaded blob. It is kept if the transfer fails, so that another one can continue it.
#[derive(Debug, Clone)]
pub struct PartialBlob {
    path: PathBuf,
    digest: Digest,
}

impl PartialBlob {
    /// Returns the path of the file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Creates the file if it does not exist.
    pub fn create(&self) -> Result<(), Error> {
        let open = fs::OpenOptions::new().write(true).create(true).truncate(false).open(&self.path);
        open.map(drop).map_err(|e| Error::io("create partial blob", &self.path, e))
    }

    /// Opens the file to continue writing, and hashes its contents. If it is longer than `limit` bytes, it cannot be
    /// the beginning of this blob.
    pub(crate) fn resume(&self, limit: u64) -> Result<(fs::File, DigestHasher, u64), Error> {
        let mut file = fs::OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(&self.path)
            .map_err(|e| Error::io("open partial blob", &self.path, e))?;
        let mut hasher = DigestHasher::new(self.digest.algorithm());
        let length = file.metadata().map_err(|e| Error::io("look at", &self.path, e))?.len();
        if length > limit {
            file.set_len(0).map_err(|e| Error::io("empty", &self.path, e))?;
            return Ok((file, hasher, 0));
        }
        let hashed = hasher.update_reader(&mut file).map_err(|e| Error::io("read partial blob", &self.path, e))?;
        file.seek(io::SeekFrom::Start(hashed)).map_err(|e| Error::io("read partial blob", &self.path, e))?;
        Ok((file, hasher, hashed))
    }

    /// Truncates the file instead of replacing it, because it may have readers.
    pub(crate) fn empty(&self) -> Result<(), Error> {
        let file = fs::OpenOptions::new()
            .write(true)
            .open(&self.path)
            .map_err(|e| Error::io("open partial blob", &self.path, e))?;
        file.set_len(0).map_err(|e| Error::io("empty", &self.path, e))
    }

    /// Removes the file, because it is not the beginning of the blob.
    pub(crate) fn discard(&self) {
        drop(fs::remove_file(&self.path));
    }
}

/// A writer for a blob that computes its digest.
pub struct BlobWriter {
    blobs: BlobStore,
    file: tempfile::NamedTempFile,
    hasher: DigestHasher,
    size: u64,
}

impl BlobWriter {
    /// Stores the blob; returns its digest and size, and a pin, because no record refers to it yet.
    pub fn finish_pinned(self, pins: &DigestPins) -> Result<(Digest, u64, DigestPin), Error> {
        let digest = self.hasher.finish();
        let pin = pins.pin(&digest);
        let path = self.blobs.path(&digest);
        sync_if_replacing(self.file.path(), &path)?;
        self.file.persist(&path).map_err(|e| Error::io("store blob", path, e.error))?;
        Ok((digest, self.size, pin))
    }
}

impl Write for BlobWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let n = self.file.write(bytes)?;
        self.hasher.update(&bytes[..n]);
        self.size += n as u64;
        Ok(n)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_blob_can_be_read_back() {
        let dir = tempfile::tempdir().unwrap();
        let blobs = BlobStore::open(dir.path().to_owned()).unwrap();
        let put = |size: u64| {
            let bytes = vec![b' '; size as usize];
            let mut hasher = DigestHasher::new(Algorithm::Sha256);
            hasher.update(&bytes);
            let digest = hasher.finish();
            blobs.put_as(&digest, &bytes, false)?;
            blobs.read(&digest).map(|read| read.len() as u64)
        };
        assert_eq!(put(MAX_DOCUMENT_BYTES).unwrap(), MAX_DOCUMENT_BYTES);
        assert!(put(MAX_DOCUMENT_BYTES + 1).unwrap_err().to_string().contains("more than the 8388608"));
    }
}
