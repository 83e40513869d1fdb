//! Unpacks what is copied out of a job.
//!
//! The job, and whatever it has downloaded, controls the archive. So no link is ever followed below the destination,
//! whether this archive or an earlier one has created it; devices and setuid bits are left out.

use std::{
    fs::{FileTimes, Permissions},
    io::{self, Read},
    os::unix::fs::PermissionsExt,
    path::{Component, Path, PathBuf},
    time::{Duration, UNIX_EPOCH},
};

use hoist_code::{RESULTS_ENTRY, RESULTS_ERROR_ENTRY};
use tar::{Entry, EntryType};

/// The tar reader stops after the first of the two empty blocks that end an archive.
const TAR_BLOCK_BYTES: usize = 512;
const MAX_MESSAGE_BYTES: u64 = 8 << 10;

#[derive(Debug, thiserror::Error)]
pub enum UnpackError {
    #[error("the node {0}")]
    Node(String),
    #[error("the transfer has ended early; try again")]
    Truncated,
    #[error("the node has sent the invalid name {0:?}")]
    InvalidName(PathBuf),
    #[error("refusing to write through the symbolic link {}", .0.display())]
    ThroughLink(PathBuf),
    #[error("{} is a directory here, but not in the job; remove it", .0.display())]
    DirectoryInTheWay(PathBuf),
    #[error("{} is a directory in the job, but not here; remove it", .0.display())]
    FileInTheWay(PathBuf),
    #[error("it is neither a file nor a directory")]
    SpecialFile,
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The files and links that were written.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Unpacked {
    pub files: u64,
    pub size: u64,
}

/// Writes the archive's file or directory to `to`, whose parent must exist. Other files there stay. Blocks.
pub fn unpack(reader: impl Read, to: &Path) -> Result<Unpacked, UnpackError> {
    let mut archive = tar::Archive::new(reader);
    let mut unpacked = Unpacked::default();

    for entry in archive.entries()? {
        let mut entry = entry?;
        let name = entry.path()?.into_owned();
        if name == Path::new(RESULTS_ERROR_ENTRY) {
            let mut message = Vec::new();
            entry.take(MAX_MESSAGE_BYTES).read_to_end(&mut message)?;
            return Err(UnpackError::Node(String::from_utf8_lossy(&message).into_owned()));
        }

        let path = place(to, &name)?;
        match entry.header().entry_type() {
            EntryType::Directory => {
                create_directory(&path, path == to)?;
                continue;
            }
            EntryType::Regular => unpacked.size += write_file(&mut entry, &path)?,
            _ if path == to => return Err(UnpackError::SpecialFile),
            EntryType::Symlink => {
                let target = entry.link_name()?.unwrap_or_default();
                remove_file(&path)?;
                fs_err::os::unix::fs::symlink(target, &path)?;
            }
            EntryType::Link => link_again(to, &entry.link_name()?.unwrap_or_default(), &path)?,
            _ => continue,
        }
        unpacked.files += 1;
    }

    archive.into_inner().read_exact(&mut [0; TAR_BLOCK_BYTES]).map_err(|_| UnpackError::Truncated)?;
    Ok(unpacked)
}

/// Returns where an entry goes. All directories from `to` down to it are real ones.
fn place(to: &Path, name: &Path) -> Result<PathBuf, UnpackError> {
    let invalid = || UnpackError::InvalidName(name.to_owned());
    let relative = name.strip_prefix(RESULTS_ENTRY).map_err(|_| invalid())?;

    let mut path = to.to_owned();
    for part in relative.components() {
        let Component::Normal(part) = part else { return Err(invalid()) };
        if fs_err::symlink_metadata(&path)?.is_symlink() {
            return Err(UnpackError::ThroughLink(path));
        }
        path.push(part);
    }
    Ok(path)
}

fn create_directory(path: &Path, is_top: bool) -> Result<(), UnpackError> {
    match path.symlink_metadata() {
        Ok(meta) if meta.is_dir() => return Ok(()),
        Ok(meta) if meta.is_symlink() && !is_top => fs_err::remove_file(path)?,
        Ok(meta) if meta.is_symlink() => return Err(UnpackError::ThroughLink(path.to_owned())),
        Ok(_) => return Err(UnpackError::FileInTheWay(path.to_owned())),
        Err(_) => {}
    }
    Ok(fs_err::create_dir(path)?)
}

/// Replaces the file only once all of it has arrived. Returns its size.
fn write_file(entry: &mut Entry<'_, impl Read>, path: &Path) -> Result<u64, UnpackError> {
    refuse_directory(path)?;
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let permissions = Permissions::from_mode(entry.header().mode()? & 0o777);
    let mut file = tempfile::Builder::new().prefix(".hoist-").permissions(permissions).tempfile_in(directory)?;

    let size = io::copy(entry, &mut file)?;
    if size != entry.size() {
        return Err(UnpackError::Truncated);
    }
    if let Some(time) = entry.header().mtime().ok().and_then(|time| UNIX_EPOCH.checked_add(Duration::from_secs(time))) {
        file.as_file().set_times(FileTimes::new().set_modified(time))?;
    }

    fs_err::rename(file.path(), path)?;
    file.disable_cleanup(true);
    Ok(size)
}

/// Gives a file of the archive another name.
fn link_again(to: &Path, first_name: &Path, path: &Path) -> Result<(), UnpackError> {
    let original = place(to, first_name)?;
    remove_file(path)?;

    // Some systems would link to the target of a symbolic link.
    if fs_err::symlink_metadata(&original)?.is_symlink() {
        return Ok(fs_err::os::unix::fs::symlink(fs_err::read_link(&original)?, path)?);
    }
    Ok(fs_err::hard_link(original, path)?)
}

fn remove_file(path: &Path) -> Result<(), UnpackError> {
    refuse_directory(path)?;
    match fs_err::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error.into()),
        _ => Ok(()),
    }
}

fn refuse_directory(path: &Path) -> Result<(), UnpackError> {
    let is_dir = path.symlink_metadata().is_ok_and(|meta| meta.is_dir());
    if is_dir { Err(UnpackError::DirectoryInTheWay(path.to_owned())) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use EntryType::{Char, Directory, Link, Regular, Symlink};

    use super::*;

    /// Each entry has a name, a type, and its content or target.
    fn archive(entries: &[(&str, EntryType, &str)]) -> Vec<u8> {
        let mut builder = tar::Builder::new(Vec::new());
        for (name, kind, text) in entries {
            let (content, target) = if *kind == Regular { (*text, "") } else { ("", *text) };
            let mut header = tar::Header::new_gnu();
            header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
            header.as_old_mut().linkname[..target.len()].copy_from_slice(target.as_bytes());
            header.set_entry_type(*kind);
            header.set_mode(0o4700);
            header.set_size(content.len() as u64);
            header.set_cksum();
            builder.append(&header, content.as_bytes()).unwrap();
        }
        builder.into_inner().unwrap()
    }

    #[test]
    fn no_archive_writes_outside_its_destination() {
        let top = ("results/", Directory, "");
        let link = ("results/link", Symlink, "..");
        let archives: [&[_]; 7] = [
            &[top, ("results/../victim", Regular, "x")],
            &[top, ("victim", Regular, "x")],
            &[top, link, ("results/link/victim", Regular, "x")],
            &[top, link, ("results/hard", Link, "results/link/victim")],
            &[top, ("results/hard", Link, "../victim")],
            &[("results", Symlink, "."), ("results/victim", Regular, "x")],
            &[top, ("results/dir/", Directory, ""), ("results/dir", Symlink, "..")],
        ];

        for entries in archives {
            let root = tempfile::tempdir().unwrap();
            fs_err::write(root.path().join("victim"), "mine").unwrap();

            assert!(unpack(&archive(entries)[..], &root.path().join("out")).is_err(), "{entries:?}");
            assert_eq!(fs_err::read_to_string(root.path().join("victim")).unwrap(), "mine");
        }
    }

    #[test]
    fn links_are_replaced_and_privileges_are_dropped() {
        let root = tempfile::tempdir().unwrap();
        let out = root.path().join("out");
        let entries = [
            ("results/", Directory, ""),
            ("results/file", Symlink, "../victim"),
            ("results/file", Regular, "new"),
            ("results/same", Link, "results/file"),
            ("results/device", Char, ""),
        ];

        assert_eq!(unpack(&archive(&entries)[..], &out).unwrap(), Unpacked { files: 3, size: 3 });
        assert!(!root.path().join("victim").exists() && !out.join("device").exists());
        assert_eq!(fs_err::symlink_metadata(out.join("same")).unwrap().permissions().mode() & 0o7777, 0o700);
    }

    #[test]
    fn truncated_archive_fails_and_keeps_the_earlier_file() {
        let root = tempfile::tempdir().unwrap();
        let out = root.path().join("out");
        let whole = archive(&[("results", Regular, "new")]);
        fs_err::write(&out, "old").unwrap();

        assert_matches!(unpack(&whole[..TAR_BLOCK_BYTES + 1], &out), Err(UnpackError::Truncated));
        assert_eq!(fs_err::read_to_string(&out).unwrap(), "old");
        assert_eq!(fs_err::read_dir(root.path()).unwrap().count(), 1);
        assert_matches!(unpack(&whole[..2 * TAR_BLOCK_BYTES], &out), Err(UnpackError::Truncated));
    }
}
