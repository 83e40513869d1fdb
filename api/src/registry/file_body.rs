//! Sends a part of a file. Many clients pull the same layers at once, so most reads are from the page cache.

use std::{
    fs::File,
    io::{self, IoSliceMut},
    os::unix::fs::FileExt,
    sync::Arc,
};

use axum::body::Body;
use bytes::{Bytes, BytesMut};
use hoist_toolbox::blocking;
use rustix::io::{ReadWriteFlags, preadv2};

/// Small enough to stay in the CPU's cache until it is encrypted.
const CACHED_READ_BYTES: u64 = 64 << 10;
/// Large enough to be worth another thread.
const DISK_READ_BYTES: u64 = 1 << 20;

pub(super) fn part_of(file: File, start: u64, length: u64) -> Body {
    let file = Arc::new(file);
    let end = start.saturating_add(length);

    Body::from_stream(async_stream::stream! {
        let mut buffer = BytesMut::new();
        let mut offset = start;

        while offset < end {
            let chunk = match read_cached(&file, offset, end, &mut buffer) {
                Some(chunk) => chunk,
                None => match read_from_disk(file.clone(), offset, end).await {
                    Ok(chunk) => chunk,
                    Err(error) => return yield Err(error),
                },
            };
            offset += chunk.len() as u64;
            yield Ok(chunk);
        }
    })
}

/// Returns the next bytes if that needs no waiting. The buffer's memory is used again once they are sent.
fn read_cached(file: &File, offset: u64, end: u64, buffer: &mut BytesMut) -> Option<Bytes> {
    buffer.resize(CACHED_READ_BYTES.min(end - offset) as usize, 0);
    let read = preadv2(file, &mut [IoSliceMut::new(buffer)], offset, ReadWriteFlags::NOWAIT).ok()?;

    (read > 0).then(|| buffer.split_to(read).freeze())
}

async fn read_from_disk(file: Arc<File>, offset: u64, end: u64) -> io::Result<Bytes> {
    blocking(move || {
        let mut chunk = vec![0; DISK_READ_BYTES.min(end - offset) as usize];
        file.read_exact_at(&mut chunk, offset)?;
        Ok(chunk.into())
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use rustix::fs::{Advice, fadvise};

    use super::*;

    #[tokio::test]
    async fn a_part_is_the_same_from_the_cache_and_from_the_disk() {
        let content: Vec<u8> = (0..3_000_000_u32).map(|number| (number % 251) as u8).collect();
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(&content).unwrap();
        let part = |start, length| axum::body::to_bytes(part_of(file.try_clone().unwrap(), start, length), usize::MAX);

        assert!(part(7, 2_500_000).await.unwrap() == content[7..2_500_007]);
        file.sync_all().unwrap();
        fadvise(&file, 0, None, Advice::DontNeed).unwrap();
        assert!(part(7, 2_500_000).await.unwrap() == content[7..2_500_007]);

        assert!(part(2_999_999, 2).await.is_err(), "the file is shorter");
    }
}
