//! Gives an empty volume the files that an image has where it is mounted.

use std::collections::HashMap;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use hoist_proto::spec::Mount;
use hoist_toolbox::blocking;
use hoist_volume::{DirectoryPermissions, InitialVolumeCopy};
use rustix::fs::{Mode, OFlags, ResolveFlags};

use crate::Result;
use crate::inner::EngineInner;
use crate::record::ContainerRecord;

/// Fills a volume from the files of a container that mounts it.
pub(super) async fn populate(
    engine: &EngineInner,
    record: &ContainerRecord,
    mount: &Mount,
    first: InitialVolumeCopy,
) -> Result<()> {
    let target = mount.target.clone();
    let root = engine.options.images.mount(record.id.as_str(), false).await?;
    let is_temporary = record.spec.auto_remove
        && record.mounts.iter().any(|planned| planned.anonymous && planned.mount.target == target);
    let volumes = engine.options.volumes.clone();
    let name = mount.source.clone().unwrap_or_default();
    let subpath = mount.subpath.clone();

    let copy = move || -> io::Result<()> {
        let source = ImageDirectory::open(&root, &target)?;
        let meta = fs_err::metadata(source.path())?;

        let permissions = DirectoryPermissions { subpath, uid: meta.uid(), gid: meta.gid(), mode: meta.mode() };
        let has_new_permissions = volumes.note_permissions(&name, permissions);
        if !source.has_files()? && !has_new_permissions {
            return Ok(());
        }
        source.copy_to(&first, &meta, !is_temporary)
    };
    Ok(blocking(copy).await?)
}

impl EngineInner {
    pub(crate) async fn fill_volume_from_image(&self, volume: &str, image: &str, target: &str) -> Result<()> {
        let images = &self.options.images;
        let Some(root) = images.mount_image(&images.get(image).await?.id).await? else { return Ok(()) };
        let volumes = self.options.volumes.clone();
        let volume = volume.to_owned();
        let target = target.to_owned();

        blocking(move || -> Result<()> {
            let Ok(source) = ImageDirectory::open(&root, &target) else { return Ok(()) };
            let Some(first) = volumes.first_copy(&volume, None)? else { return Ok(()) };

            // Root needs no permission, so it does not take the volume from the user of an earlier image.
            let present = fs_err::metadata(first.destination())?;
            let offered = fs_err::metadata(source.path())?;
            let is_only_for_root = offered.uid() == 0 && offered.mode() & 0o022 == 0;
            let is_for_others = present.uid() != 0 || present.mode() & 0o022 != 0;

            let permissions = if is_only_for_root && is_for_others { present } else { offered };
            Ok(source.copy_to(&first, &permissions, true)?)
        })
        .await
    }
}

/// A directory in a mount that is not attached anywhere, so that only a path through its descriptor reaches it.
struct ImageDirectory(OwnedFd);

impl ImageDirectory {
    fn open(root: &OwnedFd, path: &str) -> io::Result<Self> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        Ok(Self(rustix::fs::openat2(root, path, flags, Mode::empty(), ResolveFlags::IN_ROOT)?))
    }

    fn path(&self) -> PathBuf {
        PathBuf::from(format!("/proc/self/fd/{}/.", self.0.as_raw_fd()))
    }

    fn has_files(&self) -> io::Result<bool> {
        Ok(fs_err::read_dir(self.path())?.next().is_some())
    }

    fn copy_to(&self, first: &InitialVolumeCopy, meta: &std::fs::Metadata, is_durable: bool) -> io::Result<()> {
        let from = self.path();
        if self.has_files()? {
            copy_dir(&from, first.stage()?, &mut HashMap::new())?;
            // The owner must be right even if the daemon dies after the commit, which changes the times again.
            copy_metadata(&from, first.destination(), meta)?;
            first.commit(is_durable)?;
        }
        copy_metadata(&from, first.destination(), meta)
    }
}

/// `linked` has the copy of each file with several names, by device and inode.
fn copy_dir(from: &Path, to: &Path, linked: &mut HashMap<(u64, u64), PathBuf>) -> io::Result<()> {
    for entry in fs_err::read_dir(from)? {
        let entry = entry?;
        let (source, dest) = (entry.path(), to.join(entry.file_name()));
        let meta = fs_err::symlink_metadata(&source)?;
        let kind = meta.file_type();
        if kind.is_dir() {
            fs_err::create_dir(&dest)?;
            copy_dir(&source, &dest, linked)?;
        } else if kind.is_symlink() {
            fs_err::os::unix::fs::symlink(fs_err::read_link(&source)?, &dest)?;
        } else if kind.is_file() {
            let inode = (meta.dev(), meta.ino());
            // The volume's file system may have no hard links; a second copy will do.
            if linked.get(&inode).is_some_and(|first| fs_err::hard_link(first, &dest).is_ok()) {
                continue;
            }
            fs_err::copy(&source, &dest)?;
            if meta.nlink() > 1 {
                linked.insert(inode, dest.clone());
            }
        } else if kind.is_char_device() || kind.is_block_device() || kind.is_fifo() {
            let kind = rustix::fs::FileType::from_raw_mode(meta.mode());
            rustix::fs::mknodat(rustix::fs::CWD, &dest, kind, Mode::from_raw_mode(meta.mode()), meta.rdev())?;
        } else {
            continue;
        }
        copy_metadata(&source, &dest, &meta)?;
    }
    Ok(())
}

/// Copies the owner, mode, extended attributes and times of `source` to `dest`.
fn copy_metadata(source: &Path, dest: &Path, meta: &std::fs::Metadata) -> io::Result<()> {
    use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, XattrFlags};
    fs_err::os::unix::fs::lchown(dest, Some(meta.uid()), Some(meta.gid()))?;
    if !meta.is_symlink() {
        fs_err::set_permissions(dest, meta.permissions())?;
    }
    let mut names = vec![0; 64 << 10];
    let length = rustix::fs::llistxattr(source, names.as_mut_slice()).unwrap_or(0);
    for name in names[..length].split(|byte| *byte == 0).filter(|name| !name.is_empty()) {
        let mut value = vec![0; 64 << 10];
        if let Ok(length) = rustix::fs::lgetxattr(source, name, value.as_mut_slice()) {
            // The volume's file system may not support the attribute; the copy is still usable.
            let _ = rustix::fs::lsetxattr(dest, name, &value[..length], XattrFlags::empty());
        }
    }
    let time = |seconds, nanos| Timespec { tv_sec: seconds, tv_nsec: nanos };
    let times = Timestamps {
        last_access: time(meta.atime(), meta.atime_nsec()),
        last_modification: time(meta.mtime(), meta.mtime_nsec()),
    };
    Ok(rustix::fs::utimensat(CWD, dest, &times, AtFlags::SYMLINK_NOFOLLOW)?)
}
