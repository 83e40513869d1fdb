//! Copies files between a container and an archive.

use std::ffi::OsString;
use std::io::{BufReader, BufWriter, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use hoist_image::archive::{ArchiveError, ArchiveOptions, archive};
use hoist_image::unpack::{UnpackError, UnpackOptions, unpack};
use hoist_proto::clock::Timestamp;
use hoist_toolbox::blocking;
use hoist_toolbox::rooted_path;
use rustix::fs::{
    AtFlags, FileType, Mode, OFlags, ResolveFlags, StatVfsMountFlags, fstat, fstatvfs, openat2, readlinkat, statat,
};
use tokio::io::AsyncRead;
use tokio_util::io::SyncIoBridge;

use super::root::ContainerRoot;
use crate::model::PathStat;
use crate::{EngineError, Result};

/// The maximum number of symbolic links to follow, the same as the kernel's.
const MAX_SYMLINKS: u32 = 40;
/// Size of the buffer between the archive's writer and its reader, in bytes.
const ARCHIVE_PIPE_BYTES: usize = 256 << 10;

/// Returns the status of a path. A symbolic link at its end is not followed, but its target is included. A path written
/// in directory form must be a directory.
pub(crate) fn stat_path(place: &ContainerRoot, path: &str) -> Result<PathStat> {
    let stat = stat_at(&place.root, &rooted_path::relative(path), follows(path))
        .map_err(|error| missing(place, path, error))?;
    if follows(path) && !FileType::from_raw_mode(stat.mode).is_dir() {
        return Err(EngineError::InvalidParameter(format!("{path} of container {}: not a directory", place.name)));
    }
    Ok(stat)
}

/// Returns a file or directory as an archive, whose entries begin with the path's last name.
pub(crate) fn copy_from(place: ContainerRoot, path: &str) -> Result<(PathStat, Box<dyn AsyncRead + Send + Unpin>)> {
    let stat = stat_path(&place, path)?;
    let name = match (path.trim_end_matches('/').ends_with("/."), rooted_path::relative(path).file_name()) {
        (false, Some(name)) => name.as_bytes().to_vec(),
        // Clients rename the root by replacing this slash.
        (false, None) if path.starts_with('/') => b"/".to_vec(),
        _ => b".".to_vec(),
    };
    let options = ArchiveOptions { name, follow: follows(path), ..ArchiveOptions::default() };
    Ok((stat, stream(place, rooted_path::relative(path), options)))
}

/// Returns the whole tree as an archive.
pub(crate) fn export(place: ContainerRoot) -> Box<dyn AsyncRead + Send + Unpin> {
    stream(place, PathBuf::new(), ArchiveOptions { without_root: true, ..ArchiveOptions::default() })
}

/// Refuses a directory on a read-only mount.
pub(crate) fn check_writable(place: &ContainerRoot, path: &str) -> Result<()> {
    let (flags, resolve) = (OFlags::PATH | OFlags::CLOEXEC, ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS);
    let mount = openat2(&place.root, Path::new("/").join(rooted_path::relative(path)), flags, Mode::empty(), resolve)
        .and_then(fstatvfs);
    if mount.map_err(|error| missing(place, path, error))?.f_flag.contains(StatVfsMountFlags::RDONLY) {
        return Err(EngineError::Conflict(format!("{path} of container {} is mounted read only", place.name)));
    }
    Ok(())
}

/// Unpacks an archive into an existing directory. `owner` replaces the users and groups that the archive names.
pub(crate) async fn copy_to(
    place: ContainerRoot,
    path: &str,
    source: Box<dyn AsyncRead + Send + Unpin>,
    no_overwrite_dir_non_dir: bool,
    owner: Option<(u32, u32)>,
) -> Result<()> {
    let stat =
        stat_at(&place.root, &rooted_path::relative(path), true).map_err(|error| missing(&place, path, error))?;
    if !FileType::from_raw_mode(stat.mode).is_dir() {
        return Err(EngineError::InvalidParameter(format!(
            "extraction point is not a directory: {path} of container {}",
            place.name
        )));
    }
    let unpacking =
        UnpackOptions { whiteouts: false, base: rooted_path::relative(path), no_overwrite_dir_non_dir, owner };
    let reader = BufReader::with_capacity(ARCHIVE_PIPE_BYTES, SyncIoBridge::new(source));
    let work = move || {
        let reader = BufReader::with_capacity(ARCHIVE_PIPE_BYTES, hoist_image::decompress(reader)?);
        Ok::<_, std::io::Error>(unpack(place.root.as_fd(), reader, &unpacking))
    };
    match blocking(work).await? {
        Ok(_) => Ok(()),
        Err(error @ (UnpackError::OverDirectory(_) | UnpackError::OverNonDirectory(_))) => {
            Err(EngineError::InvalidParameter(error.to_string()))
        }
        Err(UnpackError::Io { action, path, source }) => {
            Err(EngineError::Io(std::io::Error::new(source.kind(), format!("cannot {action} {path:?}: {source}"))))
        }
        Err(error) => Err(EngineError::InvalidParameter(format!("invalid archive: {error}"))),
    }
}

/// Returns whether a symbolic link at the path's end is followed: `link/` and `link/.` mean its target.
fn follows(path: &str) -> bool {
    path.ends_with('/') || path.ends_with("/.")
}

fn stat_at(root: &OwnedFd, path: &Path, follow: bool) -> rustix::io::Result<PathStat> {
    let (stat, link_target) = if path.as_os_str().is_empty() {
        (fstat(root)?, String::new())
    } else {
        let mut flags = OFlags::PATH | OFlags::CLOEXEC;
        if !follow {
            flags |= OFlags::NOFOLLOW;
        }
        let file = openat2(root, path, flags, Mode::empty(), ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS)?;
        let stat = statat(&file, "", AtFlags::EMPTY_PATH)?;
        let target =
            if FileType::from_raw_mode(stat.st_mode).is_symlink() { link_target(root, path) } else { String::new() };
        (stat, target)
    };
    let nanos = i32::try_from(stat.st_mtime_nsec).unwrap_or(0);
    Ok(PathStat {
        name: path.file_name().map_or_else(|| "/".to_owned(), |name| name.to_string_lossy().into_owned()),
        size: u64::try_from(stat.st_size).unwrap_or(0),
        mode: stat.st_mode,
        modified: Timestamp::new(stat.st_mtime, nanos).unwrap_or_default(),
        link_target,
    })
}

/// Returns where a link finally leads, as a path from the container's root. The target need not exist.
fn link_target(root: &OwnedFd, link: &Path) -> String {
    let read = |path: &Path| {
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let file =
            openat2(root, path, flags, Mode::empty(), ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS).ok()?;
        Some(PathBuf::from(OsString::from_vec(readlinkat(file, "", Vec::new()).ok()?.into_bytes())))
    };
    let (mut resolved, mut followed) = (PathBuf::from("/"), 0);
    let mut pending: Vec<OsString> = link.iter().rev().map(OsString::from).collect();
    while let Some(name) = pending.pop() {
        if name == ".." {
            resolved.pop();
        } else if let Some(target) = read(&resolved.join(&name)).filter(|_| followed < MAX_SYMLINKS) {
            followed += 1;
            pending.extend(target.iter().rev().map(OsString::from));
        } else if name != "." {
            resolved.push(name);
        }
    }
    resolved.to_string_lossy().into_owned()
}

fn missing(place: &ContainerRoot, path: &str, error: rustix::io::Errno) -> EngineError {
    use rustix::io::Errno;
    match error {
        Errno::NOENT | Errno::NOTDIR | Errno::LOOP => place.no_such_path(path),
        error => EngineError::Io(std::io::Error::new(
            std::io::Error::from(error).kind(),
            format!("cannot examine {path} in container {}: {error}", place.name),
        )),
    }
}

/// Writes the archive in the background, so that a slow reader delays nothing else. An error cuts the stream short.
fn stream(
    ContainerRoot { name, root }: ContainerRoot,
    path: PathBuf,
    options: ArchiveOptions,
) -> Box<dyn AsyncRead + Send + Unpin> {
    let (reader, writer) = tokio::io::duplex(ARCHIVE_PIPE_BYTES);
    let bridge = SyncIoBridge::new(writer);
    tokio::task::spawn_blocking(move || match write(root.as_fd(), &path, &options, bridge) {
        // The reader has closed the stream and needs no message.
        Ok(()) | Err(ArchiveError::Write(_)) => {}
        Err(error) => tracing::warn!(container = %name, %error, "cannot finish writing an archive"),
    });
    Box::new(reader)
}

fn write(
    root: BorrowedFd<'_>,
    path: &Path,
    options: &ArchiveOptions,
    bridge: SyncIoBridge<tokio::io::DuplexStream>,
) -> Result<(), ArchiveError> {
    let mut out = archive(root, path, options, BufWriter::with_capacity(ARCHIVE_PIPE_BYTES, bridge))?;
    out.flush().and_then(|()| out.get_mut().shutdown()).map_err(ArchiveError::Write)
}
