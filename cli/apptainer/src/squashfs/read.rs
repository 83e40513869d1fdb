//! Finds files in a squashfs image. Every number in it is treated as untrusted.

use std::cell::RefCell;
use std::collections::HashMap;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::rc::Rc;

use super::codec::SquashCodec;
use super::{METADATA_BLOCK_BYTES, NONE_32, SQUASHFS_MAGIC, SUPERBLOCK_BYTES, SquashError, UNCOMPRESSED_FLAG, kind};

/// The number of metadata blocks to cache, with 8 KiB each.
const MAX_CACHED_BLOCKS: usize = 8192;
/// The largest file that is read into memory.
const MAX_IN_MEMORY_FILE_BYTES: u64 = 64 << 20;
/// The maximum number of links to follow in a path.
const MAX_LINKS: usize = 40;

/// The data blocks of an image, which several threads can read.
#[derive(Debug)]
pub(super) struct DataBlocks {
    pub file: File,
    /// Where the file system begins in the file.
    pub start: u64,
    pub codec: SquashCodec,
    /// The size of a data block.
    pub block: usize,
    /// The position and size of each fragment block.
    pub fragments: Vec<(u64, u32)>,
}

/// An open squashfs image.
pub struct SquashReader {
    pub(super) data: DataBlocks,
    inodes: u64,
    directories: u64,
    root: u64,
    /// Metadata blocks by position.
    blocks: RefCell<HashMap<u64, MetadataBlock>>,
}

/// A metadata block, and the position of the next one.
type MetadataBlock = (Rc<Vec<u8>>, u64);

/// The contents of a regular file.
#[derive(Debug, Clone)]
pub(super) struct FileData {
    pub start: u64,
    pub size: u64,
    /// The fragment block that contains the file's end, and the offset in that block.
    pub fragment: Option<(u32, u32)>,
    /// The stored size of each block; 0 for a hole.
    pub blocks: Vec<u32>,
}

#[derive(Debug, Clone)]
pub(super) enum InodeKind {
    Directory {
        block: u32,
        offset: u16,
        size: u32,
    },
    File(FileData),
    Symlink(Vec<u8>),
    Fifo,
    /// Devices and sockets, which an ordinary user cannot create.
    Other,
}

#[derive(Debug, Clone)]
pub(super) struct Inode {
    pub mode: u16,
    pub mtime: u32,
    pub number: u32,
    pub links: u32,
    pub kind: InodeKind,
}

/// Reads a table that extends over several metadata blocks.
struct MetadataCursor<'r> {
    reader: &'r SquashReader,
    block: Rc<Vec<u8>>,
    next: u64,
    at: usize,
}

impl MetadataCursor<'_> {
    fn bytes(&mut self, count: usize) -> Result<Vec<u8>, SquashError> {
        let mut found = Vec::with_capacity(count.min(METADATA_BLOCK_BYTES));
        while found.len() < count {
            if self.at >= self.block.len() {
                (self.block, self.next) = self.reader.metadata(self.next)?;
                self.at = 0;
            }
            let part = &self.block[self.at..self.block.len().min(self.at + count - found.len())];
            found.extend_from_slice(part);
            self.at += part.len();
        }
        Ok(found)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], SquashError> {
        Ok(self.bytes(N)?.try_into().expect("the requested number of bytes was read"))
    }

    fn u16(&mut self) -> Result<u16, SquashError> {
        self.array().map(u16::from_le_bytes)
    }

    fn u32(&mut self) -> Result<u32, SquashError> {
        self.array().map(u32::from_le_bytes)
    }

    fn u64(&mut self) -> Result<u64, SquashError> {
        self.array().map(u64::from_le_bytes)
    }
}

impl SquashReader {
    /// Opens the file system that begins at `start`.
    pub fn open(file: File, start: u64) -> Result<SquashReader, SquashError> {
        let mut head = [0; SUPERBLOCK_BYTES];
        file.read_exact_at(&mut head, start).map_err(|e| match e.kind() {
            std::io::ErrorKind::UnexpectedEof => SquashError::Magic,
            _ => SquashError::Image("read", e),
        })?;
        let u16_at = |at: usize| u16::from_le_bytes([head[at], head[at + 1]]);
        let u32_at = |at: usize| u32::from_le_bytes([head[at], head[at + 1], head[at + 2], head[at + 3]]);
        let u64_at = |at: usize| u64::from(u32_at(at)) | u64::from(u32_at(at + 4)) << 32;
        if !head.starts_with(SQUASHFS_MAGIC) {
            return Err(SquashError::Magic);
        }
        if (u16_at(28), u16_at(30)) != (4, 0) {
            return Err(SquashError::Version(u16_at(28), u16_at(30)));
        }
        let block = u32_at(12) as usize;
        if !block.is_power_of_two() || !(4096..=1 << 20).contains(&block) {
            return Err(SquashError::Damaged("invalid block size"));
        }
        let data = DataBlocks { file, start, codec: SquashCodec::from_id(u16_at(20))?, block, fragments: Vec::new() };
        let mut reader = SquashReader {
            data,
            inodes: u64_at(64),
            directories: u64_at(72),
            root: u64_at(32),
            blocks: RefCell::default(),
        };
        reader.data.fragments = reader.fragments(u32_at(16), u64_at(80))?;
        Ok(reader)
    }

    fn fragments(&self, count: u32, table: u64) -> Result<Vec<(u64, u32)>, SquashError> {
        let mut found = Vec::new();
        for index in 0..u64::from(count).div_ceil((METADATA_BLOCK_BYTES / 16) as u64) {
            let at = table.checked_add(index * 8).ok_or(SquashError::Damaged("invalid position of the fragments"))?;
            let block = u64::from_le_bytes(self.data.read(at, 8)?.try_into().expect("eight bytes were read"));
            let (block, _) = self.metadata(block)?;
            found.extend(block.as_chunks::<16>().0.iter().map(|entry| {
                let number =
                    |from: usize| u32::from_le_bytes([entry[from], entry[from + 1], entry[from + 2], entry[from + 3]]);
                (u64::from(number(0)) | u64::from(number(4)) << 32, number(8))
            }));
        }
        if found.len() < count as usize {
            return Err(SquashError::Damaged("fragments are missing"));
        }
        Ok(found)
    }

    /// Returns the metadata block at a position, and the position of the next one.
    fn metadata(&self, at: u64) -> Result<MetadataBlock, SquashError> {
        if let Some((block, next)) = self.blocks.borrow().get(&at) {
            return Ok((Rc::clone(block), *next));
        }
        let head = self.data.read(at, 2)?;
        let head = u16::from_le_bytes([head[0], head[1]]);
        let size = usize::from(head & 0x7fff);
        if size == 0 || size > METADATA_BLOCK_BYTES {
            return Err(SquashError::Damaged("invalid size of a metadata block"));
        }
        let stored = self.data.read(at + 2, size)?;
        let block =
            if head & 0x8000 == 0 { self.data.codec.decompress(&stored, METADATA_BLOCK_BYTES)? } else { stored };
        if block.is_empty() {
            return Err(SquashError::Damaged("an empty metadata block"));
        }
        let found = (Rc::new(block), at + 2 + size as u64);
        let mut kept = self.blocks.borrow_mut();
        if kept.len() >= MAX_CACHED_BLOCKS {
            kept.clear();
        }
        kept.insert(at, found.clone());
        Ok(found)
    }

    /// Starts to read at an offset in a metadata block of a table.
    fn cursor(&self, table: u64, block: u64, offset: u16) -> Result<MetadataCursor<'_>, SquashError> {
        let at = table.checked_add(block).ok_or(SquashError::Damaged("invalid position of a metadata block"))?;
        let (block, next) = self.metadata(at)?;
        Ok(MetadataCursor { reader: self, block, next, at: usize::from(offset) })
    }

    pub(super) fn root(&self) -> Result<Inode, SquashError> {
        self.inode(self.root)
    }

    /// Reads an inode by its reference: the position of its block, followed by a 16-bit offset within the block.
    pub(super) fn inode(&self, reference: u64) -> Result<Inode, SquashError> {
        let mut from = self.cursor(self.inodes, reference >> 16, (reference & 0xffff) as u16)?;
        let (what, mode) = (from.u16()?, from.u16()?);
        let _owner = from.u32()?;
        let (mtime, number) = (from.u32()?, from.u32()?);
        let extended = what > kind::EXTENDED_TYPE_OFFSET;
        let mut links = 1;
        let kind = match if extended { what - kind::EXTENDED_TYPE_OFFSET } else { what } {
            kind::DIRECTORY if extended => {
                links = from.u32()?;
                let (size, block, _parent, _indexes, offset) =
                    (from.u32()?, from.u32()?, from.u32()?, from.u16()?, from.u16()?);
                InodeKind::Directory { block, offset, size }
            }
            kind::DIRECTORY => {
                let block = from.u32()?;
                links = from.u32()?;
                let (size, offset) = (from.u16()?, from.u16()?);
                InodeKind::Directory { block, offset, size: size.into() }
            }
            kind::FILE => {
                let (start, size) = if extended {
                    let found = (from.u64()?, from.u64()?);
                    let _holes = from.u64()?;
                    links = from.u32()?;
                    found
                } else {
                    (from.u32()?.into(), 0)
                };
                let (fragment, offset) = (from.u32()?, from.u32()?);
                let size = if extended { size } else { from.u32()?.into() };
                if extended {
                    let _attributes = from.u32()?;
                }
                let fragment = (fragment != NONE_32).then_some((fragment, offset));
                let block = self.data.block as u64;
                let count = if fragment.is_some() { size / block } else { size.div_ceil(block) };
                let mut blocks = Vec::new();
                // The block list grows with the file's claimed size, so read it in parts: a damaged image then fails
                // before much memory is allocated.
                let mut left = count;
                while left > 0 {
                    let part = left.min(2048);
                    let bytes = from.bytes(part as usize * 4)?;
                    blocks.extend(bytes.as_chunks().0.iter().copied().map(u32::from_le_bytes));
                    left -= part;
                }
                InodeKind::File(FileData { start, size, fragment, blocks })
            }
            kind::SYMLINK => {
                links = from.u32()?;
                let length = from.u32()? as usize;
                if length > libc::PATH_MAX as usize {
                    return Err(SquashError::Damaged("the target of a link is too long"));
                }
                InodeKind::Symlink(from.bytes(length)?)
            }
            kind::FIFO => InodeKind::Fifo,
            4 | 5 | 7 => InodeKind::Other,
            _ => return Err(SquashError::Damaged("unknown file type")),
        };
        Ok(Inode { mode, mtime, number, links, kind })
    }

    /// Lists a directory: the names with the references of their inodes.
    pub(super) fn list(&self, block: u32, offset: u16, size: u32) -> Result<Vec<(Vec<u8>, u64)>, SquashError> {
        // The size counts the names of the directory itself and of its parent, which are not stored.
        let mut left = u64::from(size.saturating_sub(3));
        let mut names = Vec::new();
        if left == 0 {
            return Ok(names);
        }
        let mut from = self.cursor(self.directories, block.into(), offset)?;
        while left > 0 {
            let (count, start, _number) = (from.u32()?, from.u32()?, from.u32()?);
            let mut used = 12;
            if count >= 256 {
                return Err(SquashError::Damaged("a part of a directory is too long"));
            }
            for _ in 0..=count {
                let (offset, _number, _kind, length) = (from.u16()?, from.u16()?, from.u16()?, from.u16()?);
                let name = from.bytes(usize::from(length) + 1)?;
                if matches!(&name[..], b"." | b"..") || name.iter().any(|byte| matches!(byte, 0 | b'/')) {
                    return Err(SquashError::Damaged("a file has an invalid name"));
                }
                used += 8 + name.len() as u64;
                names.push((name, u64::from(start) << 16 | u64::from(offset)));
            }
            left = left.checked_sub(used).ok_or(SquashError::Damaged("a directory is longer than its size"))?;
        }
        Ok(names)
    }

    /// Reads a small file, following links inside the image. Returns `None` if it does not exist.
    pub fn file(&self, path: &str) -> Result<Option<Vec<u8>>, SquashError> {
        let Some(inode) = self.find(path)? else { return Ok(None) };
        let InodeKind::File(data) = inode.kind else { return Ok(None) };
        if data.size > MAX_IN_MEMORY_FILE_BYTES {
            return Err(SquashError::TooLarge(path.to_owned()));
        }
        let mut content = Vec::new();
        for index in 0..data.blocks.len() {
            content.extend(self.data.block(&data, index, data.position(index))?);
        }
        if data.fragment.is_some() {
            content.extend(self.data.tail(&data, None)?);
        }
        Ok(Some(content))
    }

    /// Returns the names in a directory of the image, or an empty list if it does not exist.
    pub fn names(&self, path: &str) -> Result<Vec<String>, SquashError> {
        match self.find(path)?.map(|inode| inode.kind) {
            Some(InodeKind::Directory { block, offset, size }) => {
                let names = self.list(block, offset, size)?;
                Ok(names.into_iter().map(|(name, _)| String::from_utf8_lossy(&name).into_owned()).collect())
            }
            _ => Ok(Vec::new()),
        }
    }

    fn find(&self, path: &str) -> Result<Option<Inode>, SquashError> {
        let mut way = vec![self.root()?];
        let parts = |path: &[u8]| path.split(|byte| *byte == b'/').rev().map(<[u8]>::to_vec).collect::<Vec<_>>();
        let mut left = parts(path.as_bytes());
        let mut links = 0;
        while let Some(part) = left.pop() {
            match &part[..] {
                b"" | b"." => continue,
                b".." => {
                    if way.len() > 1 {
                        way.pop();
                    }
                    continue;
                }
                _ => {}
            }
            let Some(Inode { kind: InodeKind::Directory { block, offset, size }, .. }) = way.last() else {
                return Ok(None);
            };
            let names = self.list(*block, *offset, *size)?;
            let Some((_, reference)) = names.into_iter().find(|(name, _)| *name == part) else { return Ok(None) };
            let inode = self.inode(reference)?;
            if let InodeKind::Symlink(target) = &inode.kind {
                links += 1;
                if links > MAX_LINKS {
                    return Ok(None);
                }
                if target.starts_with(b"/") {
                    way.truncate(1);
                }
                left.extend(parts(target));
                continue;
            }
            way.push(inode);
        }
        Ok(way.pop())
    }
}

impl FileData {
    /// Returns where a block is stored.
    pub fn position(&self, index: usize) -> u64 {
        let before = self.blocks[..index].iter().map(|size| u64::from(size & !UNCOMPRESSED_FLAG)).sum::<u64>();
        self.start.saturating_add(before)
    }
}

impl DataBlocks {
    fn read(&self, at: u64, length: usize) -> Result<Vec<u8>, SquashError> {
        let mut bytes = vec![0; length];
        let at = self.start.checked_add(at).ok_or(SquashError::Damaged("an offset is out of range"))?;
        self.file.read_exact_at(&mut bytes, at).map_err(|e| match e.kind() {
            std::io::ErrorKind::UnexpectedEof => SquashError::Damaged("it is truncated"),
            _ => SquashError::Image("read", e),
        })?;
        Ok(bytes)
    }

    /// Reads a block as it is stored at `at`, and decompresses it.
    pub fn stored(&self, at: u64, size: u32) -> Result<Vec<u8>, SquashError> {
        let length = (size & !UNCOMPRESSED_FLAG) as usize;
        if length > self.block {
            return Err(SquashError::Damaged("a block is too large"));
        }
        let bytes = self.read(at, length)?;
        if size & UNCOMPRESSED_FLAG == 0 { self.codec.decompress(&bytes, self.block) } else { Ok(bytes) }
    }

    /// Reads a block of a file that is stored at `at`; a hole is read as zeros.
    pub fn block(&self, file: &FileData, index: usize, at: u64) -> Result<Vec<u8>, SquashError> {
        let length = (file.size - index as u64 * self.block as u64).min(self.block as u64) as usize;
        if file.blocks[index] & !UNCOMPRESSED_FLAG == 0 {
            return Ok(vec![0; length]);
        }
        let bytes = self.stored(at, file.blocks[index])?;
        if bytes.len() == length { Ok(bytes) } else { Err(SquashError::Damaged("a block has the wrong length")) }
    }

    /// Reads the end of a file from its fragment block, which the caller may already have read.
    pub fn tail(&self, file: &FileData, fragment: Option<&[u8]>) -> Result<Vec<u8>, SquashError> {
        let (index, offset) = file.fragment.ok_or(SquashError::Damaged("a file has no tail fragment"))?;
        let length = (file.size % self.block as u64) as usize;
        let read;
        let fragment = match fragment {
            Some(fragment) => fragment,
            None => {
                read = self.fragment(index)?;
                &read
            }
        };
        let (from, to) = (offset as usize, offset as usize + length);
        fragment.get(from..to).map(<[u8]>::to_vec).ok_or(SquashError::Damaged("a file ends outside of its block"))
    }

    pub fn fragment(&self, index: u32) -> Result<Vec<u8>, SquashError> {
        let found = self.fragments.get(index as usize).ok_or(SquashError::Damaged("a fragment is missing"))?;
        self.stored(found.0, found.1)
    }
}
