//! Mounts of containers that run as an unprivileged user.
//!
//! The engine and the mounting process run as root, so a user could name a path below a directory that they cannot
//! access, or have an empty file created where they may not write. Sources are therefore opened with the user's own
//! permissions, and the mount uses the open file, even if the path resolves differently by then. In the container,
//! every mount point below such a mount must already exist, or the runtime would create it.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};

use hoist_proto::spec::RunAs;
use hoist_runtime::launch::annotations::UNTRUSTED_WORKING_DIR;
use hoist_toolbox::rooted_path;
use hoist_toolbox::{SYSTEM_DIRS, blocking};
use nix::unistd::{Gid, Uid, setfsgid, setfsuid};
use oci_spec::runtime::Spec;
use rustix::fs::{Mode, OFlags, ResolveFlags};

use super::isolation::NodeTmp;
use crate::record::ContainerRecord;
use crate::rootfs::LayerUnion;
use crate::spec::{BindOptions, ReadyMount};
use crate::{EngineError, Result};

/// Additional directories that only root modifies. Like the standard system directories, they are mounted read-only.
const ROOT_OWNED_DIRS: [&str; 5] = ["/root", "/var/cache", "/var/lib", "/var/log", "/var/spool"];
/// Exceptions below those directories, which are shared or belong to the user.
const USER_WRITABLE_DIRS: [&str; 2] = ["/dev/shm", "/run/user"];

/// The directories that a job has for itself even on the node's files.
const OWN_DIRS: [&str; 5] = ["/.hoist", "/dev", "/proc", "/sys", "/tmp"];

/// A mount source that was opened with the user's permissions. The mount refers to the open file, which must therefore
/// stay open until the container has started.
#[derive(Debug)]
pub(super) struct OpenedMountSource {
    file: OwnedFd,
    source: String,
    target: String,
    /// The mount point is in the job's own `/var/tmp`, which covers the one in the node's `/var`.
    is_in_scratch: bool,
}

impl OpenedMountSource {
    /// Opens a source. If `create` is set, a missing directory is created as the user.
    pub(super) async fn new(run_as: &RunAs, source: &str, target: &str, create: bool) -> Result<Self> {
        let (person, path) = (run_as.clone(), PathBuf::from(source));
        let opened = blocking(move || with_rights_of(&person, || open(&path, create))).await;
        let file = opened.map_err(|error| {
            let why = format!("user {} cannot mount {source}: {error}", run_as.uid);
            EngineError::InvalidParameter(why)
        })?;
        Ok(Self::of_file(file, source, target))
    }

    /// Takes a source that was opened with other checks.
    pub(super) fn of_file(file: OwnedFd, source: &str, target: &str) -> Self {
        Self { file, source: source.to_owned(), target: rooted_path::absolute(target), is_in_scratch: false }
    }

    /// Returns a path that leads to the opened file. It has the pid, because a different process does the mounting.
    pub(super) fn path(&self) -> PathBuf {
        PathBuf::from(format!("/proc/{}/fd/{}", std::process::id(), self.file.as_raw_fd()))
    }

    /// Returns the mount of the opened file.
    pub(super) fn mount(&self, mut options: BindOptions) -> Result<ReadyMount> {
        let source = self.path();
        if is_systems(&fs_err::read_link(&source)?) {
            options.read_only = true;
            options.read_only_recursive = options.recursive;
        }
        Ok(ReadyMount::Bind { source, target: self.target.clone(), options })
    }

    /// Returns whether a path of the container is in this mount.
    pub(super) fn covers(&self, path: &str) -> bool {
        Path::new(path).starts_with(&self.target)
    }

    /// Returns whether a path of the container exists in this mount.
    pub(super) fn provides(&self, path: &str) -> bool {
        Path::new(path).strip_prefix(&self.target).is_ok_and(|rest| rest.as_os_str().is_empty() || self.has(rest))
    }

    /// Returns whether the rest of the container's path exists in this mount, without any symbolic link.
    fn has(&self, rest: &Path) -> bool {
        self.open_below(rest).is_ok()
    }

    /// Returns whether a path of the container passes a symbolic link in this mount.
    pub(super) fn has_link(&self, path: &str) -> bool {
        let rest = Path::new(path).strip_prefix(&self.target);
        rest.is_ok_and(|rest| self.open_below(rest).is_err_and(|error| error == rustix::io::Errno::LOOP))
    }

    fn open_below(&self, rest: &Path) -> rustix::io::Result<OwnedFd> {
        let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
        rustix::fs::openat2(&self.file, rest, OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), resolve)
    }
}

fn is_systems(path: &Path) -> bool {
    let is_below = |dirs: &[&str]| dirs.iter().any(|dir| path.starts_with(dir));
    path == Path::new("/")
        || path == Path::new("/var")
        || (is_below(&SYSTEM_DIRS) || is_below(&ROOT_OWNED_DIRS)) && !is_below(&USER_WRITABLE_DIRS)
}

fn open(path: &Path, create: bool) -> io::Result<OwnedFd> {
    match rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty()) {
        Err(rustix::io::Errno::NOENT) if create => {
            fs_err::create_dir_all(path)?;
            Ok(rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?)
        }
        other => Ok(other?),
    }
}

/// Runs `work` with the user's file permissions. Only the file system uid and gid change, in a thread that exits
/// afterwards: changing the real uid would let the user send signals to the daemon.
pub(crate) fn with_rights_of<T: Send>(run_as: &RunAs, work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    let in_thread = || {
        let groups: Vec<_> = run_as.groups.iter().map(|group| rustix::process::Gid::from_raw(*group)).collect();
        rustix::thread::set_thread_groups(&groups)?;
        let (uid, gid) = (Uid::from_raw(run_as.uid), Gid::from_raw(run_as.gid));
        setfsgid(gid);
        setfsuid(uid);
        // These calls report no errors and return the previous id. An invalid id changes nothing.
        if setfsgid(Gid::from_raw(u32::MAX)) != gid || setfsuid(Uid::from_raw(u32::MAX)) != uid {
            return Err(io::Error::other("the kernel does not let the daemon access files as this user"));
        }
        work()
    };
    std::thread::scope(|scope| scope.spawn(in_thread).join()).unwrap_or_else(|_| Err(io::Error::other("a bug")))
}

/// Returns the node's directories that make up the files of a job that runs on them, except those at which it has
/// mounts of its own.
pub(super) async fn open_node_files(
    record: &ContainerRecord,
    run_as: &RunAs,
    tmp: NodeTmp,
) -> Result<Vec<OpenedMountSource>> {
    let names = fs_err::read_dir("/")?.flatten().filter_map(|entry| entry.file_name().into_string().ok());
    let dirs: Vec<String> =
        names.map(|name| format!("/{name}")).filter(|dir| !OWN_DIRS.contains(&dir.as_str())).collect();
    let taken: Vec<String> = record.mounts.iter().map(|planned| rooted_path::absolute(&planned.mount.target)).collect();

    let person = run_as.clone();
    let open_all = move || {
        with_rights_of(&person, || {
            // Files in the root, and what the user cannot reach, are left out.
            let dirs = dirs.into_iter().map(|dir| (dir, OFlags::DIRECTORY));
            let paths = dirs.chain(tmp.visible_paths().into_iter().map(|path| (path, OFlags::empty())));
            let free = paths.filter(|(path, _)| !taken.iter().any(|target| Path::new(path).starts_with(target)));

            let opened = free.filter_map(|(path, kind)| {
                let file = rustix::fs::open(&path, kind | OFlags::PATH | OFlags::CLOEXEC, Mode::empty()).ok()?;
                let is_in_scratch = path.starts_with("/var/tmp/") && !Path::new("/var/tmp").is_symlink();
                Some(OpenedMountSource { file, source: path.clone(), target: path, is_in_scratch })
            });
            Ok(opened.collect())
        })
    };
    Ok(blocking(open_all).await?)
}

/// Opens the user's home directory, if the job is to have it, the node has it, and it gets in the way of nothing.
pub(super) async fn open_home(
    record: &ContainerRecord,
    run_as: &RunAs,
    root: &LayerUnion,
    opened: &mut Vec<OpenedMountSource>,
) -> Option<ReadyMount> {
    let home = rooted_path::absolute(run_as.home.as_ref()?);
    if is_systems(Path::new(&home)) || opened.iter().any(|mount| mount.covers(&home)) {
        return None;
    }
    let source = OpenedMountSource::new(run_as, &home, &home, false).await.ok()?;
    let ready = source.mount(BindOptions { recursive: true, ..BindOptions::default() }).ok()?;
    opened.push(source);
    let is_taken = record.mounts.iter().any(|planned| rooted_path::absolute(&planned.mount.target) == home);
    if is_taken || check(record, root, opened).is_err() {
        opened.pop();
        return None;
    }
    Some(ready)
}

/// Checks that nothing has to be created below the user's mounts, and that they cannot be reached through other paths.
pub(super) fn check(record: &ContainerRecord, root: &LayerUnion, opened: &[OpenedMountSource]) -> Result<()> {
    let refuse = |why: String| Err(EngineError::InvalidParameter(why));
    for mount in opened {
        let OpenedMountSource { source, target, .. } = mount;
        let is_kernels = ["/dev", "/proc", "/sys"].iter().any(|dir| Path::new(target).starts_with(dir));
        if target == "/" || is_kernels && target != "/dev/shm" {
            return refuse(format!("cannot mount {source} on {target}: a file system of the kernel is mounted there"));
        }
        if root.has_link(target) {
            return refuse(format!(
                "cannot mount {source} on {target}: the path in the image contains a symbolic link"
            ));
        }
    }
    let below = |path: &str| {
        let around = opened.iter().filter(|mount| mount.target != path);
        let around = around.filter_map(|mount| Some((mount, Path::new(path).strip_prefix(&mount.target).ok()?)));
        around.max_by_key(|(mount, _)| mount.target.len()).map(|(mount, rest)| (mount, rest.to_owned()))
    };
    for mount in opened.iter().filter(|mount| !mount.is_in_scratch) {
        if let Some((around, rest)) = below(&mount.target)
            && !around.has(&rest)
        {
            return refuse(format!(
                "cannot mount {} on {}: create {} in {} first",
                mount.source,
                mount.target,
                rest.display(),
                around.source
            ));
        }
    }
    // These are mounted first, and the user's mounts would hide them.
    let others = record.mounts.iter().map(|planned| rooted_path::absolute(&planned.mount.target));
    let files = record.spec.files.iter().map(|file| rooted_path::absolute(&file.target));
    for other in others.chain(files).filter(|other| opened.iter().all(|mount| mount.target != *other)) {
        if let Some((around, _)) = below(&other) {
            return refuse(format!("cannot mount {} on {}: it would hide {other}", around.source, around.target));
        }
    }
    let is_there = working_dir(record, root).is_some_and(|real| match below(&real) {
        Some((around, rest)) => around.has(&rest) || around.has_link(&real),
        None => true,
    });
    if !is_there {
        let dir = &record.effective.working_dir;
        return refuse(format!("the working directory {dir} does not exist in the container: create it first"));
    }
    Ok(())
}

/// Returns the working directory without the image's symbolic links; `None` if one of them leads nowhere.
fn working_dir(record: &ContainerRecord, root: &LayerUnion) -> Option<String> {
    let dir = rooted_path::absolute(&record.effective.working_dir);
    if root.has_link(&dir) { root.canonicalize(&dir) } else { Some(dir) }
}

/// Keeps root from creating or entering a working directory that could be anywhere on the node.
pub(super) fn guard_working_dir(
    record: &ContainerRecord,
    root: &LayerUnion,
    opened: &[OpenedMountSource],
    oci: &mut Spec,
) {
    let Some(run_as) = &record.spec.run_as else { return };
    let dir = working_dir(record, root).unwrap_or_default();

    let is_on_node = run_as.node_files && (dir == "/" || opened.iter().any(|mount| mount.covers(&dir)));
    if is_on_node || opened.iter().any(|mount| mount.has_link(&dir)) {
        oci.annotations_mut().get_or_insert_default().insert(UNTRUSTED_WORKING_DIR.into(), "true".into());
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};

    use super::*;

    #[test]
    #[ignore = "needs root; tests/run runs it"]
    fn files_are_opened_with_user_permissions() {
        let dir = tempfile::tempdir().unwrap();
        let (own, closed) = (dir.path().join("own"), dir.path().join("closed"));
        std::fs::set_permissions(dir.path(), std::fs::Permissions::from_mode(0o755)).unwrap();
        std::fs::create_dir_all(closed.join("open")).unwrap();
        std::fs::set_permissions(&closed, std::fs::Permissions::from_mode(0o750)).unwrap();
        std::fs::create_dir(&own).unwrap();
        chown(&own, Some(61_234), Some(61_234)).unwrap();
        chown(&closed, None, Some(61_235)).unwrap();
        let mut person = RunAs { uid: 61_234, gid: 61_234, ..RunAs::default() };
        let opens = |person: &RunAs, path: &Path| with_rights_of(person, || open(path, true)).map(drop);
        assert_eq!(opens(&person, &closed.join("open")).unwrap_err().kind(), io::ErrorKind::PermissionDenied);
        assert_eq!(opens(&person, &dir.path().join("new")).unwrap_err().kind(), io::ErrorKind::PermissionDenied);
        opens(&person, &own.join("new/deep")).unwrap();
        assert_eq!(std::fs::metadata(own.join("new/deep")).unwrap().uid(), 61_234);
        person.groups = vec![61_235];
        opens(&person, &closed.join("open")).unwrap();
        // This thread keeps its privileges.
        std::fs::create_dir(dir.path().join("roots")).unwrap();
    }

    #[test]
    fn system_directories_are_recognized() {
        for (path, is) in [("/", true), ("/etc/ssh", true), ("/usr", true), ("/run/user/7", false), ("/home/a", false)]
        {
            assert_eq!(is_systems(Path::new(path)), is, "{path}");
        }
    }
}
