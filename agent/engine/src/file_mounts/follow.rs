//! Passes edits of a host's file on to the copy that a running container has in its place.
//!
//! Like a bind mount, a copy follows the inode that it was made from. Following the path would let anyone who can
//! write to the directory, such as the container, point it at another file that only the daemon may read.

use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use hoist_toolbox::{AtomicWrite, blocking};
use rustix::fs::{FlockOperation, Mode, OFlags};
use serde::{Deserialize, Serialize};

use crate::container::ContainerHandle;
use crate::inner::EngineInner;
use crate::record::ContainerRecord;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The host's file may be on a network file system that does not answer.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(2);

/// The file that a copy follows. It is noted beside the copy, because containers outlive the daemon.
#[derive(Serialize, Deserialize)]
struct CopySource {
    path: PathBuf,
    device: u64,
    inode: u64,
}

impl CopySource {
    fn is(&self, metadata: &Metadata) -> bool {
        metadata.is_file() && metadata.dev() == self.device && metadata.ino() == self.inode
    }
}

fn note_path(copy: &Path) -> PathBuf {
    copy.with_extension("source")
}

pub(super) fn note_source(copy: &Path, path: PathBuf, metadata: &Metadata) -> io::Result<()> {
    File::open(copy)?.set_modified(metadata.modified()?)?;

    let source = CopySource { path, device: metadata.dev(), inode: metadata.ino() };
    AtomicWrite::PRIVATE.durable(false).write(&note_path(copy), &serde_json::to_vec(&source)?)
}

pub(super) fn forget_source(copy: &Path) -> io::Result<()> {
    match fs_err::remove_file(note_path(copy)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

impl EngineInner {
    /// Keeps a container's copies up to date until it exits.
    pub(crate) fn follow_files(self: &Arc<Self>, handle: &ContainerHandle) {
        let record = handle.record();
        let copies = self.following_copies(&record);
        if copies.is_empty() {
            return;
        }

        let closing = self.closing.clone();
        let care = handle.cell().care.clone();
        let poll = async move {
            let mut has_failed = false;
            loop {
                tokio::time::sleep(POLL_INTERVAL).await;
                // A timeout here would leave one more blocked thread behind with each round.
                let updated = update_all(copies.clone()).await;
                if let Some(error) = updated.as_ref().err().filter(|_| !has_failed) {
                    tracing::warn!(container = %record.name, %error, "cannot update a secret or config");
                }
                has_failed = updated.is_err();
            }
        };

        self.tasks.spawn(async move {
            tokio::select! {
                _ = poll => {}
                () = care.cancelled() => {}
                () = closing.cancelled() => {}
            }
        });
    }

    /// Updates the copies at once, before a signal or a command that may make the container reload them.
    pub(crate) async fn update_files(&self, record: &ContainerRecord) {
        let copies = self.following_copies(record);
        if copies.is_empty() {
            return;
        }

        let updated = tokio::time::timeout(UPDATE_TIMEOUT, update_all(copies)).await;
        if let Err(error) = updated.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            tracing::warn!(container = %record.name, %error, "cannot update a secret or config");
        }
    }

    fn following_copies(&self, record: &ContainerRecord) -> Vec<PathBuf> {
        self.file_copies(record).map(|(_, copy)| copy).filter(|copy| note_path(copy).exists()).collect()
    }
}

async fn update_all(copies: Vec<PathBuf>) -> io::Result<()> {
    blocking(move || {
        let results: Vec<io::Result<()>> = copies.iter().map(|copy| update(copy)).collect();
        results.into_iter().collect()
    })
    .await
}

fn update(copy: &Path) -> io::Result<()> {
    let note = File::open(note_path(copy))?;
    rustix::fs::flock(&note, FlockOperation::LockExclusive)?;
    let source: CopySource = serde_json::from_reader(io::BufReader::new(&note))?;

    let Some(current) = fs_err::metadata(&source.path).ok().filter(|metadata| source.is(metadata)) else {
        return Ok(());
    };
    let copied = fs_err::metadata(copy)?;
    if current.len() == copied.len() && current.modified()? == copied.modified()? {
        return Ok(());
    }

    // The path may have been replaced since it was examined.
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let mut from = File::from(rustix::fs::open(&source.path, flags, Mode::empty())?);
    if !source.is(&from.metadata()?) {
        return Ok(());
    }

    // Written in place, because the container has this inode mounted.
    let mut to = File::options().write(true).open(copy)?;
    let length = io::copy(&mut from, &mut to)?;
    to.set_len(length)?;
    to.set_modified(current.modified()?)
}
