//! Downloads blobs: they are hashed and written as they arrive, and interrupted transfers are resumed.

use std::io::{Seek, Write};
use std::time::{Duration, Instant};

use bytes::Bytes;
use fs_err as fs;
use hoist_oci::{Descriptor, DigestHasher};

use futures_util::TryStreamExt;
use hoist_toolbox::blocking;
use tokio::sync::mpsc;

use crate::blobs::{BlobStore, PartialBlob};
use crate::error::Error;
use crate::growing_file::GrowingFile;
use crate::repository::Repository;
use crate::retry::wait;
use crate::route::BlobRoute;

/// Maximum number of chunks that wait to be written to the disk.
const MAX_QUEUED_CHUNKS: usize = 64;
/// Maximum number of interruptions, even if every attempt makes progress.
const MAX_INTERRUPTIONS: u32 = 100;

/// The progress of a download.
pub enum DownloadProgress {
    /// The number of bytes that have arrived so far.
    Bytes(u64),
    /// All bytes have arrived, and the digest is being checked.
    Verifying,
}

/// The state of a transfer.
struct DownloadState {
    file: fs::File,
    hasher: DigestHasher,
    written: u64,
}

/// Downloads a blob into the store. Another thread can read `tail` meanwhile, which is completed or failed at the end.
/// The caller must ensure that the same blob is not downloaded twice at once.
pub async fn download(
    repository: &Repository,
    blobs: &BlobStore,
    descriptor: &Descriptor,
    tail: &GrowingFile,
    report: &(dyn Fn(DownloadProgress) + Send + Sync),
) -> Result<(), Error> {
    // A reader must not wait forever if this future is dropped.
    let guard = FailOnDrop(tail);
    let partial = blobs.partial(&descriptor.digest);
    let mut fresh = fs::metadata(partial.path()).map_or(true, |m| m.len() == 0);
    partial.create()?;
    let mut route = BlobRoute::new(repository, descriptor);
    loop {
        match transfer(repository, &mut route, &partial, descriptor, tail, report).await {
            Ok(()) => break,
            // The corrupt part may come from a peer, a mirror or an earlier transfer, so start again from the beginning.
            Err(Error::Corrupt { .. } | Error::Size { .. })
                if route.reject() || repository.disable_mirrors() || !fresh =>
            {
                partial.empty()?;
                tail.restart();
                fresh = true;
            }
            Err(error) => {
                if matches!(error, Error::Corrupt { .. } | Error::Size { .. }) {
                    partial.discard();
                }
                return Err(error);
            }
        }
    }
    blobs.commit(&partial)?;
    tail.complete();
    drop(guard);
    Ok(())
}

async fn transfer(
    repository: &Repository,
    route: &mut BlobRoute<'_>,
    partial: &PartialBlob,
    descriptor: &Descriptor,
    tail: &GrowingFile,
    report: &(dyn Fn(DownloadProgress) + Send + Sync),
) -> Result<(), Error> {
    let (expected, digest) = (descriptor.size, &descriptor.digest);
    let resumed = {
        let partial = partial.clone();
        blocking(move || partial.resume(expected)).await?
    };
    let mut state = DownloadState { file: resumed.0, hasher: resumed.1, written: resumed.2 };
    let (mut attempts, mut breaks) = (repository.attempts(), 0);
    while state.written < expected {
        report(DownloadProgress::Bytes(state.written));
        tail.grown_to(state.written);
        let before = state.written;
        let (next, result) = attempt(route, partial, descriptor, state, tail, report).await?;
        state = next;
        if state.written == expected {
            break;
        }
        if route.fail_over() {
            let error = result.err().map(|error| error.to_string());
            tracing::info!(%digest, written = state.written, error, "download continues another way");
            continue;
        }
        breaks += 1;
        if state.written > before {
            attempts.record_progress();
        }
        let truncated = || Error::Truncated { digest: digest.clone(), got: state.written, expected, attempts: breaks };
        let error = result.err().unwrap_or_else(truncated);
        match attempts.pause_after(&error).filter(|_| breaks < MAX_INTERRUPTIONS) {
            Some(pause) => {
                tracing::info!(%digest, written = state.written, %error, "download interrupted, resuming");
                wait(pause, &|seconds| repository.report_retry_delay(digest.short(), seconds)).await;
            }
            // The number of bytes received is more informative than the error of the last attempt.
            None if state.written > 0 && is_broken_off(&error) => return Err(truncated()),
            None => return Err(error),
        }
    }
    tail.grown_to(state.written);
    report(DownloadProgress::Verifying);
    let actual = state.hasher.finish();
    if actual != *digest {
        return Err(Error::Corrupt {
            what: format!("blob {digest} from {}", repository.registry()),
            expected: digest.clone(),
            actual,
        });
    }
    Ok(())
}

/// Makes one request. The outer error is the disk's; the inner result is that of the transfer.
async fn attempt(
    route: &mut BlobRoute<'_>,
    partial: &PartialBlob,
    descriptor: &Descriptor,
    mut state: DownloadState,
    tail: &GrowingFile,
    report: &(dyn Fn(DownloadProgress) + Send + Sync),
) -> Result<(DownloadState, Result<(), Error>), Error> {
    let (expected, digest) = (descriptor.size, &descriptor.digest);
    let mut arriving = match route.open(state.written).await {
        Ok(arriving) => arriving,
        Err(error) => return Ok((state, Err(error))),
    };
    if !arriving.continues {
        tail.restart();
        let path = partial.path().to_owned();
        state.file.set_len(0).and_then(|()| state.file.rewind()).map_err(|e| Error::io("empty", path, e))?;
        state = DownloadState { file: state.file, hasher: DigestHasher::new(digest.algorithm()), written: 0 };
    }
    let base = state.written;
    // Another thread hashes and writes the previous chunks while the next ones arrive.
    let (chunks, queue) = mpsc::channel::<Bytes>(MAX_QUEUED_CHUNKS);
    let path = partial.path().to_owned();
    let writer = {
        let tail = tail.clone();
        tokio::task::spawn_blocking(move || {
            write(state, queue, expected, &tail).map_err(|e| Error::io("write", path, e))
        })
    };
    let mut received = 0u64;
    let mut reported = Instant::now();

    let result = loop {
        match arriving.chunks.try_next().await {
            Ok(Some(chunk)) => {
                received += chunk.len() as u64;
                if chunks.send(chunk).await.is_err() {
                    break Ok(());
                }
                if reported.elapsed() >= Duration::from_millis(100) {
                    reported = Instant::now();
                    report(DownloadProgress::Bytes((base + received).min(expected)));
                }
            }
            Ok(None) => break Ok(()),
            Err(error) => break Err(error),
        }
    };
    drop(chunks);
    let state = writer.await.map_err(|e| Error::invalid("a worker thread", e.to_string()))??;
    if state.written > expected {
        return Err(Error::Size { what: format!("blob {digest}"), expected, actual: state.written });
    }
    Ok((state, result))
}

/// Returns whether a transfer merely ended too early.
fn is_broken_off(error: &Error) -> bool {
    matches!(error, Error::Interrupted { silent: false, .. } | Error::Truncated { .. })
}

/// Writes and hashes chunks until there are no more, or until there are more bytes than expected.
fn write(
    mut state: DownloadState,
    mut queue: mpsc::Receiver<Bytes>,
    expected: u64,
    tail: &GrowingFile,
) -> std::io::Result<DownloadState> {
    while let Some(chunk) = queue.blocking_recv() {
        state.written += chunk.len() as u64;
        if state.written > expected {
            break;
        }
        state.file.write_all(&chunk)?;
        state.hasher.update(&chunk);
        tail.grown_to(state.written);
    }
    Ok(state)
}

struct FailOnDrop<'a>(&'a GrowingFile);

impl Drop for FailOnDrop<'_> {
    fn drop(&mut self) {
        self.0.fail();
    }
}
