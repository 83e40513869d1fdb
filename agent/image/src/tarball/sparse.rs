//! Sparse files: the map of the pieces that an archive stores.

use std::io::BufRead;

use super::error::TarError;
use super::header::{self, HeaderBlock, read_block};

/// The maximum number of pieces; no legitimate file has more.
const MAX_SPARSE_SEGMENTS: usize = 1 << 20;

pub(super) type SparseMap = Vec<(u64, u64)>;

/// Reads the old GNU format: four pieces in the header, and more in the following blocks. Returns the map and the real
/// size.
pub(super) fn old_gnu(block: &HeaderBlock, reader: &mut impl BufRead) -> Result<(SparseMap, u64), TarError> {
    let size = header::unsigned(&block[483..495], "sparse size")?;
    let mut map = Vec::new();
    pieces(&block[386..482], &mut map)?;
    let mut more = block[482] != 0;
    while more {
        let mut extension: HeaderBlock = [0; super::TAR_BLOCK_BYTES];
        read_block(reader, &mut extension)?;
        pieces(&extension[..504], &mut map)?;
        more = extension[504] != 0;
    }
    Ok((map, size))
}

fn pieces(field: &[u8], map: &mut SparseMap) -> Result<(), TarError> {
    for piece in field.as_chunks::<24>().0 {
        if piece[0] == 0 || map.len() >= MAX_SPARSE_SEGMENTS {
            break;
        }
        map.push((header::unsigned(&piece[..12], "sparse offset")?, header::unsigned(&piece[12..], "sparse length")?));
    }
    Ok(())
}

/// Reads PAX formats 0.0 and 0.1: a flat list of offsets and lengths.
pub(super) fn pairs(list: &[u64]) -> Result<SparseMap, TarError> {
    if !list.len().is_multiple_of(2) || list.len() / 2 > MAX_SPARSE_SEGMENTS {
        return Err(TarError::Sparse);
    }
    Ok(list.as_chunks().0.iter().map(|&[offset, length]| (offset, length)).collect())
}

/// Reads PAX format 1.0: the map is text at the start of the data, padded to a block. Returns the map and its size in
/// bytes.
pub(super) fn read_inline_map(reader: &mut impl BufRead, stored: u64) -> Result<(SparseMap, u64), TarError> {
    let mut used = 0u64;
    let mut numbers: Vec<u64> = Vec::new();
    let mut wanted: Option<usize> = None;
    let mut current: Option<u64> = None;
    let mut block: HeaderBlock = [0; super::TAR_BLOCK_BYTES];
    loop {
        if wanted == Some(numbers.len()) {
            return Ok((pairs(&numbers)?, used));
        }
        if used >= stored {
            return Err(TarError::Sparse);
        }
        read_block(reader, &mut block)?;
        used += super::TAR_BLOCK_BYTES as u64;
        for byte in block {
            match byte {
                b'0'..=b'9' => {
                    let value =
                        current.unwrap_or(0).checked_mul(10).and_then(|v| v.checked_add(u64::from(byte - b'0')));
                    current = Some(value.ok_or(TarError::Sparse)?);
                }
                b'\n' => {
                    let value = current.take().ok_or(TarError::Sparse)?;
                    match wanted {
                        None if value as usize > MAX_SPARSE_SEGMENTS => return Err(TarError::Sparse),
                        None => wanted = Some(value as usize * 2),
                        Some(_) => numbers.push(value),
                    }
                    if wanted == Some(numbers.len()) {
                        break;
                    }
                }
                _ => return Err(TarError::Sparse),
            }
        }
    }
}

/// Checks that the pieces ascend without overlap, lie inside the file, and match the size of the stored data.
pub(super) fn check(map: &SparseMap, size: u64, stored: u64) -> Result<(), TarError> {
    let (mut end, mut sum) = (0u64, 0u64);
    for (offset, length) in map {
        if *offset < end {
            return Err(TarError::Sparse);
        }
        end = offset.checked_add(*length).filter(|e| *e <= size).ok_or(TarError::Sparse)?;
        sum += length;
    }
    if sum != stored {
        return Err(TarError::Sparse);
    }
    Ok(())
}
