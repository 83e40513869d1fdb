//! Converts a container's settings to an OCI spec. Everything that must be looked up for the container (users, device
//! numbers, paths of namespaces) is passed as [`OciSpecInput`]; only [`host`] examines the kernel.

mod caps;
mod devices;
mod host;
mod mounts;
mod process;
mod resources;

use std::{collections::BTreeMap, path::PathBuf};

use hoist_device::cdi::{self, ContainerEdits};
use hoist_proto::spec::{NamespaceMode, SeccompChoice};
use hoist_runtime::seccomp::{docker_default, from_docker, native_arch};
use oci_spec::runtime::{Capability, Linux, LinuxNamespace, LinuxNamespaceType, LinuxSeccomp, Root, Spec};

pub(crate) use devices::{DeviceWithAccess, all_host_devices, find_devices};
pub(crate) use host::{cgroup_cpus, check_limits, drop_unsupported_hints};
pub(crate) use mounts::{BindOptions, ReadyMount, check_propagation};
pub(crate) use process::{ProcessInput, process};
pub(crate) use resources::{BlockDevices, find_blocks, limits, resources};

use crate::model::SelinuxLabels;
use crate::record::ContainerRecord;
use crate::rootfs::ResolvedUser;
use crate::{EngineError, Result};

/// Everything that the OCI spec depends on.
pub(crate) struct OciSpecInput<'a> {
    pub record: &'a ContainerRecord,
    pub user: &'a ResolvedUser,
    /// The mounts, in mounting order.
    pub mounts: Vec<ReadyMount>,
    /// `/etc/hosts` and similar files; not mounted if the user mounts something else there.
    pub files: Vec<(&'static str, PathBuf)>,
    pub namespaces: NamespacePaths,
    pub devices: Vec<DeviceWithAccess>,
    /// The changes for assigned devices.
    pub edits: &'a ContainerEdits,
    pub blocks: BlockDevices,
    pub cgroup: &'a str,
    /// The source of `/dev/shm`, unless the container gets its own tmpfs.
    pub shm: Option<PathBuf>,
    /// The default AppArmor profile, if there is one.
    pub apparmor: Option<&'static str>,
    pub selinux: &'a SelinuxLabels,
}

/// The namespace that a container uses.
#[derive(Debug, Clone, Default)]
pub(crate) enum NamespaceChoice {
    #[default]
    New,
    Host,
    Path(PathBuf),
}

#[derive(Debug, Clone, Default)]
pub(crate) struct NamespacePaths {
    pub network: NamespaceChoice,
    pub pid: NamespaceChoice,
    pub ipc: NamespaceChoice,
    pub uts: NamespaceChoice,
}

/// The paths that containers cannot read by default.
pub const MASKED_PATHS: [&str; 12] = [
    "/proc/asound",
    "/proc/acpi",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/sys/firmware",
    "/sys/devices/virtual/powercap",
];
/// The paths that containers cannot write by default.
pub const READ_ONLY_PATHS: [&str; 5] = ["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"];

/// Builds the OCI spec of a container that is about to start.
pub(crate) fn build(input: &OciSpecInput<'_>) -> Result<Spec> {
    let mut built = convert(input, host::masked_paths())?;
    if let Some(resources) = built.linux_mut().as_mut().and_then(|linux| linux.resources_mut().as_mut()) {
        let parent = input.cgroup.rsplit_once('/').map_or("", |(parent, _)| parent);
        drop_unsupported_hints(resources, &input.record.spec.resources, parent);
    }
    Ok(built)
}

/// Has no side effects. `host_masked_paths` are masked by default, in addition to those of all hosts.
fn convert(input: &OciSpecInput<'_>, host_masked_paths: &[String]) -> Result<Spec> {
    let record = input.record;
    let spec = &record.spec;
    let security = &spec.security;
    let caps = caps::bounding(security)?;
    let first = process(&ProcessInput {
        args: record.effective.entrypoint.iter().chain(&record.effective.command).cloned().collect(),
        env: with_home(&record.effective.env, input.user),
        cwd: &record.effective.working_dir,
        tty: spec.tty,
        user: input.user,
        caps: &caps,
        privileged: security.privileged,
        apparmor: input.apparmor,
        selinux: &input.selinux.process,
        spec,
    })?;
    let unmasked = security.privileged || security.unmasked_paths;
    let paths = |own: &Option<Vec<String>>, default: &[&str]| match own {
        Some(own) => own.clone(),
        None if unmasked => Vec::new(),
        None => default.iter().map(|path| (*path).to_owned()).collect(),
    };
    let masked: Vec<&str> = MASKED_PATHS.into_iter().chain(host_masked_paths.iter().map(String::as_str)).collect();
    let with_dots = |name: &String| if name.contains('.') { name.clone() } else { name.replace('/', ".") };
    let mut sysctls: BTreeMap<_, _> =
        spec.sysctls.iter().map(|(name, value)| (with_dots(name), value.clone())).collect();
    check_sysctls(&sysctls, &input.namespaces)?;
    if !matches!(input.namespaces.network, NamespaceChoice::Host | NamespaceChoice::Path(_)) || own_network(input) {
        // In a separate network namespace, unprivileged users may ping and open low ports.
        let groups = format!("0 {}", hoist_toolbox::ids::highest_group().min(i32::MAX.unsigned_abs()));
        for (name, value) in [("net.ipv4.ip_unprivileged_port_start", "0"), ("net.ipv4.ping_group_range", &groups)] {
            sysctls.entry(name.into()).or_insert_with(|| value.into());
        }
    }
    let has_own_name = matches!(input.namespaces.uts, NamespaceChoice::New);
    let mut root = Root::default();
    root.set_path("rootfs".into()).set_readonly(Some(spec.read_only));
    let mut linux = Linux::default();
    linux
        .set_sysctl(Some(sysctls.into_iter().collect()))
        .set_cgroups_path(Some(format!("/{}", input.cgroup).into()))
        .set_resources(Some(resources(spec, &input.blocks, &input.devices)?))
        .set_namespaces(Some(namespaces(input)))
        .set_devices(Some(input.devices.iter().map(|device| device.node.clone()).collect()))
        .set_masked_paths(Some(paths(&security.masked_paths, &masked)))
        .set_readonly_paths(Some(paths(&security.readonly_paths, &READ_ONLY_PATHS)))
        .set_rootfs_propagation(mounts::root_propagation(input).map(str::to_owned))
        .set_seccomp(seccomp(&security.seccomp, security.privileged, &caps)?)
        .set_mount_label(Some(input.selinux.mount.clone()).filter(|label| !label.is_empty()));
    let mut built = Spec::default();
    built
        // The spec contains nothing newer than this version, and runtimes such as crun 1.8 refuse versions that they do
        // not know.
        .set_version("1.0.2".into())
        .set_root(Some(root))
        .set_hostname(has_own_name.then(|| record.effective.hostname.clone()))
        .set_domainname(spec.domainname.clone().filter(|name| has_own_name && !name.is_empty()))
        .set_process(Some(first))
        .set_mounts(Some(mounts::all(input)))
        .set_annotations(Some(spec.annotations.clone().into_iter().collect()))
        .set_linux(Some(linux));
    cdi::apply(input.edits, &mut built)?;
    if let Some((mounts, run_as)) = built.mounts_mut().as_mut().zip(spec.run_as.as_ref()) {
        mounts::put_opened_last(mounts, run_as.node_files);
        if run_as.node_files {
            mounts::put_on_node_files(mounts, &input.files);
        }
    }
    Ok(built)
}

/// Returns whether the network namespace was created for this container, and does not belong to another one.
fn own_network(input: &OciSpecInput<'_>) -> bool {
    matches!(input.namespaces.network, NamespaceChoice::Path(_))
        && matches!(
            input.record.spec.network_mode,
            hoist_proto::spec::NetworkMode::Networks | hoist_proto::spec::NetworkMode::None
        )
}

fn namespaces(input: &OciSpecInput<'_>) -> Vec<LinuxNamespace> {
    let namespace = |kind, path: Option<&PathBuf>| {
        let mut namespace = LinuxNamespace::default();
        namespace.set_typ(kind).set_path(path.cloned());
        namespace
    };
    let mut list = vec![namespace(LinuxNamespaceType::Mount, None)];
    let paths = &input.namespaces;
    for (kind, own) in [
        (LinuxNamespaceType::Network, &paths.network),
        (LinuxNamespaceType::Pid, &paths.pid),
        (LinuxNamespaceType::Ipc, &paths.ipc),
        (LinuxNamespaceType::Uts, &paths.uts),
    ] {
        match own {
            NamespaceChoice::New => list.push(namespace(kind, None)),
            NamespaceChoice::Host => {}
            NamespaceChoice::Path(path) => list.push(namespace(kind, Some(path))),
        }
    }
    if input.record.spec.namespaces.cgroup != NamespaceMode::Host {
        list.push(namespace(LinuxNamespaceType::Cgroup, None));
    }
    list
}

/// Accepts only settings of the container's own namespaces; others would change the host.
fn check_sysctls(sysctls: &BTreeMap<String, String>, namespaces: &NamespacePaths) -> Result<()> {
    const IPC_SYSCTLS: [&str; 10] = [
        "kernel.msgmax",
        "kernel.msgmnb",
        "kernel.msgmni",
        "kernel.sem",
        "kernel.shmall",
        "kernel.shmmax",
        "kernel.shmmni",
        "kernel.shm_rmid_forced",
        "kernel.msg_next_id",
        "kernel.sem_next_id",
    ];
    for name in sysctls.keys() {
        let refuse = |why: &str| Err(EngineError::InvalidParameter(format!("sysctl {name:?} is not allowed: {why}")));
        let host = |namespace: &NamespaceChoice| matches!(namespace, NamespaceChoice::Host);
        if name.contains("..") || name.contains('/') {
            return refuse("invalid sysctl name");
        } else if name.starts_with("net.") {
            if host(&namespaces.network) {
                return refuse("the container shares the host's network");
            }
        } else if IPC_SYSCTLS.contains(&name.as_str()) || name.starts_with("fs.mqueue.") {
            if host(&namespaces.ipc) {
                return refuse("the container shares the host's IPC namespace");
            }
        } else if matches!(name.as_str(), "kernel.hostname" | "kernel.domainname") {
            return refuse("use the hostname and domainname settings");
        } else {
            return refuse("the setting would change the host");
        }
    }
    Ok(())
}

/// Returns the system call filter.
pub(crate) fn seccomp(choice: &SeccompChoice, privileged: bool, caps: &[Capability]) -> Result<Option<LinuxSeccomp>> {
    match choice {
        _ if privileged && *choice == SeccompChoice::Default => Ok(None),
        SeccompChoice::Unconfined => Ok(None),
        SeccompChoice::Default => Ok(native_arch().map(|arch| docker_default(caps, arch))),
        SeccompChoice::Profile(text) => {
            let arch = native_arch().ok_or_else(|| {
                EngineError::InvalidParameter("seccomp profile: filters are not supported on this architecture".into())
            })?;
            from_docker(text, caps, arch)
                .map(Some)
                .map_err(|error| EngineError::InvalidParameter(format!("seccomp profile: {error}")))
        }
    }
}

/// Sets `HOME` to the user's home directory, unless it is already set.
pub(crate) fn with_home(env: &[String], user: &ResolvedUser) -> Vec<String> {
    let mut env = env.to_vec();
    if !env.iter().any(|variable| variable.starts_with("HOME=")) {
        env.push(format!("HOME={}", user.home.as_deref().unwrap_or("/")));
    }
    env
}

/// Returns the bounding set for execs in the container.
pub(crate) fn capabilities(security: &hoist_proto::spec::Security) -> Result<Vec<Capability>> {
    caps::bounding(security)
}

#[cfg(test)]
mod tests;
