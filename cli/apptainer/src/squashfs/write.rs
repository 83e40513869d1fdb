//! Writes a directory as a squashfs image, compressed with gzip, which every kernel that has squashfs can read.
//!
//! One thread reads the files, all others compress, and the blocks are written in the order in which they were read.
//! All files in the image belong to root, regardless of who builds it.

use std::collections::{HashMap, VecDeque};
use std::ffi::OsStr;
use std::fs::File;
use std::io::{BufWriter, Read, Seek, SeekFrom, Write};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};

use super::codec::{SquashCodec, deflate};
use super::{
    METADATA_BLOCK_BYTES, NONE_32, NONE_64, SQUASHFS_MAGIC, SUPERBLOCK_BYTES, SquashError, UNCOMPRESSED_FLAG, kind,
    workers,
};

/// The size of a data block, the same as that of Apptainer's images.
const DATA_BLOCK_BYTES: usize = 128 << 10;
/// The image is padded to a multiple of this, as loop devices need it.
const IMAGE_ALIGNMENT: u64 = 4096;

enum TreeNodeKind {
    Directory {
        /// The range of the children, which are stored consecutively.
        children: std::ops::Range<usize>,
    },
    File {
        start: u64,
        size: u64,
        holes: u64,
        fragment: Option<(u32, u32)>,
        blocks: Vec<u32>,
        names: u32,
    },
    Symlink(Vec<u8>),
    Fifo,
    /// A hard link to a file.
    Link(usize),
}

struct TreeNode {
    parent: usize,
    name: Vec<u8>,
    mode: u16,
    mtime: u32,
    what: TreeNodeKind,
    /// The position in the inode table.
    reference: u64,
}

/// The owner of a compressed block.
enum BlockOwner {
    File(usize),
    Fragment,
}

enum EncodedBlock {
    /// A run of this many zero bytes.
    Hole(usize),
    Stored(Vec<u8>),
    Compressed(Vec<u8>),
}

type CompressRequest = (Vec<u8>, SyncSender<EncodedBlock>);

/// Writes everything below `source` to `out`, from the current position on. Devices and sockets are left out. Returns
/// the size of the image.
///
/// # Errors
/// Fails if a file cannot be read, or if the disk is full.
pub(crate) fn write(source: &Path, out: &mut File) -> Result<u64, SquashError> {
    let broken = |e| SquashError::Image("write", e);
    let base = out.stream_position().map_err(broken)?;
    let mut nodes = collect(source)?;
    let mut image = BufWriter::with_capacity(1 << 20, out);
    image.write_all(&[0; SUPERBLOCK_BYTES]).map_err(broken)?;
    let (mut at, fragments) = write_data(source, &mut nodes, &mut image)?;

    let (inodes, directories) = tables(&mut nodes);
    let mut put = |bytes: &[u8], at: &mut u64| {
        let place = *at;
        *at += bytes.len() as u64;
        image.write_all(bytes).map(|()| place).map_err(broken)
    };
    let inode_table = put(&inodes, &mut at)?;
    let directory_table = put(&directories, &mut at)?;
    // Tables of fixed entries: their blocks, then the list of where each block is.
    let mut lookup = |entries: &[u8], at: &mut u64| {
        let mut places = Vec::new();
        for part in entries.chunks(METADATA_BLOCK_BYTES) {
            places.extend(put(&metadata_block(part), at)?.to_le_bytes());
        }
        put(&places, at)
    };
    let entries: Vec<u8> = fragments
        .iter()
        .flat_map(|(start, size)| [start.to_le_bytes().as_slice(), &size.to_le_bytes(), &[0; 4]].concat())
        .collect();
    let fragment_table = if fragments.is_empty() { NONE_64 } else { lookup(&entries, &mut at)? };
    let id_table = lookup(&0u32.to_le_bytes(), &mut at)?;

    let padded = at.next_multiple_of(IMAGE_ALIGNMENT);
    image.write_all(&vec![0; (padded - at) as usize]).map_err(broken)?;
    let mut head = Vec::with_capacity(SUPERBLOCK_BYTES);
    head.extend(SQUASHFS_MAGIC);
    // This is an upper limit: hard links have no inode of their own.
    let inode_count = nodes.len();
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).map_or(0, |age| age.as_secs());
    for number in [inode_count as u32, now as u32, DATA_BLOCK_BYTES as u32, fragments.len() as u32] {
        head.extend(number.to_le_bytes());
    }
    /// The image has no extended attributes.
    const NO_XATTRS_FLAG: u16 = 0x200;
    for number in [SquashCodec::GZIP_ID, DATA_BLOCK_BYTES.ilog2() as u16, NO_XATTRS_FLAG, 1, 4, 0] {
        head.extend(number.to_le_bytes());
    }
    let root = nodes[0].reference;
    for number in [root, at, id_table, NONE_64, inode_table, directory_table, fragment_table, NONE_64] {
        head.extend(number.to_le_bytes());
    }
    let out = image.into_inner().map_err(|e| broken(e.into_error()))?;
    out.seek(SeekFrom::Start(base)).and_then(|_| out.write_all(&head)).map_err(broken)?;
    out.seek(SeekFrom::Start(base + padded)).map_err(broken)?;
    Ok(padded)
}

/// Lists the tree, level by level, so that all children of a directory follow each other.
fn collect(source: &Path) -> Result<Vec<TreeNode>, SquashError> {
    let root = fs_err::metadata(source).map_err(SquashError::io("access", source))?;
    let directory = || TreeNodeKind::Directory { children: 0..0 };
    let node = |parent, name, from: &std::fs::Metadata, what| TreeNode {
        parent,
        name,
        mode: (from.mode() & 0o7777) as u16,
        mtime: u32::try_from(from.mtime()).unwrap_or(0),
        what,
        reference: 0,
    };
    let mut nodes = vec![node(0, Vec::new(), &root, directory())];
    let mut known: HashMap<(u64, u64), usize> = HashMap::new();
    let mut paths = VecDeque::from([(0, source.to_owned())]);
    while let Some((parent, path)) = paths.pop_front() {
        let entries = fs_err::read_dir(&path).map_err(SquashError::io("list", &path))?;
        let names: Result<Vec<_>, _> = entries.map(|entry| entry.map(|entry| entry.file_name())).collect();
        let mut names = names.map_err(SquashError::io("list", &path))?;
        names.sort();
        let first = nodes.len();
        for name in names {
            let path = path.join(&name);
            let found = fs_err::symlink_metadata(&path).map_err(SquashError::io("access", &path))?;
            let kind = found.file_type();
            let what = if kind.is_dir() {
                paths.push_back((nodes.len(), path));
                directory()
            } else if kind.is_symlink() {
                let target = fs_err::read_link(&path).map_err(SquashError::io("read", &path))?;
                TreeNodeKind::Symlink(target.into_os_string().into_vec())
            } else if kind.is_file() {
                let other = (found.nlink() > 1).then(|| known.entry((found.dev(), found.ino())).or_insert(nodes.len()));
                match other {
                    Some(first) if *first != nodes.len() => TreeNodeKind::Link(*first),
                    _ => {
                        TreeNodeKind::File { start: 0, size: 0, holes: 0, fragment: None, blocks: Vec::new(), names: 1 }
                    }
                }
            } else if std::os::unix::fs::FileTypeExt::is_fifo(&kind) {
                TreeNodeKind::Fifo
            } else {
                continue;
            };
            if let TreeNodeKind::Link(to) = what
                && let TreeNodeKind::File { names, .. } = &mut nodes[to].what
            {
                *names += 1;
            }
            nodes.push(node(parent, name.into_vec(), &found, what));
        }
        let last = nodes.len();
        nodes[parent].what = TreeNodeKind::Directory { children: first..last };
    }
    if u32::try_from(nodes.len()).is_err() {
        return Err(SquashError::TooLarge(source.display().to_string()));
    }
    Ok(nodes)
}

/// Writes the contents of all files; returns the position after them, and the fragment blocks.
fn write_data(
    source: &Path,
    nodes: &mut [TreeNode],
    image: &mut BufWriter<&mut File>,
) -> Result<(u64, Vec<(u64, u32)>), SquashError> {
    let threads = workers();
    let (work, queue) = sync_channel::<CompressRequest>(threads * 2);
    let queue = Arc::new(Mutex::new(queue));
    std::thread::scope(|scope| {
        for _ in 0..threads {
            let queue = Arc::clone(&queue);
            scope.spawn(move || compress(&queue));
        }
        drop(queue);
        let mut output = BlockWriter {
            image,
            at: SUPERBLOCK_BYTES as u64,
            waiting: VecDeque::new(),
            limit: threads * 4,
            work,
            fragments: Vec::new(),
        };
        let mut paths: HashMap<usize, PathBuf> = HashMap::from([(0, source.to_owned())]);
        // The contents of small files, several of which share a block.
        let (mut shared, mut number) = (Vec::with_capacity(DATA_BLOCK_BYTES), 0u32);
        for index in 0..nodes.len() {
            let path = || {
                let node = &nodes[index];
                if index == 0 { source.to_owned() } else { paths[&node.parent].join(OsStr::from_bytes(&node.name)) }
            };
            match nodes[index].what {
                TreeNodeKind::Directory { .. } => {
                    let path = path();
                    paths.insert(index, path);
                }
                TreeNodeKind::File { .. } => {
                    let path = path();
                    let mut file = fs_err::File::open(&path).map_err(SquashError::io("open", &path))?;
                    let mut total = 0;
                    loop {
                        let mut block = Vec::with_capacity(DATA_BLOCK_BYTES);
                        (&mut file)
                            .take(DATA_BLOCK_BYTES as u64)
                            .read_to_end(&mut block)
                            .map_err(SquashError::io("read", &path))?;
                        let length = block.len();
                        if length > 0 && length < DATA_BLOCK_BYTES && total == 0 {
                            if shared.len() + length > DATA_BLOCK_BYTES {
                                let full = std::mem::replace(&mut shared, Vec::with_capacity(DATA_BLOCK_BYTES));
                                output.push(full, BlockOwner::Fragment, nodes)?;
                                number += 1;
                            }
                            if let TreeNodeKind::File { fragment, .. } = &mut nodes[index].what {
                                *fragment = Some((number, shared.len() as u32));
                            }
                            shared.extend(block);
                        } else if length > 0 {
                            output.push(block, BlockOwner::File(index), nodes)?;
                        }
                        total += length as u64;
                        if length < DATA_BLOCK_BYTES {
                            break;
                        }
                    }
                    if let TreeNodeKind::File { size, .. } = &mut nodes[index].what {
                        *size = total;
                    }
                }
                _ => {}
            }
        }
        if !shared.is_empty() {
            output.push(shared, BlockOwner::Fragment, nodes)?;
        }
        while !output.waiting.is_empty() {
            output.take(nodes)?;
        }
        Ok((output.at, output.fragments))
    })
}

/// Compresses blocks until there are no more.
fn compress(queue: &Mutex<Receiver<CompressRequest>>) {
    loop {
        let next = queue.lock().unwrap_or_else(PoisonError::into_inner).recv();
        let Ok((bytes, answer)) = next else { return };
        let block = if bytes.iter().all(|byte| *byte == 0) {
            EncodedBlock::Hole(bytes.len())
        } else {
            deflate(&bytes).map_or_else(|| EncodedBlock::Stored(bytes), EncodedBlock::Compressed)
        };
        // Sending fails only after an error, when the result is no longer needed.
        let _ = answer.send(block);
    }
}

struct BlockWriter<'a, 'f> {
    image: &'a mut BufWriter<&'f mut File>,
    at: u64,
    /// Blocks that are being compressed, in order.
    waiting: VecDeque<(BlockOwner, Receiver<EncodedBlock>)>,
    limit: usize,
    work: SyncSender<CompressRequest>,
    fragments: Vec<(u64, u32)>,
}

impl BlockWriter<'_, '_> {
    fn push(&mut self, bytes: Vec<u8>, owner: BlockOwner, nodes: &mut [TreeNode]) -> Result<(), SquashError> {
        while self.waiting.len() >= self.limit {
            self.take(nodes)?;
        }
        let (answer, block) = sync_channel(1);
        self.work.send((bytes, answer)).expect("the threads run as long as there may be work");
        self.waiting.push_back((owner, block));
        Ok(())
    }

    /// Writes the next block once it is compressed.
    fn take(&mut self, nodes: &mut [TreeNode]) -> Result<(), SquashError> {
        let Some((owner, block)) = self.waiting.pop_front() else { return Ok(()) };
        let block = block.recv().expect("a thread answers for each block");
        let (bytes, size, hole) = match (&owner, block) {
            (BlockOwner::File(_), EncodedBlock::Hole(length)) => (Vec::new(), 0, length),
            // Only files have holes.
            (BlockOwner::Fragment, EncodedBlock::Hole(length)) => {
                (vec![0; length], length as u32 | UNCOMPRESSED_FLAG, 0)
            }
            (_, EncodedBlock::Stored(bytes)) => {
                let size = bytes.len() as u32 | UNCOMPRESSED_FLAG;
                (bytes, size, 0)
            }
            (_, EncodedBlock::Compressed(bytes)) => {
                let size = bytes.len() as u32;
                (bytes, size, 0)
            }
        };
        match owner {
            BlockOwner::Fragment => self.fragments.push((self.at, size)),
            BlockOwner::File(index) => {
                if let TreeNodeKind::File { start, blocks, holes, .. } = &mut nodes[index].what {
                    if blocks.is_empty() {
                        *start = self.at;
                    }
                    blocks.push(size);
                    *holes += hole as u64;
                }
            }
        }
        self.image.write_all(&bytes).map_err(|e| SquashError::Image("write", e))?;
        self.at += bytes.len() as u64;
        Ok(())
    }
}

/// A table that is stored in metadata blocks.
#[derive(Default)]
struct MetadataTable {
    stored: Vec<u8>,
    open: Vec<u8>,
}

impl MetadataTable {
    /// Returns the location of the next byte: the position of its block and the offset within the block.
    fn place(&self) -> (u64, u16) {
        (self.stored.len() as u64, self.open.len() as u16)
    }

    fn put(&mut self, bytes: &[u8]) {
        self.open.extend(bytes);
        while self.open.len() >= METADATA_BLOCK_BYTES {
            let rest = self.open.split_off(METADATA_BLOCK_BYTES);
            self.stored.extend(metadata_block(&self.open));
            self.open = rest;
        }
    }

    fn finish(mut self) -> Vec<u8> {
        if !self.open.is_empty() {
            self.stored.extend(metadata_block(&self.open));
        }
        self.stored
    }
}

fn metadata_block(bytes: &[u8]) -> Vec<u8> {
    let packed = deflate(bytes);
    let head = packed.as_ref().map_or(bytes.len() as u16 | 0x8000, |packed| packed.len() as u16);
    [&head.to_le_bytes(), packed.as_deref().unwrap_or(bytes)].concat()
}

/// Writes the inode table and the directory table. A directory refers to the inodes of its children, so these come
/// first: all files, as several directories can refer to one, and then the directories from the deepest up.
fn tables(nodes: &mut [TreeNode]) -> (Vec<u8>, Vec<u8>) {
    let (mut inodes, mut directories) = (MetadataTable::default(), MetadataTable::default());
    let above = nodes.len() as u32 + 1;
    let is_directory = |index: &usize| matches!(nodes[*index].what, TreeNodeKind::Directory { .. });
    let (up, mut order): (Vec<usize>, Vec<usize>) = (0..nodes.len()).partition(is_directory);
    order.extend(up.into_iter().rev());
    for index in order {
        let number = index as u32 + 1;
        let (block, offset) = inodes.place();
        let reference = block << 16 | u64::from(offset);
        let mut inode = Vec::new();
        let node = &nodes[index];
        let mut head = |what: u16| {
            for number in [what, node.mode, 0, 0] {
                inode.extend(number.to_le_bytes());
            }
            inode.extend(node.mtime.to_le_bytes());
            inode.extend(number.to_le_bytes());
        };
        match &node.what {
            TreeNodeKind::Directory { children } => {
                let (block, offset) = directories.place();
                let (size, indexes) = list(nodes, children.clone(), &mut directories);
                let parent = if index == 0 { above } else { node.parent as u32 + 1 };
                let inside =
                    nodes[children.clone()].iter().filter(|child| matches!(child.what, TreeNodeKind::Directory { .. }));
                let links = 2 + inside.count() as u32;
                head(kind::DIRECTORY + kind::EXTENDED_TYPE_OFFSET);
                for number in [links, size + 3, block as u32, parent] {
                    inode.extend(number.to_le_bytes());
                }
                inode.extend((indexes.len() as u16).to_le_bytes());
                inode.extend(offset.to_le_bytes());
                inode.extend(NONE_32.to_le_bytes());
                inode.extend(indexes.concat());
            }
            TreeNodeKind::File { start, size, holes, fragment, blocks, names } => {
                head(kind::FILE + kind::EXTENDED_TYPE_OFFSET);
                for number in [*start, *size, *holes] {
                    inode.extend(number.to_le_bytes());
                }
                let (fragment, offset) = fragment.unwrap_or((NONE_32, 0));
                for number in [*names, fragment, offset, NONE_32].iter().chain(blocks) {
                    inode.extend(number.to_le_bytes());
                }
            }
            TreeNodeKind::Symlink(target) => {
                head(kind::SYMLINK);
                inode.extend(1u32.to_le_bytes());
                inode.extend((target.len() as u32).to_le_bytes());
                inode.extend(target);
            }
            TreeNodeKind::Fifo => {
                head(kind::FIFO);
                inode.extend(1u32.to_le_bytes());
            }
            // A hard link shares the inode of the file's first name.
            TreeNodeKind::Link(_) => continue,
        }
        inodes.put(&inode);
        nodes[index].reference = reference;
    }
    (inodes.finish(), directories.finish())
}

/// Writes the list of a directory; returns its size, and an index of the metadata blocks that it goes through, so that
/// a name in a large directory is found quickly.
fn list(nodes: &[TreeNode], children: std::ops::Range<usize>, table: &mut MetadataTable) -> (u32, Vec<Vec<u8>>) {
    let inode_of = |index: usize| match nodes[index].what {
        TreeNodeKind::Link(to) => to,
        _ => index,
    };
    let (mut size, mut indexes) = (0u32, Vec::new());
    let (mut indexed, _) = table.place();
    let mut left = children;
    while !left.is_empty() {
        let first = inode_of(left.start);
        let start = nodes[first].reference >> 16;
        let fits = |index: &usize| {
            let inode = inode_of(*index);
            nodes[inode].reference >> 16 == start && i16::try_from(inode as i64 - first as i64).is_ok()
        };
        let part = left.clone().take(256).take_while(fits).count();
        let (block, _) = table.place();
        if block != indexed {
            indexed = block;
            let name = &nodes[left.start].name;
            let numbers = [size, block as u32, name.len() as u32 - 1];
            indexes.push([numbers.map(u32::to_le_bytes).concat(), name.clone()].concat());
        }
        let mut entries = [part as u32 - 1, start as u32, first as u32 + 1].map(u32::to_le_bytes).concat();
        for index in left.start..left.start + part {
            let (inode, name) = (inode_of(index), &nodes[index].name);
            let what = match nodes[inode].what {
                TreeNodeKind::Directory { .. } => kind::DIRECTORY,
                TreeNodeKind::Symlink(_) => kind::SYMLINK,
                TreeNodeKind::Fifo => kind::FIFO,
                TreeNodeKind::File { .. } | TreeNodeKind::Link(_) => kind::FILE,
            };
            entries.extend(((nodes[inode].reference & 0xffff) as u16).to_le_bytes());
            entries.extend(((inode as i64 - first as i64) as i16).to_le_bytes());
            entries.extend(what.to_le_bytes());
            entries.extend((name.len() as u16 - 1).to_le_bytes());
            entries.extend(name);
        }
        size += entries.len() as u32;
        table.put(&entries);
        left.start += part;
    }
    (size, indexes)
}
