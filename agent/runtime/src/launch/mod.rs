//! Starts a container's first process from an OCI spec, and additional processes in a running container.

use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use oci_spec::runtime::{Process, Spec};
use serde::Deserialize;

pub mod annotations;
pub(crate) mod child;
mod error;
mod exec;
mod init;
pub(crate) mod parent;
pub(crate) mod plan;
pub(crate) mod stdio;
pub(crate) mod step;
pub(crate) mod wire;

pub use crate::cgroup::CgroupPath;
pub use error::LaunchError;

/// The parameters of [`launch`].
#[derive(Debug)]
pub struct LaunchOptions<'a> {
    /// The container's id, as hooks see it.
    pub id: &'a str,
    /// The container's spec.
    pub spec: &'a Spec,
    /// The directory that relative paths in the spec are relative to. An overlay is also mounted there, inside the
    /// container's mount namespace only, so it must exist.
    pub bundle: &'a Path,
    /// The root file system. It replaces the spec's `root.path`, whereas `root.readonly` still applies.
    pub rootfs: Rootfs,
    /// The first process's standard streams.
    pub stdio: ContainerStdio,
    /// The cgroup that accounts for and limits the container; created if it does not exist.
    pub cgroup: CgroupPath,
    /// Whether PID 1 is Hoist's own small init, which needs nothing from the image, forwards signals and runs the
    /// command as its child.
    pub init: bool,
    /// Detached mounts that the caller has prepared (`fsmount`, `open_tree`); attached after the spec's own.
    pub mounts: Vec<PreparedMount>,
    /// Additional descriptors for the first process, which gets them as 3, 4, ….
    pub pass_fds: Vec<OwnedFd>,
}

/// A detached mount and its target in the container.
#[derive(Debug)]
pub struct PreparedMount {
    /// A descriptor from `fsmount` or `open_tree(OPEN_TREE_CLONE)`.
    pub fd: OwnedFd,
    /// Absolute path in the container. Created if missing.
    pub target: PathBuf,
    /// Whether a missing target is created as a directory or as an empty file.
    pub directory: bool,
}

/// Where the root file system comes from.
#[derive(Debug, Clone)]
pub enum Rootfs {
    /// An existing directory.
    Path(PathBuf),
    /// Layers combined by overlayfs, inside the container's mount namespace only: the host sees no mount.
    Overlay {
        /// Read-only layers, the topmost first.
        lower: Vec<PathBuf>,
        /// The directory that receives the container's changes.
        upper: PathBuf,
        /// overlayfs's scratch directory, on the file system of `upper`.
        work: PathBuf,
        /// Skips all syncs to disk, even those that a process requests. Intended for results that are useless unless
        /// complete. The scratch directory can then be used only once.
        volatile: bool,
    },
    /// Read-only layers without a writable one.
    ReadOnlyOverlay {
        /// The layers, topmost first.
        lower: Vec<PathBuf>,
    },
}

/// The standard streams of a container's process.
#[derive(Debug)]
pub enum ContainerStdio {
    /// Three existing descriptors, used unchanged.
    Streams {
        /// Becomes descriptor 0.
        stdin: OwnedFd,
        /// Becomes descriptor 1.
        stdout: OwnedFd,
        /// Becomes descriptor 2.
        stderr: OwnedFd,
    },
    /// A new pseudoterminal; [`LaunchedProcess::terminal`] is its master.
    Terminal {
        /// Rows and columns, if known.
        size: Option<TerminalSize>,
        /// Whether the output is copied to the caller's own streams. Line ends are then left for those to translate.
        forwarded: bool,
    },
    /// The caller's own standard streams.
    Inherit,
}

/// Size of a terminal in characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, Deserialize)]
pub struct TerminalSize {
    /// The height in characters.
    pub rows: u16,
    /// The width in characters.
    pub columns: u16,
}

/// A process that runs its command: `execve` has succeeded.
#[derive(Debug)]
pub struct LaunchedProcess {
    /// The process id in the caller's pid namespace. The process is a child of the caller, which must reap it.
    pub pid: i32,
    /// Polls readable once the process has exited.
    pub pidfd: OwnedFd,
    /// The pseudoterminal's master, if a terminal was requested.
    pub terminal: Option<OwnedFd>,
}

/// The parameters of [`exec_into`].
#[derive(Debug)]
pub struct ExecIntoOptions<'a> {
    /// The container's first process, as numbered in the caller's pid namespace.
    pub init: i32,
    /// The command, with its user and limits.
    pub process: &'a Process,
    /// The container's spec, for the settings that apply to all its processes (seccomp filter, and namespaces).
    pub spec: &'a Spec,
    /// The process's standard streams.
    pub stdio: ContainerStdio,
    /// The container's cgroup.
    pub cgroup: CgroupPath,
    /// Additional descriptors for the process, which gets them as 3, 4, ….
    pub pass_fds: Vec<OwnedFd>,
}

/// Creates the container and starts its command. Returns once `execve` has succeeded; on failure, nothing of the
/// container is left behind.
///
/// The calling process must have a single thread.
///
/// # Errors
/// See [`LaunchError`], which also provides the exit code for a command line.
pub fn launch(launch: LaunchOptions<'_>) -> Result<LaunchedProcess, LaunchError> {
    parent::start(launch, parent::ExtraLaunchOptions::default())
}

/// Starts an additional process in a running container. Returns once `execve` has succeeded.
///
/// The calling process must have a single thread.
///
/// # Errors
/// See [`LaunchError`].
pub fn exec_into(exec: ExecIntoOptions<'_>) -> Result<LaunchedProcess, LaunchError> {
    exec::start(exec)
}
