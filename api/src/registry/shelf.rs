//! A node's blobs of the registry. They are apart from its images, so no pruning of those can reach them.
//!
//! The leader collects in two steps: a survey names the blobs that nothing pins, and a later order removes those of them
//! that the store does not need. A pin in between takes its blob off the survey. So a push may release its pins as soon
//! as its manifest is stored: any survey that has the blob began after that.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    io::{self, Write},
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use axum::{body::Body, http::StatusCode};
use bytes::Bytes;
use futures_util::StreamExt;
use hoist_image::{Algorithm, Digest, DigestHasher};
use hoist_proto::id::NodeId;
use hoist_toolbox::{blocking, unit::format_bytes};
use serde::{Deserialize, Serialize};
use tempfile::TempPath;

use super::{RegistryError, file_body, uploads::OpenUploads};

/// How long a blob that was uploaded waits for its manifest.
pub(super) const UPLOAD_LIFETIME: Duration = Duration::from_hours(24);
/// The same for one that a client has only found, and may not be pushing at all.
pub(super) const SIGHTING_LIFETIME: Duration = Duration::from_hours(1);
/// How long a transfer may move no data.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_mins(2);
/// The disk also has the cluster's log. A tenth of it stays free, or else this much.
const MAX_RESERVE_BYTES: u64 = 2 << 30;
const BATCH_BYTES: usize = 2 << 20;
/// A large blob goes to the disk while it arrives, so that its end does not wait for all of it.
const SYNC_INTERVAL_BYTES: u64 = 32 << 20;

/// Where a blob is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BlobPlace {
    pub size: u64,
    pub nodes: BTreeSet<NodeId>,
}

#[derive(Debug)]
struct Pin {
    place: BlobPlace,
    /// The pushes that have not stored their manifests yet.
    pushes: u32,
    until: Instant,
}

#[derive(Debug, Default)]
struct ShelfState {
    /// By blob and holder: a repository, to which the blob then belongs, or one copying.
    pins: HashMap<(Digest, String), Pin>,
    /// The number of the last survey, and what may be removed after it.
    survey: (u64, BTreeSet<Digest>),
    is_prepared: bool,
}

/// What a node has.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Survey {
    pub number: u64,
    pub blobs: BTreeSet<Digest>,
}

/// Clones share the same state. Nothing is on the disk before the first blob.
#[derive(Debug, Clone)]
pub struct BlobShelf {
    dir: Arc<PathBuf>,
    state: Arc<Mutex<ShelfState>>,
    pub(super) uploads: OpenUploads,
}

impl BlobShelf {
    pub fn new(dir: PathBuf) -> Self {
        Self { dir: Arc::new(dir), state: Arc::default(), uploads: OpenUploads::default() }
    }

    fn state(&self) -> MutexGuard<'_, ShelfState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn blobs_dir(&self) -> PathBuf {
        self.dir.join("sha256")
    }

    fn uploads_dir(&self) -> PathBuf {
        self.dir.join("uploads")
    }

    fn path(&self, digest: &Digest) -> PathBuf {
        self.blobs_dir().join(digest.hex())
    }

    /// Creates the directories, and removes the uploads of an earlier daemon.
    fn prepare(&self) -> io::Result<()> {
        let mut state = self.state();
        if state.is_prepared {
            return Ok(());
        }

        if self.uploads_dir().exists() {
            fs_err::remove_dir_all(self.uploads_dir())?;
        }
        for dir in [self.blobs_dir(), self.uploads_dir()] {
            std::os::unix::fs::DirBuilderExt::mode(std::fs::DirBuilder::new().recursive(true), 0o700).create(dir)?;
        }
        for dir in self.dir.ancestors().take(2) {
            fs_err::File::open(dir)?.sync_all()?;
        }
        state.is_prepared = true;
        Ok(())
    }

    pub(super) fn size(&self, digest: &Digest) -> Option<u64> {
        std::fs::metadata(self.path(digest)).ok().map(|file| file.len())
    }

    /// Keeps a blob from being collected, here and wherever else it is.
    pub(super) fn pin(&self, digest: &Digest, holder: &str, place: BlobPlace, lifetime: Duration) {
        let until = Instant::now() + lifetime;
        let mut state = self.state();
        state.survey.1.remove(digest);

        let pin = state.pins.entry((digest.clone(), holder.to_owned())).or_insert(Pin {
            place: BlobPlace::default(),
            pushes: 0,
            until,
        });
        pin.place.size = place.size;
        pin.place.nodes.extend(place.nodes);
        pin.pushes = pin.pushes.saturating_add(1);
        pin.until = pin.until.max(until);
    }

    /// Returns where those of the blobs are that this holder has pinned.
    pub(super) fn pinned_by(&self, holder: &str, digests: &[Digest]) -> BTreeMap<Digest, BlobPlace> {
        let state = self.state();
        let place = |digest: &Digest| {
            Some((digest.clone(), state.pins.get(&(digest.clone(), holder.to_owned()))?.place.clone()))
        };
        digests.iter().filter_map(place).collect()
    }

    pub(super) fn pinned(&self) -> BTreeSet<Digest> {
        self.state().pins.keys().map(|(digest, _)| digest.clone()).collect()
    }

    /// Ends one push's pins.
    pub(super) fn release(&self, holder: &str, digests: &[Digest]) {
        let mut state = self.state();
        for key in digests.iter().map(|digest| (digest.clone(), holder.to_owned())) {
            let Some(pin) = state.pins.get_mut(&key) else { continue };
            pin.pushes -= 1;
            pin.until = pin.until.min(Instant::now() + SIGHTING_LIFETIME);
            if pin.pushes == 0 {
                state.pins.remove(&key);
            }
        }
    }

    /// Lists the blobs, and drops the pins and uploads that have expired.
    pub(super) fn survey(&self) -> io::Result<Survey> {
        let mut blobs = BTreeSet::new();
        if self.dir.exists() {
            self.prepare()?;
            self.uploads.drop_expired();
            for entry in fs_err::read_dir(self.blobs_dir())? {
                blobs.extend(format!("sha256:{}", entry?.file_name().display()).parse::<Digest>());
            }
        }

        let mut state = self.state();
        state.pins.retain(|_, pin| pin.until > Instant::now());
        let mut removable = blobs.clone();
        for (digest, _) in state.pins.keys() {
            removable.remove(digest);
        }

        // Random, so that an order from before a restart fits no later survey.
        let number = u64::from_le_bytes(hoist_toolbox::random());
        state.survey = (number, removable);
        Ok(Survey { number, blobs })
    }

    /// Removes those of the blobs that nothing has pinned since that survey, and returns their bytes.
    pub(super) fn remove(&self, survey: u64, digests: &[Digest]) -> io::Result<u64> {
        let mut freed = 0;
        for digest in digests {
            // A large file's blocks are freed when it is closed, which is after the lock.
            let Ok(file) = fs_err::File::open(self.path(digest)) else { continue };
            let mut state = self.state();
            if state.survey.0 == survey && state.survey.1.remove(digest) {
                fs_err::remove_file(self.path(digest))?;
                freed += file.metadata()?.len();
            }
        }
        Ok(freed)
    }

    /// Returns a part of a blob; `None` if this node lacks it.
    pub(super) fn read(&self, digest: &Digest, start: u64, length: u64) -> Option<Body> {
        let file = std::fs::File::open(self.path(digest)).ok()?;
        Some(file_body::part_of(file, start, length))
    }

    pub(super) async fn begin(&self) -> Result<IncomingBlob, RegistryError> {
        let shelf = self.clone();
        let path = blocking(move || {
            shelf.prepare()?;
            tempfile::NamedTempFile::new_in(shelf.uploads_dir()).map(tempfile::NamedTempFile::into_temp_path)
        });
        let blob = IncomingBlob { path: path.await?, hasher: DigestHasher::new(Algorithm::Sha256), size: 0 };

        blob.check_room(0)?;
        Ok(blob)
    }

    /// Makes a blob durable under its digest, which the caller has pinned.
    pub(super) async fn store(&self, blob: IncomingBlob, expected: &Digest) -> Result<(), RegistryError> {
        let actual = blob.hasher.finish();
        if actual != *expected {
            return Err(RegistryError::invalid(
                "DIGEST_INVALID",
                format!("the content has the digest {actual}, and not {expected}"),
            ));
        }

        let (path, dir) = (self.path(expected), self.blobs_dir());
        let stored = blocking(move || {
            fs_err::File::open(&*blob.path)?.sync_data()?;
            blob.path.persist(path)?;
            fs_err::File::open(dir)?.sync_all()
        });
        Ok(stored.await?)
    }
}

/// A blob that is arriving. Dropping it removes its file.
pub(super) struct IncomingBlob {
    path: TempPath,
    hasher: DigestHasher,
    pub size: u64,
}

impl IncomingBlob {
    /// Refuses bytes that would leave too little of the disk.
    pub(super) fn check_room(&self, bytes: u64) -> Result<(), RegistryError> {
        let disk = rustix::fs::statvfs(&*self.path).map_err(io::Error::from)?;
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        let reserve = (disk.f_blocks.saturating_mul(disk.f_frsize) / 10).min(MAX_RESERVE_BYTES);
        if free.saturating_sub(bytes) >= reserve {
            return Ok(());
        }

        // Clients repeat a request after a server's error, but not after this status.
        let why = format!(
            "node {} has too little space for this image, as {} must stay free: run hoist registry prune, or free its disk",
            hoist_toolbox::host_name(),
            format_bytes(reserve)
        );
        Err(RegistryError::new(StatusCode::PAYLOAD_TOO_LARGE, "DENIED", why))
    }

    pub(super) async fn append(self, body: Body) -> Result<Self, RegistryError> {
        let (blob, received) = self.append_what_arrives(body).await?;
        received.map(|()| blob)
    }

    /// Appends a body, or the beginning of one that breaks off. One batch is hashed and written while the next arrives.
    pub(super) async fn append_what_arrives(
        self,
        body: Body,
    ) -> Result<(Self, Result<(), RegistryError>), RegistryError> {
        let (batches, mut arrived) = tokio::sync::mpsc::channel::<Vec<Bytes>>(2);
        let writing = blocking(move || self.write(std::iter::from_fn(|| arrived.blocking_recv())));

        let receiving = async move {
            let broken = |why: String| {
                RegistryError::invalid("BLOB_UPLOAD_INVALID", format!("the upload has broken off: {why}"))
            };
            let mut chunks = body.into_data_stream();
            let (mut batch, mut bytes) = (Vec::new(), 0);

            while let Some(chunk) = tokio::time::timeout(STALL_TIMEOUT, chunks.next())
                .await
                .map_err(|_| broken("no more data arrives".into()))?
            {
                let chunk = chunk.map_err(|error| broken(error.to_string()))?;
                bytes += chunk.len();
                batch.push(chunk);
                if bytes >= BATCH_BYTES {
                    bytes = 0;
                    if batches.send(std::mem::take(&mut batch)).await.is_err() {
                        break;
                    }
                }
            }
            // If the writer has ended, it has the error.
            let _ = batches.send(batch).await;
            Ok::<_, RegistryError>(())
        };

        let (written, received) = tokio::join!(writing, receiving);
        Ok((written?, received))
    }

    fn write(mut self, batches: impl Iterator<Item = Vec<Bytes>>) -> Result<Self, RegistryError> {
        let file = fs_err::OpenOptions::new().append(true).open(&*self.path)?;
        let mut unsynced = 0;

        std::thread::scope(|threads| {
            let mut syncing: Option<std::thread::ScopedJoinHandle<'_, io::Result<()>>> = None;
            let finish = |sync: std::thread::ScopedJoinHandle<'_, io::Result<()>>| {
                sync.join().unwrap_or_else(|_| Err(io::ErrorKind::Other.into()))
            };

            for batch in batches {
                let bytes = batch.iter().map(|chunk| chunk.len() as u64).sum();
                self.check_room(bytes)?;
                for chunk in &batch {
                    self.hasher.update(chunk);
                    (&file).write_all(chunk)?;
                }
                self.size += bytes;

                unsynced += bytes;
                if unsynced >= SYNC_INTERVAL_BYTES && syncing.as_ref().is_none_or(|sync| sync.is_finished()) {
                    syncing.replace(threads.spawn(|| file.sync_data())).map(finish).transpose()?;
                    unsynced = 0;
                }
            }
            syncing.map(finish).transpose()?;
            Ok(self)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_pin_since_the_survey_keeps_a_blob_even_after_its_release() {
        let dir = tempfile::tempdir().unwrap();
        let shelf = BlobShelf::new(dir.path().join("registry"));
        let digests = [Digest::of(b"layer")];
        let blob = shelf.begin().await.unwrap().append("layer".into()).await.unwrap();
        shelf.store(blob, &digests[0]).await.unwrap();

        let before = shelf.survey().unwrap();
        shelf.pin(&digests[0], "shop/web", BlobPlace::default(), UPLOAD_LIFETIME);
        shelf.release("shop/web", &digests);
        assert_eq!(shelf.remove(before.number, &digests).unwrap(), 0);

        let after = shelf.survey().unwrap();
        assert_eq!(shelf.remove(before.number, &digests).unwrap(), 0, "an earlier leader's order");
        assert_eq!(shelf.remove(after.number, &digests).unwrap(), 5);
    }
}
