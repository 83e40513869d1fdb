//! Unpacks a squashfs image to a directory, using all CPUs.
//!
//! One thread walks the tables and creates the directories. Then all threads write files. Files whose tails share a
//! fragment block are written together, so that each such block is decompressed once; large files are split into parts.
//! Links are created last, so that no path can escape the directory through one of them.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ffi::OsStr;
use std::fs::File;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use rustix::fs::{AtFlags, CWD, FileType, Mode, Timespec, Timestamps};

use super::read::{DataBlocks, FileData, Inode, InodeKind};
use super::{SquashError, SquashReader, workers};

/// Files with more blocks than this are written in parts of this size.
const BLOCKS_PER_PART: usize = 64;
/// The number of small files that a thread writes at a time.
const FILES_PER_BATCH: usize = 32;

struct PendingFile {
    directory: usize,
    name: Vec<u8>,
    mode: u16,
    mtime: u32,
    data: FileData,
    /// The parts that are not written yet.
    left: AtomicUsize,
}

/// A unit of work for one thread.
enum ExtractJob {
    /// Files that end in the same fragment block, or in none.
    Files(Option<u32>, Vec<usize>),
    /// Blocks of a large file, and where the first one is stored.
    Part { file: usize, first: usize, at: u64 },
}

#[derive(Default)]
struct ExtractTree {
    directories: Vec<(PathBuf, u16, u32)>,
    files: Vec<PendingFile>,
    symlinks: Vec<(usize, Vec<u8>, Vec<u8>, u32)>,
    fifos: Vec<(usize, Vec<u8>, u16)>,
    /// Hard links to files.
    names: Vec<(usize, usize, Vec<u8>)>,
}

/// Writes everything in the image below `target`, an empty directory. All files belong to the caller, who can always
/// read them and remove them.
///
/// # Errors
/// Fails if the image is damaged or the disk is full. Some of the files may then already exist.
pub fn extract(image: &SquashReader, target: &Path) -> Result<(), SquashError> {
    let tree = walk(image, target)?;
    write_files(&image.data, &tree)?;
    for (directory, name, link, mtime) in &tree.symlinks {
        let path = tree.path(*directory, name);
        let failed = SquashError::io("create link", &path);
        rustix::fs::symlinkat(link.as_slice(), CWD, &path).map_err(|e| failed(e.into()))?;
        // Not every file system supports times for links.
        let _ = rustix::fs::utimensat(CWD, &path, &times(*mtime), AtFlags::SYMLINK_NOFOLLOW);
    }
    for (directory, name, mode) in &tree.fifos {
        let path = tree.path(*directory, name);
        let failed = SquashError::io("create pipe", &path);
        let mode = Mode::from_raw_mode(u32::from(*mode) & 0o777);
        rustix::fs::mknodat(CWD, &path, FileType::Fifo, mode, 0).map_err(|e| failed(e.into()))?;
    }
    for (file, directory, name) in &tree.names {
        let file = &tree.files[*file];
        let path = tree.path(*directory, name);
        fs_err::hard_link(tree.path(file.directory, &file.name), &path)
            .map_err(SquashError::io("create link", &path))?;
    }
    for (path, mode, mtime) in tree.directories.iter().rev() {
        let failed = |e: rustix::io::Errno| SquashError::io("set the mode of", path)(e.into());
        rustix::fs::chmod(path, Mode::from_raw_mode(u32::from(*mode) & 0o7777 | 0o700)).map_err(failed)?;
        rustix::fs::utimensat(CWD, path, &times(*mtime), AtFlags::empty()).map_err(failed)?;
    }
    Ok(())
}

impl ExtractTree {
    fn path(&self, directory: usize, name: &[u8]) -> PathBuf {
        self.directories[directory].0.join(OsStr::from_bytes(name))
    }
}

/// Creates all directories, and collects everything else.
fn walk(image: &SquashReader, target: &Path) -> Result<ExtractTree, SquashError> {
    let root = image.root()?;
    let mut tree = ExtractTree::default();
    tree.directories.push((target.to_owned(), root.mode, root.mtime));
    let mut seen = HashSet::from([root.number]);
    let mut linked: HashMap<u32, usize> = HashMap::new();
    let mut open = vec![(0, root)];
    while let Some((directory, inode)) = open.pop() {
        let InodeKind::Directory { block, offset, size } = inode.kind else {
            return Err(SquashError::Damaged("the root is not a directory"));
        };
        for (name, reference) in image.list(block, offset, size)? {
            let inode = image.inode(reference)?;
            let Inode { mode, mtime, number, links, .. } = inode;
            match inode.kind {
                InodeKind::Directory { .. } => {
                    // A directory that contains itself would cause an endless loop.
                    if !seen.insert(number) {
                        return Err(SquashError::Damaged("a directory is listed twice"));
                    }
                    let path = tree.path(directory, &name);
                    fs_err::create_dir(&path).map_err(SquashError::io("create", &path))?;
                    open.push((tree.directories.len(), inode));
                    tree.directories.push((path, mode, mtime));
                }
                InodeKind::File(_) if links > 1 && linked.contains_key(&number) => {
                    tree.names.push((linked[&number], directory, name));
                }
                InodeKind::File(data) => {
                    if links > 1 {
                        linked.insert(number, tree.files.len());
                    }
                    let left = AtomicUsize::new(data.blocks.len().div_ceil(BLOCKS_PER_PART));
                    tree.files.push(PendingFile { directory, name, mode, mtime, data, left });
                }
                InodeKind::Symlink(link) => tree.symlinks.push((directory, name, link, mtime)),
                InodeKind::Fifo => tree.fifos.push((directory, name, mode)),
                InodeKind::Other => {}
            }
        }
    }
    Ok(tree)
}

/// Divides the files into work, in the order in which their data is stored.
fn plan(tree: &ExtractTree, data: &DataBlocks) -> Result<Vec<ExtractJob>, SquashError> {
    let mut shared: BTreeMap<u32, Vec<usize>> = BTreeMap::new();
    let (mut jobs, mut single) = (Vec::new(), Vec::new());
    for (index, file) in tree.files.iter().enumerate() {
        match file.data.fragment {
            _ if file.data.blocks.len() > BLOCKS_PER_PART => {
                let path = tree.path(file.directory, &file.name);
                let failed = SquashError::io("create", &path);
                create(&path).and_then(|new| new.set_len(file.data.size)).map_err(failed)?;
                let mut at = file.data.start;
                for (part, blocks) in file.data.blocks.chunks(BLOCKS_PER_PART).enumerate() {
                    jobs.push((at, ExtractJob::Part { file: index, first: part * BLOCKS_PER_PART, at }));
                    let stored = blocks.iter().map(|size| u64::from(size & !super::UNCOMPRESSED_FLAG)).sum::<u64>();
                    at = at.checked_add(stored).ok_or(SquashError::Damaged("an offset is out of range"))?;
                }
            }
            Some((fragment, _)) => shared.entry(fragment).or_default().push(index),
            None => single.push(index),
        }
    }
    for (fragment, files) in shared {
        let at = data.fragments.get(fragment as usize).map_or(0, |found| found.0);
        jobs.push((at, ExtractJob::Files(Some(fragment), files)));
    }
    single.sort_by_key(|index| tree.files[*index].data.start);
    for files in single.chunks(FILES_PER_BATCH) {
        jobs.push((tree.files[files[0]].data.start, ExtractJob::Files(None, files.to_vec())));
    }
    jobs.sort_by_key(|(at, _)| *at);
    Ok(jobs.into_iter().map(|(_, job)| job).collect())
}

fn write_files(data: &DataBlocks, tree: &ExtractTree) -> Result<(), SquashError> {
    let jobs = plan(tree, data)?;
    let (next, failed) = (AtomicUsize::new(0), AtomicBool::new(false));
    let work = || {
        while let Some(job) = jobs.get(next.fetch_add(1, Ordering::Relaxed)) {
            if failed.load(Ordering::Relaxed) {
                break;
            }
            run(data, tree, job).inspect_err(|_| failed.store(true, Ordering::Relaxed))?;
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..workers().min(jobs.len())).map(|_| scope.spawn(work)).collect();
        // All threads must have exited before the process enters another user namespace.
        let results: Vec<_> = threads.into_iter().map(std::thread::ScopedJoinHandle::join).collect();
        results.into_iter().try_for_each(|result| match result {
            Ok(result) => result,
            Err(panic) => std::panic::resume_unwind(panic),
        })
    })
}

fn run(data: &DataBlocks, tree: &ExtractTree, job: &ExtractJob) -> Result<(), SquashError> {
    match job {
        ExtractJob::Files(fragment, files) => {
            let fragment = fragment.map(|index| data.fragment(index)).transpose()?;
            for index in files {
                let file = &tree.files[*index];
                let path = tree.path(file.directory, &file.name);
                let mut content = Vec::with_capacity(file.data.size as usize);
                let mut at = file.data.start;
                for index in 0..file.data.blocks.len() {
                    content.extend(data.block(&file.data, index, at)?);
                    at = at.saturating_add(u64::from(file.data.blocks[index] & !super::UNCOMPRESSED_FLAG));
                }
                if file.data.fragment.is_some() {
                    content.extend(data.tail(&file.data, fragment.as_deref())?);
                }
                let new = create(&path).map_err(SquashError::io("create", &path))?;
                new.write_all_at(&content, 0).map_err(SquashError::io("write", &path))?;
                finish(&new, file, &path)?;
            }
        }
        ExtractJob::Part { file, first, at } => {
            let file = &tree.files[*file];
            let path = tree.path(file.directory, &file.name);
            let new = File::options().write(true).open(&path).map_err(SquashError::io("open", &path))?;
            let (mut at, end) = (*at, file.data.blocks.len().min(first + BLOCKS_PER_PART));
            for index in *first..end {
                let stored = file.data.blocks[index] & !super::UNCOMPRESSED_FLAG;
                // Skip holes, so that sparse files stay sparse.
                if stored > 0 {
                    let content = data.block(&file.data, index, at)?;
                    let place = index as u64 * data.block as u64;
                    new.write_all_at(&content, place).map_err(SquashError::io("write", &path))?;
                    at = at.saturating_add(stored.into());
                }
            }
            if end == file.data.blocks.len() && file.data.fragment.is_some() {
                let place = end as u64 * data.block as u64;
                let content = data.tail(&file.data, None)?;
                new.write_all_at(&content, place).map_err(SquashError::io("write", &path))?;
            }
            if file.left.fetch_sub(1, Ordering::AcqRel) == 1 {
                finish(&new, file, &path)?;
            }
        }
    }
    Ok(())
}

fn create(path: &Path) -> std::io::Result<File> {
    File::options().write(true).create_new(true).mode(0o600).open(path)
}

fn finish(new: &File, file: &PendingFile, path: &Path) -> Result<(), SquashError> {
    let failed = |e: rustix::io::Errno| SquashError::io("set the mode of", path)(e.into());
    rustix::fs::fchmod(new, Mode::from_raw_mode(u32::from(file.mode) & 0o7777 | 0o400)).map_err(failed)?;
    rustix::fs::futimens(new, &times(file.mtime)).map_err(failed)
}

fn times(seconds: u32) -> Timestamps {
    let time = Timespec { tv_sec: seconds.into(), tv_nsec: 0 };
    Timestamps { last_access: time, last_modification: time }
}
