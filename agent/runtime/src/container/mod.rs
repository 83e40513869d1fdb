//! Containers as the OCI runtime specification defines them: created, started, signalled, deleted, with their state on
//! disk between the calls. `hoist oci` uses this; the engine launches containers without it.

use std::fmt;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use oci_spec::runtime::{ContainerState, LinuxNamespace, LinuxNamespaceType, LinuxResources, Spec};

use crate::cgroup::{Cgroup, CgroupError, CgroupPath};
use crate::launch::LaunchError;
use crate::sys;

mod config;
mod create;
mod exec;
pub(crate) mod foreground;
mod record;

pub(crate) use config::load as load_spec;
pub(crate) use create::OciCreateOptions;
pub(crate) use exec::OciExecOptions;
pub(crate) use record::{OciContainerRecord, OciContainerStatus};

/// Why an operation on a container failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// There is no container with this id.
    #[error("container {0:?} does not exist")]
    NotFound(String),
    /// The id is already in use.
    #[error("container {0:?} already exists")]
    Exists(String),
    /// The id is not a valid directory name.
    #[error("invalid container id {0:?}: only letters, digits and _ + - . are allowed")]
    Id(String),
    /// The operation is not possible in the container's current status.
    #[error("cannot {operation} container {id:?}: it is {status}")]
    Status {
        /// The requested operation.
        operation: &'static str,
        /// The container's id.
        id: String,
        /// The container's current status.
        status: OciContainerStatus,
    },
    /// The container has no process left to signal. Callers match on this message.
    #[error("cannot kill container {0:?}: container not running")]
    NotRunning(String),
    /// An argument is invalid.
    #[error("{0}")]
    Usage(String),
    /// The configuration cannot be read.
    #[error("{path}")]
    Config {
        /// The path of the configuration file.
        path: String,
        /// The parser's error.
        #[source]
        source: serde_json::Error,
    },
    /// A file cannot be read or written, or a system call failed.
    #[error("{what}")]
    Io {
        /// The attempted operation.
        what: String,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// The container's process could not be started.
    #[error(transparent)]
    Launch(#[from] LaunchError),
    /// A cgroup operation failed.
    #[error(transparent)]
    Cgroup(#[from] CgroupError),
}

/// Turns an I/O error into an [`Error`] that names the attempted operation.
pub(crate) fn io_error(what: impl Into<String>) -> impl FnOnce(io::Error) -> Error {
    let what = what.into();
    |source| Error::Io { what, source }
}

/// The containers whose state is stored under one directory.
#[derive(Debug, Clone)]
pub struct OciContainerRuntime {
    root: PathBuf,
}

impl fmt::Display for OciContainerRuntime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "containers in {}", self.root.display())
    }
}

/// Parses the text of a `config.json` and plans its container, without creating anything. Never panics, whatever the
/// text is.
///
/// # Errors
/// Fails if the text is not a spec, or the spec is not supported.
pub fn check_config(text: &[u8]) -> Result<(), Error> {
    let config = |source| Error::Config { path: "config.json".into(), source };
    let spec = config::parse(text).map_err(config)?;
    let plan = crate::launch::plan::ContainerPlan::new(&spec, Path::new("/bundle"))?;
    cgroup_path(&spec, "id")?;
    if let Some(resources) = &plan.resources {
        // Some limits exist on only one kind of host.
        crate::cgroup::check(resources, true).or_else(|_| crate::cgroup::check(resources, false))?;
    }
    Ok(())
}

/// Checks that an id can be the name of a directory.
fn check_id(id: &str) -> Result<(), Error> {
    let fine = !id.is_empty()
        && id.len() <= 255
        && id != "."
        && id != ".."
        && id.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_+-.".contains(&byte));
    if fine { Ok(()) } else { Err(Error::Id(id.to_owned())) }
}

impl OciContainerRuntime {
    /// Stores state under `root`, which is created with the first container.
    pub fn new(root: impl Into<PathBuf>) -> Self {
        Self { root: root.into() }
    }

    fn directory(&self, id: &str) -> Result<PathBuf, Error> {
        check_id(id)?;
        Ok(self.root.join(id))
    }

    /// Returns the record of a container.
    pub(crate) fn record(&self, id: &str) -> Result<OciContainerRecord, Error> {
        OciContainerRecord::read(&self.directory(id)?, id)
    }

    /// Returns the state of a container, as the specification prints it.
    pub fn state(&self, id: &str) -> Result<serde_json::Value, Error> {
        let record = self.record(id)?;
        Ok(record.state_json(record.status()))
    }

    /// Returns all containers, ordered by id.
    pub(crate) fn list(&self) -> Result<Vec<OciContainerRecord>, Error> {
        let entries = std::fs::read_dir(&self.root).map_err(io_error(format!("read {}", self.root.display())))?;
        let mut ids: Vec<String> = entries.flatten().filter_map(|entry| entry.file_name().into_string().ok()).collect();
        ids.sort();
        // Containers that are being created or deleted at this moment are left out.
        Ok(ids.iter().filter_map(|id| self.record(id).ok()).collect())
    }

    /// Sends a signal to the container's first process, or with `all` to all of its processes.
    pub fn kill(&self, id: &str, signal: i32, all: bool) -> Result<(), Error> {
        let record = self.record(id)?;
        let status = record.status();
        if all {
            return match record.cgroup().and_then(|cgroup| Ok(cgroup.kill_all(signal)?)) {
                // A stopped container has nothing left to signal.
                Err(_) if status == OciContainerStatus::Stopped => Ok(()),
                other => other,
            };
        }
        // If the container shares its pid namespace, its other processes outlive the first one.
        if signal == libc::SIGKILL && !self.has_own_pids(&record) {
            let cgroup = record.cgroup()?;
            if status != OciContainerStatus::Stopped || !cgroup.procs().unwrap_or_default().is_empty() {
                return Ok(cgroup.kill_all(signal)?);
            }
        }
        if status == OciContainerStatus::Stopped {
            return Err(Error::NotRunning(id.to_owned()));
        }
        let pidfd = record.pidfd()?;
        sys::pidfd_send_signal(pidfd.as_fd(), signal)
            .map_err(io_error(format!("send signal {signal} to container {id}")))?;

        // On cgroup v1, a frozen process does not die until it is thawed. On v2, it may be dead and deleted already.
        if status == OciContainerStatus::Paused
            && signal == libc::SIGKILL
            && let Err(error) = record.cgroup().and_then(|cgroup| Ok(cgroup.thaw()?))
            && record.status() != OciContainerStatus::Stopped
        {
            return Err(error);
        }
        Ok(())
    }

    /// Returns whether the container's processes exit with its first one, because that is PID 1 of their pid namespace.
    fn has_own_pids(&self, record: &OciContainerRecord) -> bool {
        let spec = self.spec(record).ok();
        let namespaces = spec.as_ref().and_then(|spec| spec.linux().as_ref()?.namespaces().as_deref());
        let own = |namespace: &LinuxNamespace| {
            namespace.typ() == LinuxNamespaceType::Pid
                && namespace.path().as_ref().is_none_or(|path| path.as_os_str().is_empty())
        };
        namespaces.unwrap_or_default().iter().any(own)
    }

    /// Removes a stopped container and its resources. With `force`, kills it first, and succeeds if it does not exist.
    pub fn delete(&self, id: &str, force: bool) -> Result<Vec<String>, Error> {
        let record = match self.record(id) {
            Err(Error::NotFound(_)) if force => {
                // Remove what an interrupted creation has left behind.
                let _ = std::fs::remove_dir_all(self.directory(id)?);
                return Ok(Vec::new());
            }
            other => other?,
        };
        let status = record.status();
        match status {
            OciContainerStatus::Stopped => {}
            _ if force || status == OciContainerStatus::Created => {
                if let Ok(pidfd) = record.pidfd() {
                    let _ = sys::pidfd_send_signal(pidfd.as_fd(), libc::SIGKILL);
                    if status == OciContainerStatus::Paused {
                        let _ = record.cgroup().and_then(|cgroup| Ok(cgroup.thaw()?));
                    }
                    wait_gone(&pidfd, id)?;
                }
            }
            _ => return Err(Error::Status { operation: "delete", id: id.to_owned(), status }),
        }
        self.destroy(&record)
    }

    /// Removes a container's resources after its first process has exited. Returns the warnings.
    fn destroy(&self, record: &OciContainerRecord) -> Result<Vec<String>, Error> {
        if let Ok(cgroup) = record.cgroup() {
            // Without its own pid namespace, other processes may have outlived the first.
            cgroup.kill_all(libc::SIGKILL)?;
            cgroup.delete()?;
        }
        let dir = self.directory(&record.id)?;
        let mut warnings = Vec::new();
        if let Some(hooks) = record.spec(&dir).ok().and_then(|spec| spec.hooks().clone()) {
            let state = record.oci_state(ContainerState::Stopped);
            warnings.extend(crate::hooks::run_poststop(&hooks, &state).iter().map(ToString::to_string));
        }
        std::fs::remove_dir_all(&dir).map_err(io_error(format!("remove {}", dir.display())))?;
        Ok(warnings)
    }

    /// Freezes all processes of a running container.
    pub fn pause(&self, id: &str) -> Result<(), Error> {
        let record = self.record(id)?;
        match record.status() {
            OciContainerStatus::Running | OciContainerStatus::Created => Ok(record.cgroup()?.freeze()?),
            status => Err(Error::Status { operation: "pause", id: id.to_owned(), status }),
        }
    }

    /// Resumes a paused container.
    pub fn resume(&self, id: &str) -> Result<(), Error> {
        let record = self.record(id)?;
        match record.status() {
            OciContainerStatus::Paused => Ok(record.cgroup()?.thaw()?),
            status => Err(Error::Status { operation: "resume", id: id.to_owned(), status }),
        }
    }

    /// Changes the limits of a container.
    pub fn update(&self, id: &str, resources: &LinuxResources) -> Result<(), Error> {
        let record = self.record(id)?;
        match record.status() {
            OciContainerStatus::Stopped => {
                Err(Error::Status { operation: "update", id: id.to_owned(), status: OciContainerStatus::Stopped })
            }
            _ => Ok(record.cgroup()?.apply(resources)?),
        }
    }

    /// Returns the container's processes, as numbered on the host.
    pub fn processes(&self, id: &str) -> Result<Vec<i32>, Error> {
        let record = self.record(id)?;
        match record.cgroup().and_then(|cgroup| Ok(cgroup.procs()?)) {
            Err(_) if record.status() == OciContainerStatus::Stopped => Ok(Vec::new()),
            other => other,
        }
    }

    /// Returns the cgroup of a container that is not stopped.
    pub(crate) fn live_cgroup(&self, id: &str) -> Result<Cgroup, Error> {
        let record = self.record(id)?;
        match record.status() {
            OciContainerStatus::Stopped => {
                Err(Error::Status { operation: "watch", id: id.to_owned(), status: OciContainerStatus::Stopped })
            }
            _ => record.cgroup(),
        }
    }

    /// Returns the spec that a container was created with.
    pub(crate) fn spec(&self, record: &OciContainerRecord) -> Result<Spec, Error> {
        record.spec(&self.directory(&record.id)?)
    }
}

/// Waits until a killed process has exited.
fn wait_gone(pidfd: &OwnedFd, id: &str) -> Result<(), Error> {
    let end = Instant::now() + Duration::from_secs(10);
    loop {
        let left = end.saturating_duration_since(Instant::now());
        let time = rustix::time::Timespec { tv_sec: left.as_secs().cast_signed(), tv_nsec: left.subsec_nanos().into() };
        let mut fds = [rustix::event::PollFd::new(pidfd, rustix::event::PollFlags::IN)];
        match rustix::event::poll(&mut fds, Some(&time)) {
            Ok(0) => return Err(io_error(format!("wait for container {id} to exit"))(io::ErrorKind::TimedOut.into())),
            Ok(_) => return Ok(()),
            Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(io_error(format!("wait for container {id} to exit"))(error.into())),
        }
    }
}

/// Returns the cgroup path for a spec: `cgroupsPath`, or a path below Hoist's default parent.
fn cgroup_path(spec: &Spec, id: &str) -> Result<CgroupPath, Error> {
    let wanted = spec.linux().as_ref().and_then(|linux| linux.cgroups_path().as_deref());
    let path = match wanted {
        None => CgroupPath::for_container(id)?,
        Some(path) if path.as_os_str().is_empty() => CgroupPath::for_container(id)?,
        Some(path) if path.to_str().is_some_and(|path| path.matches(':').count() == 2 && !path.contains('/')) => {
            return Err(Error::Usage(format!("linux.cgroupsPath {path:?} is a systemd path, which is not supported")));
        }
        // The runtime chooses what a relative path is relative to (config-linux.md, "Cgroups Path").
        Some(path) if path.is_relative() => {
            CgroupPath::new(Path::new(crate::cgroup::DEFAULT_CGROUP_PARENT).join(path))?
        }
        Some(path) => CgroupPath::new(path)?,
    };
    Ok(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn container_id_must_be_a_valid_directory_name() {
        for good in ["a", "web-1", "a.b_c+d"] {
            check_id(good).unwrap();
        }
        for bad in ["", ".", "..", "a/b", "a b", "ü", "a\n"] {
            assert!(check_id(bad).is_err(), "{bad:?}");
        }
    }
}
