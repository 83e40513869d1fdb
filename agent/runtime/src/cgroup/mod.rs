//! Control groups on v2, v1 and hybrid hosts.
//!
//! A container's cgroup has the same path in every hierarchy. On v2 a process is created inside it. On v1 a process
//! moves itself while it has a single thread: moving it from outside makes the kernel wait until no process is forking,
//! which takes longer than the rest of a container's start.

use std::io::{self, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::time::Duration;

use oci_spec::runtime::LinuxResources;
use rustix::fs::{CWD, Mode, OFlags};

mod bpf;
mod device_rule;
mod devices;
mod error;
mod layout;
mod limits;
mod oom;
mod path;
mod read;
mod stats;
mod support;
mod v1;
mod v2;

pub use error::CgroupError;
pub(crate) use layout::{CgroupHierarchy, CgroupLayout};
pub use path::{CgroupPath, DEFAULT_CGROUP_PARENT};
pub use stats::{BlkioStats, CgroupStats, CpuStats, DeviceIo, HugetlbStats, MemoryStats, PidsStats};
pub use support::CgroupSupport;

/// One container's cgroup, in every hierarchy of the host that has a controller for it.
#[derive(Debug)]
pub struct Cgroup {
    path: CgroupPath,
    layout: &'static CgroupLayout,
    /// Directories that [`Cgroup::create`] has created, the deepest last.
    made: Vec<PathBuf>,
}

/// Descriptors for entering a cgroup, opened before the process that will use them exists.
#[derive(Debug)]
pub(crate) struct CgroupJoinFds {
    /// The directory on v2, into which a process can be cloned.
    pub unified: Option<OwnedFd>,
    /// The `tasks` files on v1.
    tasks: Vec<OwnedFd>,
}

impl CgroupJoinFds {
    /// Moves this process, which must have a single thread, into the v1 hierarchies.
    pub(crate) fn enter(&self) -> io::Result<()> {
        self.tasks.iter().try_for_each(|tasks| rustix::io::write(tasks, b"0").map(drop)).map_err(io::Error::from)
    }

    /// Moves this process into the unified hierarchy, if it could not be cloned into it.
    pub(crate) fn enter_unified(&self) -> io::Result<()> {
        let Some(dir) = &self.unified else {
            return Ok(());
        };
        let procs = rustix::fs::openat(dir, "cgroup.procs", OFlags::WRONLY | OFlags::CLOEXEC, Mode::empty())?;
        Ok(rustix::io::write(procs, b"0").map(drop)?)
    }
}

/// Plans the writes for `resources` on a v1 or v2 host, without writing anything.
pub(crate) fn check(resources: &LinuxResources, v2: bool) -> Result<(), CgroupError> {
    limits::plan(resources, |_| v2)?;
    let rules = devices::rules(resources.devices().as_deref().unwrap_or_default())?;
    bpf::device_program(&rules);
    Ok(())
}

/// Returns whether the machine has only the unified hierarchy.
#[must_use]
pub fn is_v2_only() -> bool {
    CgroupLayout::get().is_ok_and(|layout| layout.pure_v2().is_some())
}

/// Returns the controllers that are delegated to an ordinary user, or `None` for root, who can use all of them.
#[must_use]
pub fn delegated_controllers() -> Option<String> {
    let layout = CgroupLayout::get().ok().filter(|_| hoist_toolbox::ids::AvailableIds::are_mapped())?;
    Some(layout.v2().map(CgroupHierarchy::controllers).unwrap_or_default())
}

fn io_error(what: impl Into<String>) -> impl FnOnce(io::Error) -> CgroupError {
    let what = what.into();
    |source| CgroupError::Io { what, source }
}

/// Writes a file of a cgroup in a single call, as the kernel requires.
pub(crate) fn write(file: &Path, value: &str) -> Result<(), CgroupError> {
    let result =
        std::fs::OpenOptions::new().write(true).open(file).and_then(|mut open| open.write_all(value.as_bytes()));
    result.map_err(|source| CgroupError::Io { what: format!("write {value:?} to {}", file.display()), source })
}

/// Reads a file of a cgroup.
pub(crate) fn read(file: &Path) -> Result<String, CgroupError> {
    std::fs::read_to_string(file).map_err(|source| CgroupError::Io { what: format!("read {}", file.display()), source })
}

impl Cgroup {
    /// Opens the cgroup at `path`, which must exist.
    pub fn open(path: &CgroupPath) -> Result<Self, CgroupError> {
        let layout = CgroupLayout::get().map_err(io_error("find the host's cgroups"))?;
        let cgroup = Self { path: path.clone(), layout, made: Vec::new() };
        // An ordinary user may be unable to create cgroups, in which case containers have none.
        if layout.hierarchies().is_empty() || cgroup.directories().any(|dir| dir.exists()) {
            return Ok(cgroup);
        }
        Err(CgroupError::Io { what: format!("open cgroup {path}"), source: io::ErrorKind::NotFound.into() })
    }

    /// Opens the cgroup at `path` and creates it if it does not exist.
    pub fn create(path: &CgroupPath) -> Result<Self, CgroupError> {
        let layout = CgroupLayout::get().map_err(io_error("find the host's cgroups"))?;
        let mut cgroup = Self { path: path.clone(), layout, made: Vec::new() };
        let result =
            layout.hierarchies().iter().filter(|hierarchy| hierarchy.holds_containers()).try_for_each(|hierarchy| {
                if hierarchy.is_v2() {
                    v2::create_cgroup(hierarchy, path, &mut cgroup.made)
                } else {
                    v1::create_cgroup(hierarchy, path, &mut cgroup.made)
                }
            });
        match result {
            Ok(()) => Ok(cgroup),
            Err(error) => {
                cgroup.undo();
                Err(error)
            }
        }
    }

    /// Returns the cgroup's path.
    #[must_use]
    pub fn path(&self) -> &CgroupPath {
        &self.path
    }

    /// Returns whether the cgroup exists in no hierarchy, because this user may not create any.
    #[must_use]
    pub fn is_absent(&self) -> bool {
        self.layout.hierarchies().is_empty()
    }

    /// Returns whether [`Cgroup::create`] has created the cgroup rather than found it.
    pub(crate) fn is_new(&self) -> bool {
        !self.made.is_empty()
    }

    /// Removes the directories that [`Cgroup::create`] has created.
    pub(crate) fn undo(&mut self) {
        for dir in self.made.drain(..).rev() {
            // The default parent stays, because another container may be about to be created in it.
            if !dir.ends_with(DEFAULT_CGROUP_PARENT) {
                let _ = remove(&dir);
            }
        }
    }

    pub(crate) fn layout(&self) -> &'static CgroupLayout {
        self.layout
    }

    fn hierarchies(&self) -> impl Iterator<Item = &'static CgroupHierarchy> {
        self.layout.hierarchies().iter().filter(|hierarchy| hierarchy.holds_containers())
    }

    fn directories(&self) -> impl Iterator<Item = PathBuf> {
        self.hierarchies().map(|hierarchy| hierarchy.directory(&self.path))
    }

    /// Returns the cgroup's directory in a controller's hierarchy, and whether that is a v2 hierarchy.
    fn directory(&self, controller: &str) -> Option<(PathBuf, bool)> {
        self.layout.with_controller(controller).map(|hierarchy| (hierarchy.directory(&self.path), hierarchy.is_v2()))
    }

    /// Opens the files through which processes enter the cgroup.
    pub(crate) fn open_join_fds(&self) -> Result<CgroupJoinFds, CgroupError> {
        let mut entrance = CgroupJoinFds { unified: None, tasks: Vec::new() };
        for hierarchy in self.hierarchies() {
            let dir = hierarchy.directory(&self.path);
            if hierarchy.is_v2() {
                let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
                let open = rustix::fs::openat(CWD, &dir, flags, Mode::empty());
                entrance.unified =
                    Some(open.map_err(|error| io_error(format!("open cgroup {}", dir.display()))(error.into()))?);
            } else {
                let file = dir.join("tasks");
                let open = rustix::fs::openat(CWD, &file, OFlags::WRONLY | OFlags::CLOEXEC, Mode::empty());
                entrance.tasks.push(open.map_err(|error| io_error(format!("open {}", file.display()))(error.into()))?);
            }
        }
        Ok(entrance)
    }

    /// Sets the limits that `resources` contains and leaves the others unchanged.
    pub fn apply(&self, resources: &LinuxResources) -> Result<(), CgroupError> {
        limits::apply(self, resources)
    }

    /// Freezes all processes; returns once they are frozen.
    pub fn freeze(&self) -> Result<(), CgroupError> {
        self.set_frozen(true)
    }

    /// Thaws frozen processes.
    pub fn thaw(&self) -> Result<(), CgroupError> {
        self.set_frozen(false)
    }

    fn set_frozen(&self, frozen: bool) -> Result<(), CgroupError> {
        if let Some((dir, _)) = self.directory("freezer") {
            return v1::set_frozen(&dir, frozen);
        }
        match self.layout.v2() {
            Some(hierarchy) => v2::set_frozen(&hierarchy.directory(&self.path), frozen),
            None => Err(CgroupError::missing("pause", "freezer")),
        }
    }

    /// Returns whether the processes are frozen.
    pub fn is_frozen(&self) -> Result<bool, CgroupError> {
        if let Some((dir, _)) = self.directory("freezer") {
            return Ok(read(&dir.join("freezer.state"))?.trim() != "THAWED");
        }
        match self.layout.v2() {
            Some(hierarchy) => Ok(read(&hierarchy.directory(&self.path).join("cgroup.freeze"))?.trim() == "1"),
            None => Ok(false),
        }
    }

    /// Returns the resource usage of the processes.
    pub fn stats(&self) -> Result<CgroupStats, CgroupError> {
        read::all(self)
    }

    /// Returns the processes of this cgroup and of those below it.
    pub fn procs(&self) -> Result<Vec<i32>, CgroupError> {
        // Every hierarchy lists all processes; prefer the pids hierarchy, which a process is least likely to have left.
        let dir = match self.directory("pids").or_else(|| self.directory("memory")) {
            Some((dir, _)) => dir,
            None => match self.directories().next() {
                Some(dir) => dir,
                None => return Ok(Vec::new()),
            },
        };
        let mut pids = Vec::new();
        collect_procs(&dir, &mut pids)?;
        pids.sort();
        pids.dedup();
        Ok(pids)
    }

    /// Sends `signal` (a number) to all processes; with SIGKILL none escapes by forking.
    pub fn kill_all(&self, signal: i32) -> Result<(), CgroupError> {
        if signal == libc::SIGKILL
            && let Some(hierarchy) = self.layout.v2()
        {
            match write(&hierarchy.directory(&self.path).join("cgroup.kill"), "1") {
                Ok(()) if self.layout.pure_v2().is_some() => return Ok(()),
                // Kernels before 5.14 have no such file, and on hybrid hosts a process may be elsewhere in the unified
                // hierarchy.
                _ => {}
            }
        }
        // Freeze first: frozen processes cannot fork while they are listed, and get the signal once they are thawed.
        let frozen = self.freeze().is_ok();
        let result = self.procs().map(|pids| {
            for pid in pids {
                // The process may have exited in the meantime.
                let _ = crate::sys::kill(pid, signal);
            }
        });
        if frozen {
            self.thaw()?;
        }
        if signal == libc::SIGKILL
            && let Some((dir, false)) = self.directory("freezer")
        {
            // On v1 a frozen process does not die until it is thawed.
            v1::thaw_below(&dir)?;
        }
        result
    }

    /// Kills any processes left in the cgroup, and removes it. Succeeds if the cgroup no longer exists.
    pub fn clear(self) -> Result<(), CgroupError> {
        if !self.procs()?.is_empty() {
            self.kill_all(libc::SIGKILL)?;
        }
        self.delete()
    }

    /// Returns a descriptor that polls readable (v1) or with an exceptional condition (v2) when the kernel has killed a
    /// process of the cgroup for lack of memory. [`Cgroup::oom_kills`] returns the number of kills.
    pub fn oom_watch(&self) -> Result<OwnedFd, CgroupError> {
        oom::watch(self)
    }

    /// Returns how many processes the kernel has killed for lack of memory since the cgroup was created.
    pub fn oom_kills(&self) -> Result<u64, CgroupError> {
        oom::kills(self)
    }

    /// Removes the cgroup from every hierarchy where it has neither processes nor cgroups below it.
    pub fn delete_if_empty(self) {
        for dir in self.directories() {
            // The kernel refuses to remove a cgroup that is in use.
            let _ = std::fs::remove_dir(&dir);
        }
    }

    /// Removes the cgroup and those below it, waiting briefly for processes that are exiting. Succeeds if the cgroup no
    /// longer exists.
    pub fn delete(self) -> Result<(), CgroupError> {
        let mut failure = Ok(());
        for dir in self.directories() {
            if let Err(source) = remove_with_retry(&dir) {
                failure = Err(CgroupError::Io { what: format!("remove cgroup {}", dir.display()), source });
            }
        }
        failure
    }
}

fn collect_procs(dir: &Path, pids: &mut Vec<i32>) -> Result<(), CgroupError> {
    let list = match read(&dir.join("cgroup.procs")) {
        Ok(list) => list,
        Err(CgroupError::Io { source, .. })
            if matches!(source.raw_os_error(), Some(libc::ENOENT | libc::ENODEV | libc::EOPNOTSUPP)) =>
        {
            String::new()
        }
        Err(error) => return Err(error),
    };
    pids.extend(list.lines().filter_map(|line| line.parse::<i32>().ok()));
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            collect_procs(&entry.path(), pids)?;
        }
    }
    Ok(())
}

/// Removes a cgroup and those below it.
fn remove(dir: &Path) -> io::Result<()> {
    match std::fs::remove_dir(dir) {
        Ok(()) => return Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) if error.raw_os_error() == Some(libc::EBUSY) => {}
        Err(error) => return Err(error),
    }
    for entry in std::fs::read_dir(dir)?.flatten() {
        if entry.file_type()?.is_dir() {
            remove(&entry.path())?;
        }
    }
    match std::fs::remove_dir(dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Removes a cgroup, retrying while it is busy: a killed process leaves its cgroup with a short delay.
fn remove_with_retry(dir: &Path) -> io::Result<()> {
    let mut pause = Duration::from_micros(200);
    loop {
        match remove(dir) {
            Err(error) if error.raw_os_error() == Some(libc::EBUSY) && pause < Duration::from_millis(500) => {
                std::thread::sleep(pause);
                pause *= 2;
            }
            other => return other,
        }
    }
}

/// Makes the container's root the owner of the cgroup, so that it may create cgroups below it (config-linux.md, "Cgroup
/// ownership"). v2 only: v1 cannot be delegated safely.
pub(crate) fn delegate(entrance: &CgroupJoinFds, uid: u32) -> io::Result<()> {
    let Some(dir) = &entrance.unified else {
        return Ok(());
    };
    let owner = Some(rustix::fs::Uid::from_raw(uid));
    rustix::fs::chownat(dir, "", owner, None, rustix::fs::AtFlags::EMPTY_PATH)?;
    let listed = std::fs::read_to_string("/sys/kernel/cgroup/delegate");
    let files = listed.as_deref().unwrap_or("cgroup.procs\ncgroup.subtree_control\ncgroup.threads\n");
    for file in files.lines().filter(|file| !file.is_empty()) {
        match rustix::fs::chownat(dir, file, owner, None, rustix::fs::AtFlags::SYMLINK_NOFOLLOW) {
            Ok(()) | Err(rustix::io::Errno::NOENT) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Returns the descriptor for `CLONE_INTO_CGROUP`.
pub(crate) fn clone_target(entrance: &CgroupJoinFds) -> Option<BorrowedFd<'_>> {
    entrance.unified.as_ref().map(AsFd::as_fd)
}

/// Opens the unified cgroup that a process is in.
pub(crate) fn unified_of(pid: i32) -> Option<OwnedFd> {
    let hierarchy = CgroupLayout::get().ok()?.v2()?;
    let list = std::fs::read_to_string(format!("/proc/{pid}/cgroup")).ok()?;
    let path = list.lines().find_map(|line| line.strip_prefix("0::"))?;
    let dir = hierarchy.directory(&CgroupPath::new(path).ok()?);
    rustix::fs::openat(CWD, dir, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty()).ok()
}
