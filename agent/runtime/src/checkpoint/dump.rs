//! Saves a container's processes to a directory.

use std::io;
use std::path::Path;

use oci_spec::runtime::Spec;

use super::criu::{Criu, work_dir};
use super::manifest::CheckpointManifest;
use super::{CheckpointError, cuda, externals, io_error};
use crate::launch::plan::{
    CLONE_NEWIPC, CLONE_NEWNET, CLONE_NEWNS, CLONE_NEWPID, CLONE_NEWUSER, CLONE_NEWUTS, ContainerPlan,
};

/// The network namespace's name in CRIU's images.
pub(super) const EXTERNAL_NETNS_KEY: &str = "hoist-net";
/// The maximum size of a deleted file that a process still has open, and that is saved with it.
const GHOST_FILE_LIMIT: &str = "256M";

/// The container to checkpoint, and the destination; see [`dump`].
#[derive(Debug)]
pub struct DumpOptions<'a> {
    /// The first process, as numbered in the caller's pid namespace.
    pub init: i32,
    /// The spec that the container was started from.
    pub spec: &'a Spec,
    /// The directory that contains the spec.
    pub bundle: &'a Path,
    /// The inodes of the pipes that the supervisor gave as stdin, stdout and stderr
    /// ([`SupervisorReply::Streams`](crate::supervisor::SupervisorReply::Streams)).
    pub streams: [Option<u64>; 3],
    /// An empty directory for the images.
    pub images: &'a Path,
    /// CRIU's log file; its other working files are placed beside it.
    pub log: &'a Path,
    /// Whether the processes keep running. Otherwise they have exited once the dump is complete.
    pub leave_running: bool,
}

/// Saves the first process and all its descendants to a directory. If this fails, they continue as if nothing had
/// happened.
///
/// # Errors
/// See [`CheckpointError`].
pub fn dump(criu: &Criu, dump: &DumpOptions<'_>) -> Result<(), CheckpointError> {
    let plan =
        ContainerPlan::new(dump.spec, dump.bundle).map_err(|error| CheckpointError::Unsupported(error.to_string()))?;
    supported(&plan)?;
    let proc = |file: &str| format!("/proc/{}/{file}", dump.init);
    let mounted = hoist_toolbox::mount_table::read(proc("mountinfo").as_ref())
        .map_err(io_error("read the container's mounts"))?;
    let mounts = externals::externals(dump.spec, &mounted)?;
    let network = plan.namespaces.joins(CLONE_NEWNET).is_some();
    let work = dump.log.parent().unwrap_or(Path::new("/"));
    work_dir(work).map_err(io_error(format!("make {}", work.display())))?;

    let mut command = criu.command("dump");
    command.arg("--tree").arg(dump.init.to_string());
    command.arg("--images-dir").arg(dump.images).arg("--work-dir").arg(work);
    // Hoist creates the container's cgroup itself and starts the processes in it.
    command.args(["--manage-cgroups=ignore", "--tcp-established", "--file-locks", "--ghost-limit", GHOST_FILE_LIMIT]);
    // Unlike the default locking method, nftables does not need an external program.
    command.args(["--network-lock", "nftables"]);
    for mount in &mounts {
        command.arg("--external").arg(format!("mnt[{}]:{}", mount.target, mount.key));
    }
    if network {
        let inode = namespace_inode(&proc("ns/net")).map_err(io_error("examine the network namespace"))?;
        command.arg("--external").arg(format!("net[{inode}]:{EXTERNAL_NETNS_KEY}"));
    }
    if dump.leave_running {
        command.arg("--leave-running");
    }
    let devices = cuda::suspend(criu, dump.init)?;
    let done = criu.run("dump", command, dump.log);
    if done.is_err() || dump.leave_running {
        devices.resume()?;
    }
    done?;
    let mut manifest = CheckpointManifest::new(dump.streams, mounts, network);
    manifest.write(dump.images).map_err(io_error(format!("write to {}", dump.images.display())))
}

/// Refuses containers that could be saved, but not restored to the same state.
fn supported(plan: &ContainerPlan) -> Result<(), CheckpointError> {
    let refuse = |why: &str| Err(CheckpointError::Unsupported(format!("the container {why}")));
    let namespaces = &plan.namespaces;
    if plan.process.as_ref().is_some_and(|process| process.terminal) {
        return refuse("has a terminal, whose other end is outside the container: create it without -t");
    }
    if namespaces.has(CLONE_NEWUSER) {
        return refuse("has a user namespace, which checkpoints do not support yet");
    }
    if !namespaces.creates(CLONE_NEWPID) {
        return refuse("shares its PID namespace, so its process ids may be in use when it is restored");
    }
    if !namespaces.creates(CLONE_NEWNS) || namespaces.creates(CLONE_NEWNET) {
        return refuse("has mounts or a network that Hoist did not create");
    }
    for (kind, name) in [(CLONE_NEWIPC, "IPC namespace"), (CLONE_NEWUTS, "host name")] {
        if namespaces.joins(kind).is_some() {
            return refuse(&format!("is in the {name} of another container"));
        }
    }
    Ok(())
}

/// Returns the inode from a link such as `net:[4026531840]`.
fn namespace_inode(link: &str) -> io::Result<u64> {
    let name = std::fs::read_link(link)?;
    let name = name.to_string_lossy();
    let number = name.split_once('[').and_then(|(_, rest)| rest.strip_suffix(']')).and_then(|inode| inode.parse().ok());
    number.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, format!("{name} is not a namespace")))
}
