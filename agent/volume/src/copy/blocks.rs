//! Reads a file in the blocks by which copies are compared.

use std::{collections::BTreeSet, fs::File, io, os::unix::fs::FileExt};

use sha2::{Digest as _, Sha256};

use super::{message::BLOCK_BYTES, node};

pub(super) const PAGE_BYTES: usize = 4096;

/// The first half of a SHA-256.
pub(super) type Digest = [u8; 16];

pub(super) fn shorten(hasher: Sha256) -> Digest {
    let whole = hasher.finalize();
    std::array::from_fn(|index| whole[index])
}

/// Returns `None` for zeros.
pub(super) fn digest(block: &[u8]) -> Option<Digest> {
    (!is_zero(block)).then(|| shorten(Sha256::new_with_prefix(block)))
}

pub(super) fn is_zero(bytes: &[u8]) -> bool {
    bytes.chunks(PAGE_BYTES).all(|page| page == &[0; PAGE_BYTES][..page.len()])
}

pub(super) fn offset(number: u64) -> u64 {
    number * BLOCK_BYTES as u64
}

/// Returns the numbers of the blocks in a file's first `size` bytes that are not holes.
pub(super) fn with_data(file: &File, size: u64) -> io::Result<BTreeSet<u64>> {
    let block_bytes = BLOCK_BYTES as u64;
    let ranges = node::data_ranges(file, size)?.into_iter().filter(|range| !range.is_empty());
    Ok(ranges.flat_map(|range| range.start / block_bytes..range.end.div_ceil(block_bytes)).collect())
}

/// Reads a block of a file that had this size. If it has become shorter, the rest is zeros.
pub(super) fn read<'a>(file: &File, number: u64, size: u64, buffer: &'a mut [u8]) -> io::Result<&'a [u8]> {
    let start = offset(number);
    let block = &mut buffer[..(size - start).min(BLOCK_BYTES as u64) as usize];

    let mut filled = 0;
    while filled < block.len() {
        match file.read_at(&mut block[filled..], start + filled as u64)? {
            0 => break,
            count => filled += count,
        }
    }
    block[filled..].fill(0);
    Ok(block)
}
