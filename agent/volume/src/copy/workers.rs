//! Processes the contents of regular files in several threads while the tree is being walked.

use std::{
    fs::File,
    path::PathBuf,
    sync::{Mutex, PoisonError, mpsc},
};

use rustix::fs::Statx;

use super::CopyError;

/// More threads than this compete for the file system's locks.
const MAX_THREADS: usize = 4;
/// Limits the number of open files.
const MAX_QUEUED_FILES: usize = 32;

/// A regular file and its copy.
pub(super) struct FilePair {
    pub source: File,
    pub target: File,
    /// The properties of the source.
    pub stat: Statx,
    pub path: PathBuf,
}

/// Queues a file. Fails if the work on an earlier one has failed.
pub(super) type SubmitFile<'a> = &'a dyn Fn(FilePair) -> Result<(), CopyError>;

/// Runs `walk`, and `work` for each file that it submits. Returns when all work has ended.
pub(super) fn run(
    work: impl Fn(&FilePair) -> Result<(), CopyError> + Sync,
    walk: impl FnOnce(SubmitFile<'_>) -> Result<(), CopyError>,
) -> Result<(), CopyError> {
    let (sender, receiver) = mpsc::sync_channel::<FilePair>(MAX_QUEUED_FILES);
    let (receiver, failure) = (Mutex::new(receiver), Mutex::new(None));
    let failure = || failure.lock().unwrap_or_else(PoisonError::into_inner);
    let next = || receiver.lock().unwrap_or_else(PoisonError::into_inner).recv().ok();
    let walked = std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from).min(MAX_THREADS) {
            scope.spawn(|| {
                // After a failure the queue is still emptied, so that the walk cannot block.
                while let Some(pair) = next() {
                    let is_pointless = failure().is_some();
                    if !is_pointless && let Err(error) = work(&pair) {
                        failure().get_or_insert(error);
                    }
                }
            });
        }
        let walked = walk(&|pair| {
            let has_failed = failure().is_some();
            if has_failed || sender.send(pair).is_err() { Err(CopyError::Cancelled) } else { Ok(()) }
        });
        drop(sender);
        walked
    });
    let first = failure().take();
    first.map_or(walked, Err)
}
