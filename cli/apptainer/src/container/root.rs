//! Builds the container's file system and makes it the root.
//!
//! The old root is moved below a new one in memory, so that the host's files can be mounted while the container's root
//! is assembled. At the end, only the container's root remains.

use std::ffi::CString;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use fs_err as fs;
use nix::errno::Errno;
use rustix::fs::StatVfsMountFlags;
use rustix::mount::{
    MountFlags, MountPropagationFlags, UnmountFlags, mount, mount_bind_recursive, mount_change, mount_move,
    mount_remount, unmount,
};

use super::mount_points::{self, MissingMountPoints};
use super::namespace::user_namespace_error;
use crate::console;
use crate::failure::{ApptainerError, ErrorContext, Result};

/// The location of the host's root while the container's is built.
const OLD_ROOT: &str = "/old";
/// The location of the container's root while it is built.
pub(super) const NEW_ROOT: &str = "/new";
/// Directories that exist on every host; one of them is temporarily mounted over.
const STAGING_DIR_CANDIDATES: [&str; 4] = ["/tmp", "/var/tmp", "/run", "/mnt"];
/// The devices that programs expect.
const STANDARD_DEVICES: [&str; 6] = ["null", "zero", "full", "random", "urandom", "tty"];

/// How to handle changes to the image's files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RootWriteMode {
    /// Changes are not possible.
    ReadOnly,
    /// Changes apply to the image itself.
    Writable,
    /// Changes are stored in `upper`, or in memory if there is none. The `lower` directories are between that and the
    /// image.
    Overlay { upper: Option<PathBuf>, lower: Vec<PathBuf> },
}

/// The source of a mount.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ContainerMountSource {
    /// A file or directory of the host.
    Host(PathBuf),
    /// A new file.
    Text(Vec<u8>),
    /// A new directory with this mode, in memory.
    Empty(u32),
    /// A new directory with files of the host.
    Files(Vec<(String, PathBuf)>),
    /// `/proc` for a separate PID namespace.
    Processes,
    /// The standard devices, and additional ones of the host.
    Devices(Vec<PathBuf>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PlannedMount {
    pub source: ContainerMountSource,
    /// An absolute path in the container.
    pub target: PathBuf,
    pub read_only: bool,
    /// Whether the mount can be skipped, because the user has not requested it.
    pub optional: bool,
}

impl PlannedMount {
    /// Creates a default mount, which is skipped if its source does not exist.
    pub fn default_mount(source: ContainerMountSource, target: impl Into<PathBuf>) -> PlannedMount {
        PlannedMount { source, target: target.into(), read_only: false, optional: true }
    }

    fn is_directory(&self) -> Result<bool> {
        Ok(match &self.source {
            ContainerMountSource::Host(path) => fs::metadata(old(path))?.is_dir(),
            ContainerMountSource::Text(_) => false,
            _ => true,
        })
    }
}

/// Returns the location of a host path while the container's root is built.
fn old(path: &Path) -> PathBuf {
    Path::new(OLD_ROOT).join(path.strip_prefix("/").unwrap_or(path))
}

pub(super) fn bind(source: &Path, target: &Path) -> Result<()> {
    mount_bind_recursive(source, target)
        .doing(|| format!("cannot mount {} at {}", shown(source).display(), shown(target).display()))
}

/// Returns a path as the user knows it.
fn shown(path: &Path) -> PathBuf {
    let inside = path.strip_prefix(OLD_ROOT).or_else(|_| path.strip_prefix(NEW_ROOT)).unwrap_or(path);
    Path::new("/").join(inside)
}

/// Makes a mount read-only. The host's restrictions on it must be repeated.
pub(super) fn make_read_only(target: &Path) -> Result<()> {
    let host = rustix::fs::statvfs(target)?.f_flag;
    let mut flags = MountFlags::BIND | MountFlags::RDONLY;
    for (found, flag) in [
        (StatVfsMountFlags::NOSUID, MountFlags::NOSUID),
        (StatVfsMountFlags::NODEV, MountFlags::NODEV),
        (StatVfsMountFlags::NOEXEC, MountFlags::NOEXEC),
    ] {
        flags.set(flag, host.contains(found));
    }
    mount_remount(target, flags, c"").doing(|| format!("cannot make {} read-only", shown(target).display()))
}

/// Makes everything read-only that is mounted at or below a path.
fn make_tree_read_only(target: &Path) -> Result<()> {
    make_read_only(target)?;
    let mounts = hoist_toolbox::mount_table::read(&old(Path::new("/proc/self/mountinfo")))?;
    let points = mounts.into_iter().map(|mount| mount.mount_point);
    for point in points.filter(|point| point.starts_with(target) && point.as_path() != target) {
        make_read_only(&point)?;
    }
    Ok(())
}

/// Makes `image` the root of this process, with the mounts in it. Host paths must not contain links.
pub(crate) fn enter(image: &Path, surface: &RootWriteMode, mounts: &[PlannedMount]) -> Result<()> {
    leave_host()?;
    assemble(image, surface)?;
    let mounts = places(mounts, surface)?;
    for (number, mount) in mounts.iter().enumerate() {
        match attach(mount, number) {
            Err(error) if mount.optional => {
                console::warning(format!("{}; continuing without this mount", error.message))
            }
            result => result?,
        }
    }
    std::env::set_current_dir(NEW_ROOT)?;
    // The old root is now mounted over the new one, so unmount it.
    rustix::process::pivot_root(".", ".").doing(|| "cannot change the root directory".into())?;
    unmount(".", UnmountFlags::DETACH).doing(|| "cannot leave the host's root directory".into())?;
    Ok(std::env::set_current_dir("/")?)
}

/// Switches to a new root directory in memory, below which the host's root is mounted.
fn leave_host() -> Result<()> {
    // Later mounts on the host, such as automounted home directories, still propagate into the container, but not the
    // other way round.
    mount_change("/", MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC).map_err(no_rights)?;
    let base = STAGING_DIR_CANDIDATES.iter().find(|path| Path::new(path).is_dir());
    let base = base.ok_or_else(|| ApptainerError::new("/tmp, /var/tmp, /run and /mnt do not exist on this machine"))?;
    mount("tmpfs", *base, "tmpfs", MountFlags::NOSUID | MountFlags::NODEV, c"mode=0755").map_err(no_rights)?;
    std::env::set_current_dir(base)?;
    for name in [OLD_ROOT, NEW_ROOT, "/points", "/mounts", "/layers"] {
        fs::create_dir(&name[1..])?;
    }
    match rustix::process::pivot_root(".", &OLD_ROOT[1..]) {
        // Nodes without disks may run from the initial RAM disk, which cannot be moved: cover it instead.
        Err(rustix::io::Errno::INVAL) => cover_host(base).doing(|| "cannot change the root directory".into())?,
        result => result.doing(|| "cannot change the root directory".into())?,
    }
    Ok(std::env::set_current_dir("/")?)
}

/// Mounts the working directory, which is a mount at `base`, over the root, with a copy of the host's mounts in it.
fn cover_host(base: &str) -> Result<()> {
    let copy = &OLD_ROOT[1..];
    mount_bind_recursive("/", copy)?;
    // The copy includes this mount, which hides the host's directory there.
    unmount(format!("{copy}{base}"), UnmountFlags::DETACH)?;
    mount_move(".", "/")?;
    Ok(rustix::process::chroot(".")?)
}

fn no_rights(error: rustix::io::Errno) -> ApptainerError {
    // Some systems allow creating the namespace, but no mounts in it.
    user_namespace_error(Errno::from_raw(error.raw_os_error()))
}

fn assemble(image: &Path, surface: &RootWriteMode) -> Result<()> {
    let new = Path::new(NEW_ROOT);
    let (upper, lower) = match surface {
        RootWriteMode::ReadOnly => {
            bind(&old(image), new)?;
            return make_read_only(new);
        }
        RootWriteMode::Writable => return bind(&old(image), new),
        RootWriteMode::Overlay { upper, lower } => (upper, lower),
    };
    let mut layers = Vec::new();
    for (number, directory) in lower.iter().map(PathBuf::as_path).chain([image]).enumerate() {
        let layer = format!("/layers/{number}");
        fs::create_dir(&layer)?;
        bind(&old(directory), Path::new(&layer))?;
        layers.push(layer);
    }
    let top = Path::new("/layers/top");
    fs::create_dir(top)?;
    if let Some(directory) = upper {
        bind(&old(directory), top)?;
    }
    for name in ["upper", "work"] {
        let directory = top.join(name);
        if !directory.is_dir() {
            fs::create_dir(&directory)?;
            fs::set_permissions(&directory, PermissionsExt::from_mode(0o755))?;
        }
    }
    mount_points::mount_overlay(&layers, "/layers/top/upper", "/layers/top/work", new).map_err(|error| {
        let release = hoist_toolbox::kernel::release();
        ApptainerError::new(format!(
            "cannot mount an overlay: {} (this requires Linux 5.11 or later, and this is {release}; the directory must \
            be on a local disk)",
            error.message
        ))
    })
}

/// Creates missing mount points. Returns the mounts that can be made.
fn places<'m>(mounts: &'m [PlannedMount], surface: &RootWriteMode) -> Result<Vec<&'m PlannedMount>> {
    let mut present = Vec::new();
    for mount in mounts {
        match mount.is_directory() {
            Ok(is_directory) => present.push((mount, is_directory)),
            Err(error) if mount.optional => {
                console::verbose(format!("Not mounting {}: {}", mount.target.display(), error.message));
            }
            Err(error) => return Err(error),
        }
    }
    let (mut missing, mut usable) = (MissingMountPoints::new(), Vec::new());
    for (position, (mount, is_directory)) in present.iter().enumerate() {
        // Mount points inside another mount are created after that one is mounted. One that comes later does not
        // provide them; it hides this mount, which then only matters if the user asked for it.
        let others = if mount.optional { &present[..] } else { &present[..position] };
        let is_covered =
            others.iter().any(|(other, _)| mount.target != other.target && mount.target.starts_with(&other.target));
        if !is_covered {
            let found = mount_points::find(Path::new(NEW_ROOT), &mount.target)?;
            if !found.missing.as_os_str().is_empty() {
                // A dangling link, or an image that does not need the file.
                if mount.optional && !is_directory && found.missing.components().count() > 1 {
                    continue;
                }
                missing.entry(found.existing).or_default().push((found.missing, *is_directory));
            }
        }
        usable.push(*mount);
    }
    if *surface == RootWriteMode::ReadOnly {
        mount_points::add(&missing)?;
    } else {
        for (directory, places) in &missing {
            mount_points::create(&Path::new(NEW_ROOT).join(directory), places)?;
        }
    }
    Ok(usable)
}

fn attach(mount: &PlannedMount, number: usize) -> Result<()> {
    let found = mount_points::find(Path::new(NEW_ROOT), &mount.target)?;
    let target = found.below(Path::new(NEW_ROOT));
    if !found.missing.as_os_str().is_empty() {
        let above = Path::new(NEW_ROOT).join(&found.existing);
        // In a directory of the host, the mount point is left behind, as with Apptainer. So it is only created for
        // mounts that the user requested.
        if mount.optional && fs::metadata(&above)?.dev() != fs::metadata("/mounts")?.dev() {
            return Err(ApptainerError::new(format!("cannot mount at {}: it does not exist", mount.target.display())));
        }
        mount_points::create(&above, &[(found.missing, mount.is_directory()?)]).map_err(|_| {
            ApptainerError::new(format!(
                "cannot mount at {}: it does not exist, and cannot be created in {}, which is mounted from the host; \
                 create it there first",
                mount.target.display(),
                shown(&above).display()
            ))
        })?;
    }
    let own = PathBuf::from(format!("/mounts/{number}"));
    match &mount.source {
        ContainerMountSource::Host(path) => {
            let source = old(path);
            let (here, there) = (fs::metadata(&source)?, fs::metadata(&target)?);
            if here.is_dir() != there.is_dir() {
                let kind = |is_directory| if is_directory { "a directory" } else { "a file" };
                return Err(ApptainerError::new(format!(
                    "cannot mount {} at {}: the source is {}, but the target is {}",
                    path.display(),
                    mount.target.display(),
                    kind(here.is_dir()),
                    kind(there.is_dir())
                )));
            }
            // The working directory is often in the home directory, which is already mounted.
            if mount.optional && (here.dev(), here.ino()) == (there.dev(), there.ino()) {
                return Ok(());
            }
            bind(&source, &target)?;
        }
        ContainerMountSource::Text(content) => {
            fs::write(&own, content)?;
            bind(&own, &target)?;
        }
        ContainerMountSource::Empty(mode) => {
            fs::create_dir(&own)?;
            fs::set_permissions(&own, PermissionsExt::from_mode(*mode))?;
            bind(&own, &target)?;
        }
        ContainerMountSource::Files(files) => {
            fs::create_dir(&own)?;
            for (name, path) in files {
                let place = own.join(name);
                mount_points::create(&own, &[(name.into(), false)])?;
                bind(&old(path), &place)?;
            }
            bind(&own, &target)?;
        }
        ContainerMountSource::Processes => {
            let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
            rustix::mount::mount("proc", &target, "proc", flags, None::<&std::ffi::CStr>).doing(|| {
                "cannot mount /proc for the new PID namespace (inside another container, do not use --pid or \
                --containall)"
                    .into()
            })?;
        }
        ContainerMountSource::Devices(more) => {
            devices(&own, more)?;
            bind(&own, &target)?;
        }
    }
    if mount.read_only { make_tree_read_only(&target) } else { Ok(()) }
}

/// Creates a directory with devices of the host and a new devpts.
fn devices(at: &Path, more: &[PathBuf]) -> Result<()> {
    fs::create_dir(at)?;
    let usual = STANDARD_DEVICES.map(|name| Path::new("/dev").join(name));
    for path in usual.iter().chain(more) {
        let (source, name) = (old(path), path.strip_prefix("/dev").unwrap_or(path));
        mount_points::create(at, &[(name.to_owned(), source.is_dir())])?;
        bind(&source, &at.join(name))?;
    }
    // The new devpts does not contain the terminal on which the program was started, so provide it as /dev/console.
    let terminals = (0..3).filter_map(|number| fs::read_link(format!("{OLD_ROOT}/proc/self/fd/{number}")).ok());
    // The terminal was opened before this process had its own mounts, so its path is the host's.
    if let Some(terminal) = terminals.into_iter().find(|path| path.starts_with("/dev/pts")) {
        fs::File::create(at.join("console"))?;
        bind(&old(&terminal), &at.join("console"))?;
    }
    for (name, target) in [
        ("fd", "/proc/self/fd"),
        ("stdin", "/proc/self/fd/0"),
        ("stdout", "/proc/self/fd/1"),
        ("stderr", "/proc/self/fd/2"),
        ("ptmx", "pts/ptmx"),
    ] {
        fs::os::unix::fs::symlink(target, at.join(name))?;
    }
    for (name, mode) in [("pts", 0o755), ("shm", 0o1777)] {
        fs::create_dir(at.join(name))?;
        fs::set_permissions(at.join(name), PermissionsExt::from_mode(mode))?;
    }
    let options = CString::new("newinstance,ptmxmode=0666,mode=0620")?;
    mount("devpts", at.join("pts"), "devpts", MountFlags::NOSUID | MountFlags::NOEXEC, options.as_c_str())
        .doing(|| "cannot create /dev/pts".into())
}
