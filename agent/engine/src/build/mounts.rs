//! Prepares the mounts of a build's command.
//!
//! Missing mount points are created in a separate layer below the command's own, so that they never become part of the
//! image.

use std::os::fd::AsFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use hoist_build::MountSource;
use hoist_device::cdi::ContainerEdits;
use hoist_image::BuildLayer;
use hoist_image::unpack::SafeRoot;
use hoist_toolbox::blocking;
use rustix::fs::{Mode, OFlags, Timespec, Timestamps};
use rustix::io::Errno;
use rustix::mount::{
    FsMountFlags, FsOpenFlags, MountAttrFlags, MountFlags, MoveMountFlags, fsconfig_create, fsconfig_set_flag,
    fsconfig_set_string, fsmount, fsopen, move_mount,
};

use super::run::{BuildStepSandbox, inside};
use super::ssh::{SshAgentForwarder, forward};
use crate::selinux::{LabelSharing, with_socket_label};
use crate::spec::{BindOptions, ReadyMount};
use crate::{EngineError, Result};

/// The mounts, and everything that must exist while the command runs.
pub(super) struct BuildStepMounts {
    pub list: Vec<ReadyMount>,
    /// Whether the target is a directory, for each mount in `list`.
    directories: Vec<bool>,
    _layers: Vec<BuildLayer>,
    _agents: Vec<SshAgentForwarder>,
}

impl BuildStepMounts {
    pub(super) async fn prepare_mounts(place: &BuildStepSandbox<'_>) -> Result<Self> {
        let mut mounts = Self { list: Vec::new(), directories: Vec::new(), _layers: Vec::new(), _agents: Vec::new() };
        let dir = place.run_dir.join("mounts");
        fs_err::create_dir_all(&dir)?;
        for (number, mount) in place.request.mounts.iter().enumerate() {
            let target = mount.target.clone();
            let bind = |source: PathBuf, read_only: bool| ReadyMount::Bind {
                source,
                target: target.clone(),
                options: BindOptions { read_only, ..BindOptions::default() },
            };
            let (ready, directory) = match &mount.source {
                MountSource::Path(source) => {
                    // Other commands may use the same cache or context at the same time.
                    place.label(source, LabelSharing::All).await?;
                    (bind(source.clone(), mount.read_only), source.is_dir())
                }
                MountSource::Tmpfs { size } => {
                    let mut options: Vec<String> = ["nosuid", "nodev", "mode=1777"].map(str::to_owned).into();
                    options.extend(size.map(|size| format!("size={size}")));
                    (ReadyMount::Tmpfs { target: target.clone(), options }, true)
                }
                MountSource::Tree { lower, subpath } => {
                    let own = dir.join(number.to_string());
                    let tree = mounts.tree(place, lower, &own, mount.read_only).await?;
                    let source = below(&tree, subpath)?;
                    let directory = source.is_dir();
                    (bind(source, mount.read_only), directory)
                }
                MountSource::Secret { bytes, uid, gid, mode } => {
                    let path = place.engine.secrets.create_dir(&place.id)?.join(number.to_string());
                    fs_err::write(&path, &bytes.0)?;
                    fs_err::os::unix::fs::chown(&path, Some(*uid), Some(*gid))?;
                    fs_err::set_permissions(&path, std::fs::Permissions::from_mode(*mode))?;
                    place.label(&path, LabelSharing::Private).await?;
                    (bind(path, true), false)
                }
                MountSource::Ssh { agent, uid, gid, mode } => {
                    let socket = place.run_dir.join(format!("ssh{number}"));
                    let listen = || forward(&socket, agent.clone(), *uid, *gid, *mode);
                    mounts._agents.push(with_socket_label(&place.selinux.process, listen)?);
                    place.label(&socket, LabelSharing::Private).await?;
                    (bind(socket, false), false)
                }
            };
            mounts.list.push(ready);
            mounts.directories.push(directory);
        }
        Ok(mounts)
    }

    /// Mounts a tree of layers and returns its directory; changes to it are discarded.
    async fn tree(
        &mut self,
        place: &BuildStepSandbox<'_>,
        lower: &[PathBuf],
        own: &Path,
        read_only: bool,
    ) -> Result<PathBuf> {
        fs_err::create_dir(own)?;
        place.label_layers(lower).await?;
        let (label, mut lower) = (place.selinux.mount.as_str(), lower.to_vec());
        match lower.as_slice() {
            [] => return place.label(own, LabelSharing::Private).await.map(|()| own.to_owned()),
            // A single layer needs no overlay, except for the label; then the empty mount point is the second layer.
            [only] if read_only && label.is_empty() => return Ok(only.clone()),
            [_] if read_only => lower.push(own.to_owned()),
            _ => {}
        }
        let mut upper = None;
        if !read_only {
            let layer = place.engine.options.images.new_build_layer(lower.first().cloned()).await?;
            upper = Some((layer.path(), layer.work().to_owned()));
            self._layers.push(layer);
        }
        let upper = upper.as_ref().map(|(upper, work)| (upper.as_path(), work.as_path()));
        overlay(&lower, upper, own, label).map_err(|error| {
            EngineError::Internal(format!("cannot mount the layers of a build at {}: {error}", own.display()))
        })?;
        Ok(own.to_owned())
    }

    /// Creates a layer with the mount points that are missing in the layers below; returns `None` if none are missing.
    pub(super) async fn mount_point_layer(
        &self,
        place: &BuildStepSandbox<'_>,
        edits: &ContainerEdits,
    ) -> Result<Option<BuildLayer>> {
        let lower = &place.request.lower;
        if lower.is_empty() {
            return Ok(None);
        }
        let images = &place.engine.options.images;
        let layer = images.new_build_layer(lower.first().cloned()).await?;
        let upper = (layer.path(), layer.work().to_owned());
        let tree = images.mount_layers(lower.clone(), Some(upper)).await?;
        let standard = [
            ("/proc", true),
            ("/dev", true),
            ("/sys", true),
            ("/etc/resolv.conf", false),
            ("/etc/hosts", false),
            ("/etc/hostname", false),
        ];
        let mut wanted: Vec<(String, bool)> =
            standard.iter().map(|(path, directory)| ((*path).to_owned(), *directory)).collect();
        let own = place.request.mounts.iter().map(|mount| &mount.target).zip(self.directories.iter().copied());
        let of_devices = edits.mounts.iter().map(|mount| (&mount.container_path, Path::new(&mount.host_path).is_dir()));
        for (target, directory) in own.chain(of_devices) {
            // These are separate file systems, so their mount points are not in a layer.
            let elsewhere = ["/proc", "/dev", "/sys"].iter().any(|own| Path::new(target).starts_with(own));
            if !elsewhere {
                wanted.push((target.clone(), directory));
            }
        }
        wanted.push((place.request.cwd.clone(), true));
        let work = move || -> std::io::Result<()> {
            let mut root = SafeRoot::new(tree.as_fd());
            for (path, directory) in wanted {
                point(&mut root, inside(&path), directory)?;
            }
            Ok(())
        };
        blocking(work).await?;
        let empty = fs_err::read_dir(layer.path())?.next().is_none();
        Ok(if empty { None } else { Some(layer) })
    }
}

/// Mounts layers, top first. With `upper` (and overlayfs' work directory for it), the mount is writable. Unless
/// `label` is empty, all files have that SELinux label.
fn overlay(lower: &[PathBuf], upper: Option<(&Path, &Path)>, own: &Path, label: &str) -> rustix::io::Result<()> {
    match overlay_by_layer(lower, upper, own, label) {
        // Kernels before 6.8 only accept all layers in one option.
        Err(Errno::INVAL) => overlay_by_line(lower, upper, own, label),
        other => other,
    }
}

fn overlay_by_layer(
    lower: &[PathBuf],
    upper: Option<(&Path, &Path)>,
    own: &Path,
    label: &str,
) -> rustix::io::Result<()> {
    let fs = fsopen("overlay", FsOpenFlags::FSOPEN_CLOEXEC)?;
    for layer in lower {
        fsconfig_set_string(fs.as_fd(), "lowerdir+", layer)?;
    }
    if let Some((upper, work)) = upper {
        fsconfig_set_string(fs.as_fd(), "upperdir", upper)?;
        fsconfig_set_string(fs.as_fd(), "workdir", work)?;
        // Changes are discarded anyway, so they need not be synced.
        fsconfig_set_flag(fs.as_fd(), "volatile")?;
    }
    if !label.is_empty() {
        fsconfig_set_string(fs.as_fd(), "context", label)?;
    }
    fsconfig_create(fs.as_fd())?;
    let mount = fsmount(fs.as_fd(), FsMountFlags::FSMOUNT_CLOEXEC, MountAttrFlags::empty())?;
    move_mount(mount.as_fd(), "", rustix::fs::CWD, own, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)
}

fn overlay_by_line(
    lower: &[PathBuf],
    upper: Option<(&Path, &Path)>,
    own: &Path,
    label: &str,
) -> rustix::io::Result<()> {
    let escaped = |path: &Path, more: &str| {
        let text = path.to_string_lossy();
        text.chars().fold(String::new(), |all, c| {
            if more.contains(c) { all + "\\" + &c.to_string() } else { all + &c.to_string() }
        })
    };
    let layers: Vec<String> = lower.iter().map(|layer| escaped(layer, "\\,:")).collect();
    let mut line = format!("lowerdir={}", layers.join(":"));
    if let Some((upper, work)) = upper {
        line.push_str(&format!(",upperdir={},workdir={}", escaped(upper, "\\,"), escaped(work, "\\,")));
    }
    if !label.is_empty() {
        line.push_str(&format!(",context=\"{label}\""));
    }
    let line = std::ffi::CString::new(line).map_err(|_| Errno::INVAL)?;
    rustix::mount::mount("overlay", own, "overlay", MountFlags::empty(), line.as_c_str())
}

/// Creates a mount point unless the path exists. The directory that contains it keeps its timestamps.
fn point(root: &mut SafeRoot<'_>, path: &Path, directory: bool) -> std::io::Result<()> {
    use std::os::unix::ffi::OsStrExt;
    if path.as_os_str().is_empty() || root.open(path.as_os_str().as_bytes(), OFlags::PATH).is_ok() {
        return Ok(());
    }
    let existing = path
        .ancestors()
        .skip(1)
        .find_map(|above| root.open(above.as_os_str().as_bytes(), OFlags::RDONLY | OFlags::DIRECTORY).ok());
    let before = existing.as_ref().map(rustix::fs::fstat).transpose()?;
    if directory {
        root.ensure_dir(path.as_os_str().as_bytes(), &mut |_| ())?;
    } else {
        let parent = path.parent().unwrap_or(Path::new(""));
        let parent = root.ensure_dir(parent.as_os_str().as_bytes(), &mut |_| ())?;
        let name = path.file_name().unwrap_or_default();
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        match rustix::fs::openat(parent.as_fd(), name, flags, Mode::from_raw_mode(0o644)) {
            Ok(_) | Err(Errno::EXIST) => {}
            Err(error) => return Err(error.into()),
        }
    }
    root.clear_dir_cache();
    if let (Some(fd), Some(stat)) = (existing, before) {
        let times = Timestamps {
            last_access: Timespec { tv_sec: stat.st_atime as _, tv_nsec: stat.st_atime_nsec as _ },
            last_modification: Timespec { tv_sec: stat.st_mtime as _, tv_nsec: stat.st_mtime_nsec as _ },
        };
        rustix::fs::futimens(&fd, &times)?;
    }
    Ok(())
}

/// Returns the real path of something below a directory. Links cannot lead out of the directory.
fn below(dir: &Path, subpath: &str) -> Result<PathBuf> {
    use std::os::fd::AsRawFd;
    use std::os::unix::ffi::OsStrExt;
    let root = rustix::fs::open(dir, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())
        .map_err(std::io::Error::from)?;
    let found = SafeRoot::new(root.as_fd())
        .open(inside(subpath).as_os_str().as_bytes(), OFlags::PATH)
        .map_err(|error| EngineError::InvalidParameter(format!("cannot mount {subpath:?}: {error}")))?;
    Ok(std::fs::read_link(format!("/proc/self/fd/{}", found.as_raw_fd()))?)
}
