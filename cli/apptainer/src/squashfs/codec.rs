//! The compression of blocks.

use std::io::Read;

use flate2::{Compress, Compression, Decompress, FlushCompress, FlushDecompress, Status};

use super::SquashError;

/// The memory limit for xz, which is sufficient for the largest block.
const XZ_MEMORY_KIB: u32 = 64 << 10;

/// The compression of an image, which is the same for all its blocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SquashCodec {
    /// Zlib's format, despite the name.
    Gzip,
    Xz,
    Lz4,
    Zstd,
}

impl SquashCodec {
    /// The number of [`SquashCodec::Gzip`] in the superblock.
    pub const GZIP_ID: u16 = 1;

    /// Returns the compression with this number.
    pub fn from_id(id: u16) -> Result<SquashCodec, SquashError> {
        Ok(match id {
            Self::GZIP_ID => SquashCodec::Gzip,
            4 => SquashCodec::Xz,
            5 => SquashCodec::Lz4,
            6 => SquashCodec::Zstd,
            2 => return Err(SquashError::Compression("lzma".into())),
            3 => return Err(SquashError::Compression("lzo".into())),
            other => return Err(SquashError::Compression(format!("number {other}"))),
        })
    }

    /// Decompresses a block that has at most `limit` bytes.
    pub fn decompress(self, input: &[u8], limit: usize) -> Result<Vec<u8>, SquashError> {
        let damaged = || SquashError::Damaged("a block cannot be decompressed");
        let mut output = Vec::new();
        match self {
            SquashCodec::Gzip => {
                output.reserve_exact(limit);
                let status = Decompress::new(true).decompress_vec(input, &mut output, FlushDecompress::Finish);
                if !matches!(status, Ok(Status::StreamEnd)) {
                    return Err(damaged());
                }
            }
            SquashCodec::Xz => {
                let reader = lzma_rust2::XzReader::new_mem_limit(input, false, XZ_MEMORY_KIB);
                reader.take(limit as u64 + 1).read_to_end(&mut output).map_err(|_| damaged())?;
            }
            SquashCodec::Lz4 => {
                output.resize(limit, 0);
                let length = lz4_flex::block::decompress_into(input, &mut output).map_err(|_| damaged())?;
                output.truncate(length);
            }
            SquashCodec::Zstd => output = zstd::bulk::decompress(input, limit).map_err(|_| damaged())?,
        }
        if output.len() > limit { Err(damaged()) } else { Ok(output) }
    }
}

/// Compresses a block in zlib's format. Returns `None` if that does not make it smaller.
pub(super) fn deflate(input: &[u8]) -> Option<Vec<u8>> {
    let mut output = Vec::with_capacity(input.len().saturating_sub(1));
    let status = Compress::new(Compression::default(), true).compress_vec(input, &mut output, FlushCompress::Finish);
    (matches!(status, Ok(Status::StreamEnd)) && output.len() < input.len()).then_some(output)
}
