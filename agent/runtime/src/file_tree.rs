//! Opens the file tree of a container from outside, so that files can be copied into it and out of it.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::{io, panic, thread};

use rustix::fs::{CWD, Mode, OFlags};
use rustix::thread::{LinkNameSpaceType, UnshareFlags};

use crate::launch::step::{StepError, StepResultExt};
use crate::launch::{LaunchError, Rootfs};
use crate::mounts::inroot::{self, CreateIfMissing};
use crate::mounts::{filesystem, root, source};
use crate::sys::{self, MOUNT_ATTR_RDONLY, MountAttr};

/// A container's files, without the file systems that exist only while it runs.
#[derive(Debug)]
pub struct FileTree {
    /// The container's own files.
    pub rootfs: Rootfs,
    /// Whether `rootfs` becomes read-only once it has its mount points.
    pub read_only: bool,
    /// The mounts, parents first. One whose mount point is missing or of the wrong type is left out, so that the files
    /// of a container that cannot start can still be rescued.
    pub binds: Vec<TreeBind>,
    /// Whether missing mount points and the working directory are created, as a start would.
    pub creates_missing: bool,
    /// The container's working directory.
    pub working_dir: PathBuf,
    /// An existing directory, on which the tree is assembled out of sight of other threads.
    pub scratch: PathBuf,
}

/// A file or directory of the host in a [`FileTree`].
#[derive(Debug)]
pub struct TreeBind {
    /// What is mounted.
    pub source: TreeSource,
    /// The path in the container.
    pub target: PathBuf,
    /// Whether the mounts below the source are included.
    pub recursive: bool,
    /// Whether writes are refused.
    pub read_only: bool,
}

/// The files of a [`TreeBind`].
#[derive(Debug)]
pub enum TreeSource {
    /// A path on the host.
    Path(PathBuf),
    /// Directories that are merged, the topmost first.
    Overlay(Vec<PathBuf>),
}

impl FileTree {
    /// Returns the root of the tree (`O_PATH`), which no mount namespace contains. The kernel separates the mounts when
    /// this descriptor is closed.
    ///
    /// # Errors
    /// Fails if the root file system or a source cannot be mounted.
    pub fn open(&self) -> Result<OwnedFd, LaunchError> {
        // The thread gets a mount namespace of its own, which ends with it.
        let assembled = thread::scope(|scope| scope.spawn(|| self.assemble()).join());
        Ok(assembled.unwrap_or_else(|cause| panic::resume_unwind(cause))?)
    }

    fn assemble(&self) -> Result<OwnedFd, StepError> {
        // Sources may be paths through descriptors, which only the original namespace can mount.
        let sources = self.binds.iter().map(TreeBind::open).collect::<Result<Vec<_>, _>>()?;
        let rootfs = source::open_root(&self.rootfs, true, None)?;
        // SAFETY: these flags separate only this thread's working directory and mounts, not its descriptors.
        unsafe { rustix::thread::unshare_unsafe(UnshareFlags::FS | UnshareFlags::NEWNS) }
            .step("create a mount namespace")?;
        let private = Some((libc::MS_PRIVATE, true));
        root::isolate(private)?;
        let root = root::attach(rootfs, &self.scratch, private)?;
        for (bind, source) in self.binds.iter().zip(sources) {
            let _ = self.attach(root.as_fd(), source.as_fd(), &bind.target);
        }
        if self.creates_missing {
            // It may be below a read-only mount; the container's start reports that.
            let _ = inroot::open_or_create(root.as_fd(), &self.working_dir, CreateIfMissing::Directory);
        }
        if self.read_only {
            let attr = MountAttr { set: MOUNT_ATTR_RDONLY, ..MountAttr::default() };
            sys::mount_setattr(root.as_fd(), false, attr).step("make the container's files read-only")?;
        }
        let what = "detach the container's files";
        let top = rustix::fs::open(&self.scratch, OFlags::PATH | OFlags::CLOEXEC, Mode::empty()).step(what)?;
        sys::clone_tree(top.as_fd(), c"", true, false).step(what)
    }

    fn attach(&self, root: BorrowedFd<'_>, source: BorrowedFd<'_>, target: &Path) -> io::Result<()> {
        let target = match (self.creates_missing, inroot::is_directory(source)?) {
            (true, true) => inroot::open_or_create(root, target, CreateIfMissing::Directory),
            (true, false) => inroot::open_or_create(root, target, CreateIfMissing::File),
            (false, _) => inroot::open(root, target, OFlags::PATH),
        }?;
        sys::attach(source, target.as_fd())
    }
}

/// Returns the root file system of a running container's process (`O_PATH`), without the mounts below it.
///
/// # Errors
/// Fails if the process has exited, or if the kernel does not let the mounts be separated.
pub fn root_mount_of(pid: i32) -> io::Result<OwnedFd> {
    let namespace = fs_err::File::open(format!("/proc/{pid}/ns/mnt"))?;
    // Only a thread in a mount's namespace can copy it.
    let copy = || {
        // SAFETY: this flag separates only this thread's root and working directory, not its descriptors.
        unsafe { rustix::thread::unshare_unsafe(UnshareFlags::FS) }?;
        rustix::thread::move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Mount))?;
        sys::clone_tree(CWD, c"/", false, false)
    };
    thread::scope(|scope| scope.spawn(copy).join()).unwrap_or_else(|cause| panic::resume_unwind(cause))
}

impl TreeBind {
    fn open(&self) -> Result<OwnedFd, StepError> {
        let what = || format!("open the mount at {}", self.target.display());
        let mount = match &self.source {
            TreeSource::Path(path) => {
                sys::clone_tree(CWD, &source::c_path(path)?, self.recursive, true).step_with(what)?
            }
            TreeSource::Overlay(lower) => filesystem::overlay(lower, None, None)?
                .ok_or_else(|| io::Error::other("it has too many layers for this kernel"))
                .step_with(what)?,
        };
        // Private, or the mounts that are attached below it would appear on the host.
        let set = if self.read_only { MOUNT_ATTR_RDONLY } else { 0 };
        let attr = MountAttr { set, propagation: libc::MS_PRIVATE, ..MountAttr::default() };
        sys::mount_setattr(mount.as_fd(), true, attr).step_with(what)?;
        Ok(mount)
    }
}
