//! Reads a large blob with several requests at once, because registries often limit the speed of each connection.

use std::ops::Range;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use hoist_oci::Descriptor;
use tokio::sync::mpsc::{self, UnboundedSender};

use crate::error::Error;
use crate::repository::Repository;

const CONCURRENT_RANGES: usize = 4;

type Chunk = Result<Bytes, Error>;

/// Returns the bytes of a blob from `offset` on, in order. At most [`CONCURRENT_RANGES`] ranges are held in memory.
pub(crate) fn read<'a>(
    repository: &'a Repository,
    blob: &'a Descriptor,
    offset: u64,
    length: u64,
) -> BoxStream<'a, Chunk> {
    // A range is only requested once its receiver has a place in this queue, behind the one that is being read.
    let (queue, queued) = mpsc::channel(CONCURRENT_RANGES - 1);
    let starts =
        std::iter::successors(Some(offset), move |start| Some(start + length).filter(|next| *next < blob.size));
    let admitted = stream::iter(starts).then(move |start| {
        let queue = queue.clone();
        async move {
            let (sender, receiver) = mpsc::unbounded_channel();
            // The queue is only closed when the whole stream is dropped.
            let _ = queue.send(receiver).await;
            (start..blob.size.min(start + length), sender)
        }
    });
    let requests = admitted.for_each_concurrent(None, move |(range, sender)| async move {
        if let Err(error) = read_range(repository, blob, range, &sender).await {
            let _ = sender.send(Err(error));
        }
    });
    let ranges = stream::unfold(queued, |mut queued| async move { Some((queued.recv().await?, queued)) });
    let chunks =
        ranges.flat_map(|range| stream::unfold(range, |mut range| async move { Some((range.recv().await?, range)) }));
    stream::select(chunks, stream::once(requests).filter_map(|()| async { None })).boxed()
}

async fn read_range(
    repository: &Repository,
    blob: &Descriptor,
    range: Range<u64>,
    sender: &UnboundedSender<Chunk>,
) -> Result<(), Error> {
    let ignored = || Error::invalid(format!("blob {}", blob.digest), "the registry has not sent the requested range");
    let mut response = repository.blob_range(blob, Some(format!("bytes={}-{}", range.start, range.end - 1))).await?;
    if !response.begins_at(range.start) {
        return Err(ignored());
    }
    let mut left = range.end - range.start;
    while let Some(chunk) = response.chunk().await? {
        left = left.checked_sub(chunk.len() as u64).ok_or_else(ignored)?;
        let _ = sender.send(Ok(chunk));
    }
    if left == 0 { Ok(()) } else { Err(ignored()) }
}
