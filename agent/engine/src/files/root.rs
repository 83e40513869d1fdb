//! A container's file tree as an open directory.

use std::os::fd::OwnedFd;

use rustix::fs::{Mode, OFlags};

use crate::{EngineError, Result};

/// The files of a container, with its mounts.
#[derive(Debug)]
pub(crate) struct ContainerRoot {
    /// The name that the caller used, for error messages.
    pub name: String,
    pub root: OwnedFd,
}

impl ContainerRoot {
    /// Opens the tree that a running container's process sees.
    pub(crate) fn of_process(name: &str, pid: i32) -> Result<Self> {
        let path = format!("/proc/{pid}/root");
        let root = rustix::fs::open(&path, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())
            .map_err(|error| EngineError::Internal(format!("cannot open {path}: {error}")))?;
        Ok(Self { name: name.to_owned(), root })
    }

    pub(super) fn no_such_path(&self, path: &str) -> EngineError {
        EngineError::NoSuchPath { container: self.name.clone(), path: path.to_owned() }
    }
}
