//! Determines what is mounted where, and in which order.

use std::path::{Path, PathBuf};

use hoist_proto::spec::{NamespaceMode, NetworkMode};
use hoist_toolbox::ids::{AvailableIds, highest_group};
use hoist_toolbox::rooted_path;
use oci_spec::runtime::Mount;

use super::{NamespaceChoice, OciSpecInput};
use crate::{EngineError, Result};

/// A mount whose source is on the host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ReadyMount {
    Bind {
        source: PathBuf,
        target: String,
        options: BindOptions,
    },
    Tmpfs {
        target: String,
        options: Vec<String>,
    },
    /// Read-only layers of an image.
    Overlay {
        lower: Vec<PathBuf>,
        target: String,
    },
}

impl ReadyMount {
    pub(crate) fn target(&self) -> &str {
        match self {
            Self::Bind { target, .. } | Self::Tmpfs { target, .. } | Self::Overlay { target, .. } => target,
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct BindOptions {
    pub read_only: bool,
    /// Whether the mounts below the source are included.
    pub recursive: bool,
    /// Whether the mounts below the source are also read-only.
    pub read_only_recursive: bool,
    /// Empty means `rprivate`.
    pub propagation: String,
}

const DEFAULT_SHM_BYTES: u64 = 64 << 20;

/// Accepts the propagation modes of Docker.
pub(crate) fn check_propagation(word: &str) -> Result<()> {
    match word {
        "" | "private" | "rprivate" | "shared" | "rshared" | "slave" | "rslave" => Ok(()),
        other => Err(EngineError::InvalidParameter(format!("invalid propagation mode: {other:?}"))),
    }
}

/// Returns all mounts: the kernel's file systems, then the user's ordered by depth, then Hoist's own files.
pub(super) fn all(input: &OciSpecInput<'_>) -> Vec<Mount> {
    let mut list = kernel(input);
    // A user's mount at the same place replaces a default one.
    let targets: Vec<String> = input.mounts.iter().map(|mount| rooted_path::absolute(mount.target())).collect();
    let is_free = |place: &Path| !targets.iter().any(|target| Path::new(target) == place);
    list.retain(|mount| is_free(mount.destination()));
    let mut own: Vec<&ReadyMount> = input.mounts.iter().collect();
    own.sort_by_key(|mount| rooted_path::absolute(mount.target()).matches('/').count());
    list.extend(own.into_iter().map(ready));
    let access = if input.record.spec.read_only { "ro" } else { "rw" };
    for (place, source) in input.files.iter().filter(|(place, _)| is_free(Path::new(place))) {
        list.push(mount(place, "bind", source, ["bind", "rprivate", access]));
    }
    list
}

fn mount(
    destination: &str,
    kind: &str,
    source: impl Into<PathBuf>,
    options: impl IntoIterator<Item = impl Into<String>>,
) -> Mount {
    let mut mount = Mount::default();
    mount
        .set_destination(destination.into())
        .set_typ(Some(kind.to_owned()))
        .set_source(Some(source.into()))
        .set_options(Some(options.into_iter().map(Into::into).collect()));
    mount
}

/// Moves the mounts of files that were opened as an unprivileged user to the end, so that the other mounts, and the
/// mount points that the runtime creates for them, cannot end up in a host directory.
pub(super) fn put_opened_last(list: &mut [Mount], has_node_files: bool) {
    let is_opened = |mount: &Mount| mount.source().as_ref().is_some_and(|source| source.starts_with("/proc/"));
    // The node's `/var` would hide the job's own directory, and has the mount point for it.
    let is_scratch = |mount: &Mount| has_node_files && mount.destination() == Path::new("/var/tmp");

    list.sort_by_key(|mount| is_opened(mount) || is_scratch(mount));
}

/// Moves Hoist's own files in `/etc` behind the node's directories, which would hide them. Those that the node lacks are
/// left out, because nothing may be created there.
pub(super) fn put_on_node_files(list: &mut Vec<Mount>, files: &[(&'static str, PathBuf)]) {
    let is_own = |mount: &Mount| files.iter().any(|(place, _)| mount.destination() == Path::new(place));
    list.retain(|mount| !is_own(mount) || mount.destination().is_file());
    list.sort_by_key(is_own);
}

fn ready(one: &ReadyMount) -> Mount {
    match one {
        ReadyMount::Bind { source, target, options } => {
            let propagation = if options.propagation.is_empty() { "rprivate" } else { &options.propagation };
            let access = match (options.read_only, options.read_only_recursive) {
                (true, true) => Some("rro"),
                (true, false) => Some("ro"),
                // `rw` would make a source writable that the host has mounted read-only.
                (false, _) => None,
            };
            let kind = if options.recursive { "rbind" } else { "bind" };
            mount(target, "bind", source, [kind, propagation].into_iter().chain(access))
        }
        ReadyMount::Tmpfs { target, options } => {
            // With a single id, all files belong to it, and no other owner can be named.
            let is_owner = |option: &&String| option.starts_with("uid=") || option.starts_with("gid=");
            mount(
                target,
                "tmpfs",
                "tmpfs",
                options.iter().filter(|option| !AvailableIds::is_single_id() || !is_owner(option)),
            )
        }
        ReadyMount::Overlay { lower, target } => {
            let dirs: Vec<_> = lower.iter().map(|dir| dir.display().to_string()).collect();
            mount(target, "overlay", "overlay", ["ro".to_owned(), format!("lowerdir={}", dirs.join(":"))])
        }
    }
}

/// Returns the kernel's file systems.
fn kernel(input: &OciSpecInput<'_>) -> Vec<Mount> {
    const RESTRICTED_MOUNT_OPTIONS: [&str; 3] = ["nosuid", "noexec", "nodev"];
    const HOST_BIND_OPTIONS: [&str; 5] = ["rbind", "rprivate", "nosuid", "noexec", "nodev"];
    let spec = &input.record.spec;
    let host_net = matches!(input.namespaces.network, NamespaceChoice::Host) || spec.network_mode == NetworkMode::Host;
    let access = if spec.security.privileged { "rw" } else { "ro" };
    let cgroup_access = if spec.security.writable_cgroups.unwrap_or(spec.security.privileged) { "rw" } else { "ro" };
    let mut terminals = vec!["nosuid", "noexec", "newinstance", "ptmxmode=0666", "mode=0620"];
    // Use the group `tty` (5) if that gid is available to this process.
    if highest_group() >= 5 {
        terminals.push("gid=5");
    }
    let mut list = vec![
        if matches!(input.namespaces.pid, NamespaceChoice::Host) && AvailableIds::are_mapped() {
            // In a user namespace, proc can only be mounted for the namespace's own processes.
            mount("/proc", "bind", "/proc", HOST_BIND_OPTIONS)
        } else {
            mount("/proc", "proc", "proc", RESTRICTED_MOUNT_OPTIONS)
        },
        mount("/dev", "tmpfs", "tmpfs", ["nosuid", "strictatime", "mode=755", "size=65536k"]),
        mount("/dev/pts", "devpts", "devpts", terminals),
        // With the host's network, a new sysfs would show the same as the host's.
        if host_net {
            mount("/sys", "bind", "/sys", HOST_BIND_OPTIONS.into_iter().chain([access]))
        } else {
            mount("/sys", "sysfs", "sysfs", RESTRICTED_MOUNT_OPTIONS.into_iter().chain([access]))
        },
        mount("/sys/fs/cgroup", "cgroup", "cgroup", [cgroup_access].into_iter().chain(RESTRICTED_MOUNT_OPTIONS)),
    ];
    // `/dev/mqueue` shows the queues of the container's IPC namespace, even if that is the host's.
    if !(matches!(spec.namespaces.ipc, NamespaceMode::Host) && AvailableIds::are_mapped()) {
        list.push(mount("/dev/mqueue", "mqueue", "mqueue", RESTRICTED_MOUNT_OPTIONS));
    } else if Path::new("/dev/mqueue").is_dir() {
        // In a user namespace, mqueue can only be mounted for the namespace's own queues.
        list.push(mount("/dev/mqueue", "bind", "/dev/mqueue", HOST_BIND_OPTIONS));
    }
    match (&input.shm, &spec.namespaces.ipc) {
        (_, NamespaceMode::None) => {}
        (Some(source), _) => list.push(mount("/dev/shm", "bind", source, HOST_BIND_OPTIONS)),
        (None, _) => {
            let size = format!("size={}", spec.shm_size.unwrap_or(DEFAULT_SHM_BYTES));
            list.push(mount(
                "/dev/shm",
                "tmpfs",
                "shm",
                RESTRICTED_MOUNT_OPTIONS.into_iter().chain(["mode=1777", &size]),
            ));
        }
    }
    list
}

/// Returns the propagation of the root, which must not be private if others are to see the container's mounts.
pub(super) fn root_propagation(input: &OciSpecInput<'_>) -> Option<&'static str> {
    let any = |words: [&str; 2]| {
        input.mounts.iter().any(|mount| match mount {
            ReadyMount::Bind { options, .. } => words.contains(&options.propagation.as_str()),
            _ => false,
        })
    };
    if any(["shared", "rshared"]) {
        Some("rshared")
    } else if any(["slave", "rslave"]) {
        Some("rslave")
    } else {
        None
    }
}
