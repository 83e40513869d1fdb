//! The downloads in progress, and the directory that tells from which other node a blob should come.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::Instant;

use futures_util::future::BoxFuture;
use hoist_oci::{Descriptor, Digest};

use crate::options::ImagePeer;

/// Knows which nodes of the cluster have which blobs.
pub trait BlobDirectory: Send + Sync {
    /// Returns where to read a blob; `None` if nobody can tell now.
    fn find<'a>(&'a self, query: &'a BlobQuery) -> BoxFuture<'a, Option<BlobSource>>;

    /// Called when a download has ended, successfully or not.
    fn download_ended(&self);
}

/// A blob that this node needs.
#[derive(Debug, Clone)]
pub struct BlobQuery {
    pub digest: Digest,
    pub size: u64,
    /// The names of the peers from which it could not be read, and of those that have sent wrong bytes.
    pub unreachable: Vec<String>,
    pub corrupt: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BlobSource {
    Registry,
    /// A node that has the blob, or is downloading it and passes it on.
    Peer {
        peer: ImagePeer,
        is_complete: bool,
    },
}

/// A download in progress.
#[derive(Debug, Clone)]
pub struct ArrivingBlob {
    /// The short name of the image.
    pub image: String,
    pub size: u64,
    /// The name of the peer that sends it; `None` for the registry.
    pub source: Option<String>,
    pub began: Instant,
}

#[derive(Default)]
pub struct BlobExchange {
    directory: RwLock<Option<Arc<dyn BlobDirectory>>>,
    arriving: Mutex<HashMap<Digest, ArrivingBlob>>,
}

impl BlobExchange {
    pub fn set_directory(&self, directory: Option<Arc<dyn BlobDirectory>>) {
        *self.directory.write().unwrap_or_else(PoisonError::into_inner) = directory;
    }

    pub(crate) fn directory(&self) -> Option<Arc<dyn BlobDirectory>> {
        self.directory.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub fn arriving(&self) -> MutexGuard<'_, HashMap<Digest, ArrivingBlob>> {
        self.arriving.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lists a download until the returned value is dropped.
    pub(crate) fn begin(&self, blob: &Descriptor, image: String) -> ListedDownload<'_> {
        let listed = ArrivingBlob { image, size: blob.size, source: None, began: Instant::now() };
        self.arriving().insert(blob.digest.clone(), listed);
        ListedDownload { exchange: self, digest: blob.digest.clone() }
    }
}

pub(crate) struct ListedDownload<'a> {
    exchange: &'a BlobExchange,
    digest: Digest,
}

impl ListedDownload<'_> {
    pub(crate) fn set_source(&self, source: Option<&ImagePeer>) {
        if let Some(listed) = self.exchange.arriving().get_mut(&self.digest) {
            listed.source = source.map(|peer| peer.name.clone());
        }
    }
}

impl Drop for ListedDownload<'_> {
    fn drop(&mut self) {
        self.exchange.arriving().remove(&self.digest);
        if let Some(directory) = self.exchange.directory() {
            directory.download_ended();
        }
    }
}
