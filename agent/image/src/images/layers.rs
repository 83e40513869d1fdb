//! Unpacks an image's layers into directories, several at once. Each one only waits for its own data, and is recorded
//! after the one below it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use hoist_oci::{Descriptor, Digest};
use hoist_registry::{
    DigestPin, DownloadProgress, Error, GrowingFile, LayerPhase, PullEvent, Repository, TransferProgress, download,
};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::{ImageStore, blocking};
use crate::pipeline::unpack_layer;
use crate::store::{LayerRecord, NewLayer, chain_ids};
use crate::unpack::UnpackSummary;

/// A layer that an image needs.
#[derive(Clone)]
pub(super) struct RequiredLayer {
    pub blob: Descriptor,
    /// The digest of the layer's uncompressed archive.
    pub diff_id: Digest,
}

/// Everything that one layer's task needs.
struct LayerTask {
    images: ImageStore,
    wanted: RequiredLayer,
    chain: Digest,
    parent: Option<Digest>,
    repository: Option<Arc<Repository>>,
    progress: Arc<dyn TransferProgress>,
    below: Option<watch::Receiver<bool>>,
    ready: watch::Sender<bool>,
}

/// Pins that keep layers and blobs from being collected until the image is recorded.
pub(super) struct PinnedLayers {
    /// The layers' chain ids, oldest first.
    pub chain: Vec<Digest>,
    pub pins: Vec<DigestPin>,
}

impl ImageStore {
    /// Ensures that all layers are unpacked; missing blobs are fetched from `repository`.
    pub(super) async fn ensure_layers(
        &self,
        wanted: &[RequiredLayer],
        repository: Option<&Arc<Repository>>,
        progress: &Arc<dyn TransferProgress>,
    ) -> Result<PinnedLayers, Error> {
        let diff_ids: Vec<Digest> = wanted.iter().map(|w| w.diff_id.clone()).collect();
        let chain = chain_ids(&diff_ids);
        let pins = {
            let _no_collection = self.inner.collecting.read().await;
            chain.iter().chain(wanted.iter().map(|w| &w.blob.digest)).map(|d| self.inner.pins.pin(d)).collect()
        };
        let mut tasks = JoinSet::new();
        let mut below: Option<watch::Receiver<bool>> = None;
        for (at, layer) in wanted.iter().enumerate() {
            let (ready, next) = watch::channel(false);
            let task = LayerTask {
                images: self.clone(),
                wanted: layer.clone(),
                chain: chain[at].clone(),
                parent: at.checked_sub(1).map(|below| chain[below].clone()),
                repository: repository.cloned(),
                progress: Arc::clone(progress),
                below: below.replace(next),
                ready,
            };
            tasks.spawn(task.run());
        }
        // The first error ends the other tasks: dropping the set aborts them. A task that gave up because the layer
        // below failed is not the cause, even if it ends first.
        let mut gave_up = false;
        while let Some(result) = tasks.join_next().await {
            match result {
                Ok(Ok(done)) => gave_up |= !done,
                Ok(Err(error)) => return Err(error),
                Err(e) => return Err(Error::invalid("a layer task", e.to_string())),
            }
        }
        if gave_up {
            return Err(Error::invalid("a layer task", "ended without a result"));
        }
        Ok(PinnedLayers { chain, pins })
    }
}

impl LayerTask {
    fn report(&self, phase: LayerPhase, current: u64) {
        let id = self.wanted.blob.digest.short().to_owned();
        self.progress.report(PullEvent::Layer { id, phase, current, total: self.wanted.blob.size });
    }

    /// Returns false if the layer below failed.
    async fn run(mut self) -> Result<bool, Error> {
        if self.repository.is_some() {
            self.report(LayerPhase::PullingFsLayer, 0);
        }
        let pin = self.images.inner.pins.pin(&self.chain);
        let _only_here = pin.lock_digest().await;
        if self.images.inner.state.view().layers.contains_key(&self.chain) {
            self.report(LayerPhase::AlreadyExists, 0);
        } else {
            let (layer, unpacked) = self.fetch().await?;
            if let Some(below) = &mut self.below
                && below.wait_for(|ready| *ready).await.is_err()
            {
                return Ok(false);
            }
            self.record(layer, unpacked).await?;
            self.report(LayerPhase::PullComplete, self.wanted.blob.size);
        }
        self.ready.send_replace(true);
        Ok(true)
    }

    /// Fetches the blob and unpacks it at the same time.
    async fn fetch(&self) -> Result<(NewLayer, UnpackSummary), Error> {
        let inner = &self.images.inner;
        let blob = &self.wanted.blob;
        let pin = inner.transfers.pin(&blob.digest);
        let only_here = pin.lock_digest().await;
        if let Some(size) = inner.blobs.size(&blob.digest) {
            // The blob was already stored for another layer with the same content, or from an archive.
            drop(only_here);
            return self.unpack(GrowingFile::whole(size), false).await;
        }
        let Some(repository) = &self.repository else {
            return Err(Error::invalid(format!("blob {}", blob.digest), "is not in the local store"));
        };
        let permit = match inner.downloads.try_acquire() {
            Ok(permit) => permit,
            Err(_) => {
                self.report(LayerPhase::Waiting, 0);
                inner.downloads.acquire().await.map_err(|e| Error::invalid("the download queue", e.to_string()))?
            }
        };
        let tail = GrowingFile::new();
        // The reader opens the file by name, so it must exist first.
        let partial = inner.blobs.partial(&blob.digest);
        let expected = blob.size;
        partial.create()?;
        let report = |step: DownloadProgress| match step {
            DownloadProgress::Bytes(n) => self.report(LayerPhase::Downloading, n),
            DownloadProgress::Verifying => self.report(LayerPhase::VerifyingChecksum, expected),
        };
        let fetching = async {
            let result = download(repository, &inner.blobs, blob, &tail, &report).await;
            drop(permit);
            if result.is_ok() {
                self.report(LayerPhase::DownloadComplete, expected);
                // A small blob may already have been read completely, after which the reader reports nothing.
                self.report(LayerPhase::Extracting, 0);
            }
            result
        };
        let (fetched, unpacked) = tokio::join!(fetching, self.unpack(tail.clone(), true));
        // If the blob is bad, errors of unpacking are only a consequence.
        fetched?;
        match unpacked {
            Err(Error::Unpack { .. } | Error::Corrupt { .. }) if tail.restarted() => {
                // The first bytes came from an earlier transfer and were wrong; by now the whole blob is verified.
                self.unpack(GrowingFile::whole(expected), false).await
            }
            other => other,
        }
    }

    /// Unpacks the blob, either once it is complete or while it still arrives.
    async fn unpack(&self, tail: GrowingFile, arriving: bool) -> Result<(NewLayer, UnpackSummary), Error> {
        let inner = &self.images.inner;
        let permit = Arc::clone(&inner.unpacks)
            .acquire_owned()
            .await
            .map_err(|e| Error::invalid("the unpack queue", e.to_string()))?;
        let path = if arriving {
            inner.blobs.partial(&self.wanted.blob.digest).path().to_owned()
        } else {
            inner.blobs.path(&self.wanted.blob.digest)
        };
        let (dirs, wanted, progress) = (Arc::clone(&inner.dirs), self.wanted.clone(), Arc::clone(&self.progress));
        let final_path = inner.blobs.path(&self.wanted.blob.digest);
        blocking(move || {
            let _permit = permit;
            let id = wanted.blob.digest.short().to_owned();
            let seen = report_reading(id.clone(), wanted.blob.size, progress, tail.clone());
            let source = tail.reader(&path, Box::new(seen));
            // A small blob may be complete, and have its final name, before this thread opens it.
            let seen_again = |e: std::io::Error| {
                if e.kind() == std::io::ErrorKind::NotFound {
                    tail.reader(&final_path, Box::new(|_| ()))
                } else {
                    Err(e)
                }
            };
            let source = source.or_else(seen_again).map_err(|e| Error::io("open blob", &path, e))?;
            let layer = dirs.create()?;
            let (diff_id, unpacked) =
                unpack_layer(source, &layer.path()).map_err(|e| e.into_error(&id, &layer.path()))?;
            if diff_id != wanted.diff_id {
                return Err(Error::Corrupt {
                    what: format!("unpacked layer {id}"),
                    expected: wanted.diff_id,
                    actual: diff_id,
                });
            }
            Ok((layer, unpacked))
        })
        .await
    }

    /// Records the layer; the one below it must already be recorded.
    async fn record(&self, layer: NewLayer, unpacked: UnpackSummary) -> Result<(), Error> {
        let inner = &self.images.inner;
        if !unpacked.implicit_dirs.is_empty()
            && let Some(parent) = &self.parent
        {
            let state = inner.state.view();
            let lineage = state.lineage(parent).unwrap_or_default();
            let below = inner.dirs.stack(lineage.iter().map(|(_, layer)| layer.dir.as_str()));
            let (dirs, path) = (Arc::clone(&inner.dirs), layer.path());
            blocking(move || dirs.fix_implicit_dirs(&path, &unpacked.implicit_dirs, &below)).await?;
        }
        let record = LayerRecord {
            dir: layer.name().to_owned(),
            diff_id: self.wanted.diff_id.clone(),
            parent: self.parent.clone(),
            size: unpacked.size,
            blob: Descriptor::new(&self.wanted.blob.media_type, self.wanted.blob.digest.clone(), self.wanted.blob.size),
            unsynced: Some(inner.epoch.clone()),
        };
        inner.state.update_later(|state| drop(state.layers.insert(self.chain.clone(), record))).await;
        layer.keep();
        Ok(())
    }
}

/// Reports the progress of unpacking, at most ten times a second. Nothing is reported while the blob still arrives: the
/// download reports its own progress, and unpacking keeps up with it.
fn report_reading(
    id: String,
    total: u64,
    progress: Arc<dyn TransferProgress>,
    blob: GrowingFile,
) -> impl FnMut(u64) + Send {
    let mut last: Option<Instant> = None;
    let told = AtomicU64::new(0);
    move |current| {
        let end = current >= total && told.load(Ordering::Relaxed) < total;
        let due = end || last.is_none_or(|l| l.elapsed() >= Duration::from_millis(100));
        if due && blob.is_complete() {
            last = Some(Instant::now());
            told.store(current, Ordering::Relaxed);
            progress.report(PullEvent::Layer { id: id.clone(), phase: LayerPhase::Extracting, current, total });
        }
    }
}
