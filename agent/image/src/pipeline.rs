//! Unpacks a layer's compressed bytes to a directory: decompresses on one thread, hashes and writes on another.

use std::io::{self, BufRead, Read};
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use fs_err as fs;
use hoist_oci::{Algorithm, Digest, DigestHasher};

use crate::tarball::TarError;
use crate::unpack::{UnpackError, UnpackOptions, UnpackSummary, unpack};

const BUFFER_BYTES: usize = 256 * 1024;
const BUFFER_COUNT: usize = 8;
/// The memory limit for xz, which is more than its highest preset needs; an archive that requires more is refused.
const XZ_MEMORY_KIB: u32 = 256 << 10;

/// The compression of a stream, detected from its first bytes, because the media type is sometimes wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Compression {
    /// No compression.
    None,
    /// The gzip format (RFC 1952).
    Gzip,
    /// The Zstandard format (RFC 8878).
    Zstd,
    /// The bzip2 format.
    Bzip2,
    /// The xz format.
    Xz,
    /// The legacy LZMA format of the xz tools, which has no reliable magic number.
    Lzma,
}

const TAR_MAGIC_RANGE: std::ops::Range<usize> = 257..262;

impl Compression {
    /// Detects the compression from the beginning of a stream.
    pub(crate) fn of(start: &[u8]) -> Compression {
        match start {
            // A tar archive begins with a file's name, which may look like a magic number.
            _ if start.get(TAR_MAGIC_RANGE) == Some(b"ustar") => Compression::None,
            [0x1f, 0x8b, ..] => Compression::Gzip,
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Compression::Zstd,
            [b'B', b'Z', b'h', ..] => Compression::Bzip2,
            [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => Compression::Xz,
            [0x5d, 0, 0, ..] => Compression::Lzma,
            _ => Compression::None,
        }
    }
}

/// Decompresses a stream (gzip, zstd, bzip2, xz, lzma or none), detecting the compression from its first bytes.
///
/// # Errors
/// If the reader fails.
pub fn decompress<'r>(reader: impl BufRead + Send + 'r) -> io::Result<Box<dyn Read + Send + 'r>> {
    decompress_boxed(Box::new(reader))
}

/// This function is not generic, so that the decompressors are compiled once and not for every kind of reader.
fn decompress_boxed<'r>(mut reader: Box<dyn BufRead + Send + 'r>) -> io::Result<Box<dyn Read + Send + 'r>> {
    // A single read may return too few bytes for the detection.
    let start = reader.fill_buf()?.to_vec();
    if start.len() >= TAR_MAGIC_RANGE.end || start.is_empty() {
        return decoder(Compression::of(&start), reader);
    }
    let mut start = Vec::new();
    reader.by_ref().take(TAR_MAGIC_RANGE.end as u64).read_to_end(&mut start)?;
    let compression = Compression::of(&start);
    decoder(compression, Box::new(io::BufReader::with_capacity(BUFFER_BYTES, io::Cursor::new(start).chain(reader))))
}

/// Windows of up to 512 MiB, as in Docker. libzstd's default of 128 MiB is too small for `zstd --long=29`.
const ZSTD_MAX_WINDOW_LOG: u32 = 29;

fn decoder<'r>(
    compression: Compression,
    reader: Box<dyn BufRead + Send + 'r>,
) -> io::Result<Box<dyn Read + Send + 'r>> {
    Ok(match compression {
        Compression::None => reader,
        Compression::Gzip => Box::new(flate2::bufread::MultiGzDecoder::new(reader)),
        Compression::Zstd => {
            let mut decoder = zstd::stream::read::Decoder::with_buffer(reader)?;
            decoder.window_log_max(ZSTD_MAX_WINDOW_LOG)?;
            Box::new(decoder)
        }
        Compression::Bzip2 => Box::new(bzip2::bufread::MultiBzDecoder::new(reader)),
        Compression::Xz => Box::new(lzma_rust2::XzReader::new_mem_limit(reader, true, XZ_MEMORY_KIB)),
        Compression::Lzma => Box::new(lzma_rust2::LzmaReader::new_mem_limit(reader, XZ_MEMORY_KIB, None)?),
    })
}

/// Unpacks a layer's blob into an empty directory; returns the digest of the uncompressed archive.
pub(crate) fn unpack_layer(
    source: impl BufRead + Send,
    directory: &Path,
) -> Result<(Digest, UnpackSummary), UnpackError> {
    let root = fs::File::open(directory).map_err(|source| UnpackError::Io {
        action: "open",
        path: directory.display().to_string(),
        source,
    })?;
    let options = UnpackOptions { whiteouts: true, ..UnpackOptions::default() };
    std::thread::scope(|scope| {
        let (full, filled) = sync_channel::<io::Result<Vec<u8>>>(BUFFER_COUNT);
        let (empty, emptied) = sync_channel::<Vec<u8>>(BUFFER_COUNT + 1);
        let inflater = std::thread::Builder::new().name("inflate".into());
        inflater.spawn_scoped(scope, move || inflate(source, &full, &emptied)).map_err(TarError::Io)?;
        let mut stream = DecompressedReader {
            filled,
            empty,
            buffer: Vec::new(),
            start: 0,
            hasher: DigestHasher::new(Algorithm::Sha256),
        };
        let unpacked = unpack(root.file().as_fd(), &mut stream, &options)?;
        Ok((stream.hasher.finish(), unpacked))
    })
}

fn inflate(source: impl BufRead + Send, full: &SyncSender<io::Result<Vec<u8>>>, emptied: &Receiver<Vec<u8>>) {
    let mut reader = match decompress(source) {
        Ok(reader) => reader,
        Err(e) => {
            let _ = full.send(Err(e));
            return;
        }
    };
    loop {
        let mut buffer = emptied.try_recv().unwrap_or_else(|_| vec![0; BUFFER_BYTES]);
        buffer.resize(BUFFER_BYTES, 0);
        let mut length = 0;
        let result = loop {
            match reader.read(&mut buffer[length..]) {
                Ok(0) => break Ok(true),
                Ok(n) => {
                    length += n;
                    if length == BUFFER_BYTES {
                        break Ok(false);
                    }
                }
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => break Err(e),
            }
        };
        buffer.truncate(length);
        // If unpacking has failed, the buffers are no longer received; the other thread reports the error.
        match result {
            Ok(end) => {
                if (length > 0 && full.send(Ok(buffer)).is_err()) || end {
                    return;
                }
            }
            Err(e) => {
                let _ = full.send(Err(e));
                return;
            }
        }
    }
}

/// The decompressed bytes, which are hashed as they are read.
struct DecompressedReader {
    filled: Receiver<io::Result<Vec<u8>>>,
    empty: SyncSender<Vec<u8>>,
    buffer: Vec<u8>,
    start: usize,
    hasher: DigestHasher,
}

impl BufRead for DecompressedReader {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.start == self.buffer.len() {
            let used = std::mem::take(&mut self.buffer);
            if used.capacity() > 0 {
                let _ = self.empty.try_send(used);
            }
            self.start = 0;
            // A closed channel means the end of the stream.
            if let Ok(next) = self.filled.recv() {
                self.buffer = next?;
                self.hasher.update(&self.buffer);
            }
        }
        Ok(&self.buffer[self.start..])
    }

    fn consume(&mut self, n: usize) {
        self.start = (self.start + n).min(self.buffer.len());
    }
}

impl Read for DecompressedReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let available = self.fill_buf()?;
        let n = available.len().min(out.len());
        out[..n].copy_from_slice(&available[..n]);
        self.consume(n);
        Ok(n)
    }
}
