//! Chooses where the bytes of one download come from: another node, or the registry by one request or several.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use hoist_oci::Descriptor;
use http::{StatusCode, header};

use crate::endpoint::{RegistryEndpoint, with_timeout};
use crate::error::Error;
use crate::exchange::{BlobDirectory, BlobQuery, BlobSource, ListedDownload};
use crate::options::ImagePeer;
use crate::ranges;
use crate::repository::Repository;

/// A blob is read in ranges if it has at least this many.
const MIN_RANGES: u64 = 16;
/// How long a peer may be silent before the directory is asked whether it is still the right source.
const PEER_SILENCE: Duration = Duration::from_secs(2);
/// How long it may be silent while the directory does not answer: longer than the election of a leader takes.
const PEER_SILENCE_WITHOUT_DIRECTORY: Duration = Duration::from_secs(20);
/// Peers are no longer asked after this many failures, or after this many attempts with wrong bytes.
const MAX_PEER_FAILURES: usize = 16;
const MAX_CORRUPT_ATTEMPTS: u32 = 3;

/// The bytes of one request, or of several for consecutive ranges.
pub(crate) struct BlobBytes<'a> {
    /// Whether they begin at the requested offset. Otherwise they begin at the start of the blob.
    pub continues: bool,
    pub chunks: BoxStream<'a, Result<Bytes, Error>>,
}

enum Way {
    Peer(String),
    Ranges,
    Plain,
}

/// What one download has tried.
pub(crate) struct BlobRoute<'a> {
    repository: &'a Repository,
    blob: &'a Descriptor,
    listed: ListedDownload<'a>,
    directory: Option<Arc<dyn BlobDirectory>>,
    query: BlobQuery,
    last: Way,
    may_use_ranges: bool,
    /// Those who have sent the bytes so far: each peer with whether it had verified them, and `None` for the registry.
    senders: BTreeSet<Option<(String, bool)>>,
    corrupt_attempts: u32,
}

impl<'a> BlobRoute<'a> {
    /// Begins a download. Other nodes may read its partial file from now on, so that must exist.
    pub(crate) fn new(repository: &'a Repository, blob: &'a Descriptor) -> Self {
        let exchange = repository.exchange();
        Self {
            repository,
            blob,
            listed: exchange.begin(blob, repository.reference().familiar()),
            directory: exchange.directory(),
            query: BlobQuery {
                digest: blob.digest.clone(),
                size: blob.size,
                unreachable: Vec::new(),
                corrupt: Vec::new(),
            },
            last: Way::Plain,
            may_use_ranges: true,
            senders: BTreeSet::new(),
            corrupt_attempts: 0,
        }
    }

    /// Requests the blob from `offset` on.
    pub(crate) async fn open(&mut self, offset: u64) -> Result<BlobBytes<'a>, Error> {
        if let Some(directory) = self.directory.clone()
            && let Some(BlobSource::Peer { peer, is_complete }) = directory.find(&self.query).await
        {
            self.listed.set_source(Some(&peer));
            self.last = Way::Peer(peer.name.clone());
            self.senders.insert(Some((peer.name.clone(), is_complete)));
            let endpoint = RegistryEndpoint::for_peer(&peer, self.repository.options())?;
            let chunks = PeerReader { endpoint, peer, directory, query: self.query.clone() }.read(offset).await?;
            return Ok(BlobBytes { continues: true, chunks });
        }
        self.listed.set_source(None);
        self.senders.insert(None);
        let length = self.repository.options().range_bytes.max(1);
        if self.may_use_ranges && (self.blob.size - offset) / length >= MIN_RANGES {
            self.last = Way::Ranges;
            return Ok(BlobBytes { continues: true, chunks: ranges::read(self.repository, self.blob, offset, length) });
        }
        self.last = Way::Plain;
        let response = self.repository.blob(self.blob, offset).await?;
        // A server without support for ranges starts from the beginning, and one that cannot satisfy this range has a
        // different blob.
        let continues = offset == 0 || response.begins_at(offset);
        if !continues && response.answer.status() != StatusCode::OK {
            return Ok(BlobBytes { continues, chunks: stream::empty().boxed() });
        }
        let chunks = stream::try_unfold(response, |mut response| async move {
            Ok(response.chunk().await?.map(|chunk| (chunk, response)))
        });
        Ok(BlobBytes { continues, chunks: chunks.boxed() })
    }

    /// Notes that the last request has not brought the rest. Returns whether there is another way to try at once.
    pub(crate) fn fail_over(&mut self) -> bool {
        match &self.last {
            Way::Peer(name) => {
                self.query.unreachable.push(name.clone());
                self.directory.take_if(|_| self.query.unreachable.len() >= MAX_PEER_FAILURES);
                true
            }
            Way::Ranges => std::mem::take(&mut self.may_use_ranges),
            Way::Plain => false,
        }
    }

    /// Notes that the bytes were wrong. Returns whether a peer has sent any of them, so that another attempt may succeed.
    pub(crate) fn reject(&mut self) -> bool {
        let senders: Vec<_> = std::mem::take(&mut self.senders).into_iter().collect();
        // A peer that was still downloading may have been sent wrong bytes itself.
        if let [Some((name, true))] = senders.as_slice() {
            self.query.corrupt.push(name.clone());
        }
        self.corrupt_attempts += 1;
        self.directory.take_if(|_| self.corrupt_attempts >= MAX_CORRUPT_ATTEMPTS);
        senders.iter().any(Option::is_some)
    }
}

/// Reads a blob from another node, which is silent while it waits for more of it.
struct PeerReader {
    endpoint: RegistryEndpoint,
    peer: ImagePeer,
    directory: Arc<dyn BlobDirectory>,
    query: BlobQuery,
}

impl PeerReader {
    async fn read(self, offset: u64) -> Result<BoxStream<'static, Result<Bytes, Error>>, Error> {
        let request = self.endpoint.client.get(format!("http://peer/v2/cluster/blobs/{}", self.query.digest));
        let response = self.wait(request.header(header::RANGE, format!("bytes={offset}-")).send()).await?;
        if response.status() != StatusCode::PARTIAL_CONTENT {
            return Err(Error::invalid(&self.endpoint.name, format!("it answered {}", response.status())));
        }
        let chunks = stream::try_unfold((self, response), |(reader, mut response)| async move {
            let chunk = reader.wait(response.chunk()).await?;
            Ok(chunk.map(|chunk| (chunk, (reader, response))))
        });
        Ok(chunks.boxed())
    }

    /// Waits for the peer, as long as the directory names it as the source.
    async fn wait<T>(&self, work: impl Future<Output = reqwest::Result<T>>) -> Result<T, Error> {
        let replaced = async {
            let mut unconfirmed = Duration::ZERO;
            while unconfirmed < PEER_SILENCE_WITHOUT_DIRECTORY {
                tokio::time::sleep(PEER_SILENCE).await;
                match self.directory.find(&self.query).await {
                    Some(BlobSource::Peer { peer, .. }) if peer.name == self.peer.name => unconfirmed = Duration::ZERO,
                    Some(_) => return,
                    None => unconfirmed += PEER_SILENCE,
                }
            }
        };
        tokio::select! {
            done = with_timeout(self.endpoint.policy.stalled, work) => done.map_err(|failure| self.endpoint.transport_error(failure)),
            () = replaced => Err(Error::invalid(&self.endpoint.name, "it has stopped sending")),
        }
    }
}
