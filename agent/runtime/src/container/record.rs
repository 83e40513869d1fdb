//! A container's state on disk between two calls.

use std::fmt;
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use hoist_toolbox::AtomicWrite;
use hoist_toolbox::json;
use oci_spec::runtime::{ContainerState, Spec, State, StateBuilder};
use serde::{Deserialize, Serialize};

use super::{Error, io_error};
use crate::cgroup::{Cgroup, CgroupPath};
use crate::sys;

/// The file name of the record.
const STATE_FILE: &str = "state.json";
/// The spec at the time of creation; later changes in the bundle have no effect.
const SPEC_FILE: &str = "config.json";
/// The socket at which the container waits to be started; removed once it has started.
pub(super) const START_SOCKET: &str = "start.sock";

/// A container's status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OciContainerStatus {
    /// The container was created, but its command has not been executed yet.
    Created,
    /// The container's command is running.
    Running,
    /// The container's processes are frozen.
    Paused,
    /// The container's first process has exited.
    Stopped,
}

impl fmt::Display for OciContainerStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Created => "created",
            Self::Running => "running",
            Self::Paused => "paused",
            Self::Stopped => "stopped",
        })
    }
}

/// A container's record on disk.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct OciContainerRecord {
    /// The version of this file's format.
    pub format: u32,
    pub oci_version: String,
    pub id: String,
    pub pid: i32,
    /// When the first process started, in the kernel's clock ticks. Together with the pid, this identifies the process,
    /// even if the pid is used again.
    pub start_time: u64,
    pub bundle: PathBuf,
    pub rootfs: PathBuf,
    pub created: String,
    pub owner: String,
    pub cgroup: String,
    /// The directory that the record was read from; it also holds the socket of a container that waits to be started.
    #[serde(default)]
    pub directory: PathBuf,
    #[serde(default)]
    pub annotations: std::collections::HashMap<String, String>,
}

const RECORD_FORMAT_VERSION: u32 = 1;

impl OciContainerRecord {
    pub(super) fn new(id: &str, spec: &Spec, bundle: &Path, rootfs: &Path, cgroup: &CgroupPath, pid: i32) -> Self {
        Self {
            format: RECORD_FORMAT_VERSION,
            oci_version: spec.version().clone(),
            id: id.to_owned(),
            pid,
            start_time: process_start(pid).unwrap_or(0),
            bundle: bundle.to_owned(),
            rootfs: rootfs.to_owned(),
            created: jiff::Timestamp::now().to_string(),
            owner: if rustix::process::getuid().is_root() {
                "root".into()
            } else {
                rustix::process::getuid().as_raw().to_string()
            },
            cgroup: cgroup.to_string(),
            directory: PathBuf::new(),
            annotations: spec.annotations().clone().unwrap_or_default(),
        }
    }

    pub(super) fn read(dir: &Path, id: &str) -> Result<Self, Error> {
        let file = dir.join(STATE_FILE);
        let text = match std::fs::read(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(Error::NotFound(id.to_owned())),
            other => other.map_err(io_error(format!("read {}", file.display())))?,
        };
        let config = |source| Error::Config { path: file.display().to_string(), source };
        let mut record: Self = json::from_slice(&text).map_err(config)?;
        record.directory = dir.to_owned();
        Ok(record)
    }

    /// Writes the spec and then the record, each atomically. The container is not visible until the record exists.
    pub(super) fn write(&self, dir: &Path, spec: &Spec) -> Result<(), Error> {
        let plain = "records and specs are plain data";
        put(&dir.join(SPEC_FILE), &serde_json::to_vec(spec).expect(plain))?;
        put(&dir.join(STATE_FILE), &serde_json::to_vec(self).expect(plain))
    }

    pub(super) fn spec(&self, dir: &Path) -> Result<Spec, Error> {
        super::config::load(&dir.join(SPEC_FILE))
    }

    /// Returns the container's current status.
    pub(crate) fn status(&self) -> OciContainerStatus {
        if process_start(self.pid) != Some(self.start_time) {
            return OciContainerStatus::Stopped;
        }
        if self.cgroup().is_ok_and(|cgroup| cgroup.is_frozen().unwrap_or(false)) {
            return OciContainerStatus::Paused;
        }
        if self.directory.join(START_SOCKET).exists() {
            OciContainerStatus::Created
        } else {
            OciContainerStatus::Running
        }
    }

    pub(crate) fn cgroup(&self) -> Result<Cgroup, Error> {
        Ok(Cgroup::open(&self.cgroup_path()?)?)
    }

    pub(crate) fn cgroup_path(&self) -> Result<CgroupPath, Error> {
        Ok(CgroupPath::new(&self.cgroup)?)
    }

    /// Returns a descriptor of the first process; fails if it has exited.
    pub(crate) fn pidfd(&self) -> Result<OwnedFd, Error> {
        let gone =
            || io_error(format!("open a pidfd for process {}", self.pid))(io::Error::from_raw_os_error(libc::ESRCH));
        let fd = sys::pidfd_open(self.pid).map_err(io_error(format!("open a pidfd for process {}", self.pid)))?;
        // The pid may have been reused before the descriptor was opened.
        if process_start(self.pid) == Some(self.start_time) { Ok(fd) } else { Err(gone()) }
    }

    /// Returns the state that is passed to hooks.
    pub(super) fn oci_state(&self, status: ContainerState) -> State {
        StateBuilder::default()
            .version(self.oci_version.clone())
            .id(self.id.clone())
            .status(status)
            .pid(if status == ContainerState::Stopped { 0 } else { self.pid })
            .bundle(self.bundle.clone())
            .annotations(self.annotations.clone())
            .build()
            .expect("all fields are set")
    }

    /// Returns the state for the command line: the specification's fields, and those that callers of runtimes expect.
    pub(crate) fn state_json(&self, status: OciContainerStatus) -> serde_json::Value {
        serde_json::json!({
            "ociVersion": self.oci_version,
            "id": self.id,
            "pid": if status == OciContainerStatus::Stopped { 0 } else { self.pid },
            "status": status.to_string(),
            "bundle": self.bundle,
            "rootfs": self.rootfs,
            "created": self.created,
            "annotations": self.annotations,
            "owner": self.owner,
        })
    }
}

/// Replaces a file atomically: a reader sees either the old content or the new one.
pub(super) fn put(file: &Path, content: &[u8]) -> Result<(), Error> {
    // The state does not have to survive a reboot, because the processes do not either. So it need not be synced.
    AtomicWrite::PUBLIC.durable(false).write(file, content).map_err(io_error(format!("write {}", file.display())))
}

/// Returns when a process started, in clock ticks since boot; `None` if it does not exist or is a zombie.
fn process_start(pid: i32) -> Option<u64> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The name in parentheses may contain any character, even parentheses.
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace();
    match fields.next()? {
        "Z" | "X" => None,
        _ => fields.nth(18)?.parse().ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn process_start_time_is_stable() {
        let pid = std::process::id().cast_signed();
        assert!(process_start(pid).is_some_and(|start| start > 0));
        assert_eq!(process_start(pid), process_start(pid));
        assert_eq!(process_start(i32::MAX), None);
    }

    #[test]
    fn frozen_records_open_whole() {
        hoist_frozen::check::<super::OciContainerRecord>("oci-container");
    }
}
