//! Restricts a non-root user's job to the permissions that the user already has.
//!
//! The container's spec is rebuilt from the settings that are known to be harmless, so that a setting added later is
//! not available here until it has been reviewed. The node that runs the job opens the sources of its mounts with the
//! user's own permissions.

use hoist_proto::spec::{
    ContainerSpec, FileContent, JobRequest, Mount, MountKind, NamespaceMode, NetworkMode, Resources, RunAs,
    SeccompChoice, Security,
};

use crate::control::ControlError;

/// The ulimits that a user can set. Others would give a process priority over those of other users.
pub(in crate::control) const ALLOWED_ULIMITS: [&str; 9] =
    ["core", "cpu", "data", "fsize", "locks", "memlock", "nofile", "nproc", "stack"];
/// The default weight of a container among those that compete for a CPU.
pub(in crate::control) const DEFAULT_CPU_SHARES: u64 = 1024;
/// Log drivers that write to the node's own disk.
pub(in crate::control) const LOCAL_LOG_DRIVERS: [&str; 3] = ["json-file", "local", "none"];

/// Makes a job run as the user who submits it, without any privilege.
///
/// # Errors
/// The error names the first setting that requires root.
pub(super) fn confine(request: &mut JobRequest, user: &str, run_as: &RunAs) -> Result<(), ControlError> {
    if let Some(other) = request.user.as_ref().filter(|other| *other != user) {
        return Err(refused(&format!("a job for {other}")));
    }
    let spec = &mut request.spec;
    if spec.checkpoint.as_ref().is_some_and(|checkpoint| checkpoint.dir.is_some()) {
        return Err(refused("--checkpoint-dir"));
    }
    spec.labels.retain(|name, _| !is_reserved(name));
    let run_as = RunAs { trusted: Vec::new(), ..run_as.clone() };
    spec.container = container(std::mem::take(&mut spec.container), run_as)?;
    // The job is allocated, and charged for, all that its limits let it use.
    let limits = &spec.container.resources;
    spec.each.nano_cpus = spec.each.nano_cpus.max(limits.nano_cpus.unwrap_or(0));
    spec.each.memory = spec.each.memory.max(limits.memory.unwrap_or(0));
    Ok(())
}

fn refused(what: &str) -> ControlError {
    ControlError::Forbidden(format!(
        "{what} needs root, or membership in the group of the daemon's socket: jobs of other users run with their own rights"
    ))
}

/// Returns whether a label is reserved for Hoist's own metadata about a container.
fn is_reserved(name: &str) -> bool {
    name.starts_with("hoist.") || name.starts_with("com.docker.")
}

fn container(given: ContainerSpec, run_as: RunAs) -> Result<ContainerSpec, ControlError> {
    refuse_privileges(&given, &run_as)?;
    let ids = (run_as.uid, run_as.gid);
    let mut files = given.files;
    for file in &mut files {
        if !matches!(file.content, FileContent::Inline(_)) {
            return Err(refused("a secret or config from a file of the node or from the cluster"));
        }
        (file.uid, file.gid) = ids;
        file.mode = file.mode.map(|mode| mode & 0o777);
    }
    for mount in &given.mounts {
        check_mount(mount)?;
    }
    Ok(ContainerSpec {
        image: given.image,
        platform: given.platform,
        pull: given.pull,
        entrypoint: given.entrypoint,
        command: given.command,
        env: given.env,
        working_dir: given.working_dir,
        user: Some(format!("{}:{}", run_as.uid, run_as.gid)),
        hostname: given.hostname,
        domainname: given.domainname,
        labels: given.labels.into_iter().filter(|(name, _)| !is_reserved(name)).collect(),
        tty: given.tty,
        open_stdin: given.open_stdin,
        stdin_once: given.stdin_once,
        stop_signal: given.stop_signal,
        stop_grace_period: given.stop_grace_period,
        healthcheck: given.healthcheck,
        init: given.init,
        read_only: given.read_only,
        mounts: given.mounts,
        files,
        network_mode: given.network_mode,
        dns: given.dns,
        dns_search: given.dns_search,
        dns_options: given.dns_options,
        extra_hosts: given.extra_hosts,
        resources: Resources {
            nano_cpus: given.resources.nano_cpus,
            cpu_shares: given.resources.cpu_shares,
            cpuset_cpus: given.resources.cpuset_cpus,
            memory: given.resources.memory,
            memory_reservation: given.resources.memory_reservation,
            memory_swap: given.resources.memory_swap,
            pids: given.resources.pids,
            device_requests: given.resources.device_requests,
            reserved_nano_cpus: given.resources.reserved_nano_cpus,
            reserved_memory: given.resources.reserved_memory,
            reserved_generic: given.resources.reserved_generic,
            ..Resources::default()
        },
        security: Security { cap_drop: vec!["ALL".into()], no_new_privileges: true, ..Security::default() },
        namespaces: given.namespaces,
        ulimits: given.ulimits,
        shm_size: given.shm_size,
        storage_options: given.storage_options,
        logging: given.logging,
        // NVIDIA's runtime would only give the job devices, which the queue does.
        runtime: given.runtime.filter(|name| name != "nvidia"),
        run_as: Some(run_as),
        ..ContainerSpec::default()
    })
}

/// Reports the first setting that gives a container more privileges than the user has, or access to other users'
/// resources.
fn refuse_privileges(given: &ContainerSpec, run_as: &RunAs) -> Result<(), ControlError> {
    let security = &given.security;
    let resources = &given.resources;
    let namespaces = &given.namespaces;
    let is_own = |mode: &NamespaceMode| matches!(mode, NamespaceMode::Default | NamespaceMode::Private);
    let own_user = |user: &String| {
        let (uid, gid) = user.split_once(':').unwrap_or((user, ""));
        uid == run_as.uid.to_string() && (gid.is_empty() || gid == run_as.gid.to_string())
    };
    let is_own_group =
        |group: &String| group.parse().is_ok_and(|gid: u32| gid == run_as.gid || run_as.groups.contains(&gid));
    let is_limit = |name: &str| ALLOWED_ULIMITS.contains(&name.to_ascii_lowercase().as_str());
    let has_own_networks = matches!(given.network_mode, NetworkMode::Networks | NetworkMode::None | NetworkMode::Host);
    let is_usual = given.networks.iter().all(|network| matches!(network.network.as_str(), "" | "bridge" | "default"));
    let checks = [
        (security.privileged, "--privileged"),
        (!security.cap_add.is_empty(), "--cap-add"),
        (security.seccomp != SeccompChoice::Default, "--security-opt seccomp"),
        (security.apparmor.is_some(), "--security-opt apparmor"),
        (!security.selinux.is_empty(), "--security-opt label"),
        (security.unmasked_paths, "--security-opt systempaths"),
        (security.writable_cgroups == Some(true), "--security-opt writable-cgroups"),
        (given.user.as_ref().is_some_and(|user| !user.is_empty() && !own_user(user)), "--user for another user"),
        (!given.group_add.iter().all(is_own_group), "--group-add for another group"),
        (!given.volumes_from.is_empty(), "--volumes-from"),
        (!given.links.is_empty(), "--link"),
        (!has_own_networks, "another container's network"),
        (!is_usual, "a network by name"),
        (
            !given.ports.is_empty() || given.publish_all,
            "a published port (hoist job run -p forwards it to you instead)",
        ),
        (!resources.devices.is_empty() || !resources.device_cgroup_rules.is_empty(), "--device"),
        (resources.cgroup_parent.as_ref().is_some_and(|parent| !parent.is_empty()), "--cgroup-parent"),
        (resources.cpu_rt_runtime.is_some() || resources.cpu_rt_period.is_some(), "real-time scheduling"),
        (!is_own(&namespaces.pid), "--pid"),
        (!is_own(&namespaces.uts), "--uts"),
        (!is_own(&namespaces.cgroup), "--cgroupns"),
        (matches!(namespaces.ipc, NamespaceMode::Container(_)), "another container's IPC namespace"),
        (!given.sysctls.is_empty(), "--sysctl"),
        (given.ulimits.iter().any(|limit| !is_limit(&limit.name)), "--ulimit of this kind"),
        (given.oom_kill_disable, "--oom-kill-disable"),
        (given.oom_score_adj.is_some_and(|score| score < 0), "a negative --oom-score-adj"),
        (resources.cpu_shares.is_some_and(|shares| shares > DEFAULT_CPU_SHARES), "--cpu-shares above 1024"),
        (given.logging.driver.iter().any(|driver| !LOCAL_LOG_DRIVERS.contains(&driver.as_str())), "this --log-driver"),
        (given.runtime.iter().any(|name| !["", "hoist", "nvidia"].contains(&name.as_str())), "another --runtime"),
        (!given.post_start.is_empty() || !given.pre_stop.is_empty(), "post_start or pre_stop"),
    ];
    match checks.into_iter().find(|(is_given, _)| *is_given) {
        Some((_, what)) => Err(refused(what)),
        None => Ok(()),
    }
}

fn check_mount(mount: &Mount) -> Result<(), ControlError> {
    let source = mount.source.as_deref().unwrap_or_default();
    match mount.kind {
        MountKind::Bind => {
            let propagation = mount.propagation.as_deref().unwrap_or_default();
            if !source.starts_with('/') {
                return Err(ControlError::invalid(format!("mount {source:?}: the path must be absolute")));
            }
            if !matches!(propagation, "" | "private" | "rprivate") {
                return Err(refused(&format!("a mount with propagation {propagation}")));
            }
            if mount.selinux.is_some() {
                return Err(refused("a mount that changes SELinux labels"));
            }
        }
        MountKind::Tmpfs => {
            if let Some(option) = mount.tmpfs_options.iter().find(|option| matches!(option.as_str(), "suid" | "dev")) {
                return Err(refused(&format!("a tmpfs with {option}")));
            }
        }
        MountKind::Volume if source.is_empty() && mount.driver_options.is_empty() => {}
        MountKind::Image => {}
        MountKind::Volume => {
            return Err(refused(&format!("volume {source:?} (mount one of your own directories instead)")));
        }
        MountKind::Npipe | MountKind::Cluster => return Err(refused("a mount of this kind")),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use hoist_proto::spec::{DeviceMapping, JobSpec, Namespaces};

    use super::*;

    fn confined(container: ContainerSpec) -> Result<ContainerSpec, String> {
        let mut request = JobRequest { spec: JobSpec { container, ..JobSpec::default() }, ..JobRequest::default() };
        let run_as = RunAs { uid: 1000, gid: 100, groups: vec![7], trusted: vec!["/etc".into()], ..RunAs::default() };
        confine(&mut request, "ann", &run_as).map_err(|error| error.to_string())?;
        Ok(request.spec.container)
    }

    #[test]
    fn confined_job_has_only_the_submitting_users_privileges() {
        let mount = |kind, source: &str| Mount { kind, source: Some(source.into()), ..Mount::default() };
        let asks = ContainerSpec {
            image: "trainer".into(),
            user: Some("1000".into()),
            group_add: vec!["7".into()],
            mounts: vec![mount(MountKind::Bind, "/home/ann")],
            labels: [("hoist.job.id".into(), "x".into()), ("mine".into(), "y".into())].into(),
            ..ContainerSpec::default()
        };
        let got = confined(asks).unwrap();
        assert_eq!(got.run_as, Some(RunAs { uid: 1000, gid: 100, groups: vec![7], ..RunAs::default() }));
        assert_eq!(
            (got.user.as_deref(), got.security.cap_drop.as_slice()),
            (Some("1000:100"), &["ALL".to_owned()][..])
        );
        assert!(got.security.no_new_privileges && got.mounts.len() == 1);
        assert_eq!(got.labels.into_keys().collect::<Vec<_>>(), ["mine"]);

        let device = DeviceMapping { host: "/dev/sda".into(), ..DeviceMapping::default() };
        let of_host = Namespaces { pid: NamespaceMode::Host, ..Namespaces::default() };
        let wrong = [
            (ContainerSpec { user: Some("0".into()), ..Default::default() }, "--user"),
            (ContainerSpec { user: Some("1000:0".into()), ..Default::default() }, "--user"),
            (ContainerSpec { group_add: vec!["docker".into()], ..Default::default() }, "--group-add"),
            (ContainerSpec { namespaces: of_host, ..Default::default() }, "--pid"),
            (ContainerSpec { mounts: vec![mount(MountKind::Volume, "db")], ..Default::default() }, "volume \"db\""),
            (ContainerSpec { mounts: vec![mount(MountKind::Bind, "hoist:steps")], ..Default::default() }, "absolute"),
            (
                ContainerSpec {
                    resources: Resources { devices: vec![device], ..Resources::default() },
                    ..Default::default()
                },
                "--device",
            ),
            (
                ContainerSpec { security: Security { privileged: true, ..Security::default() }, ..Default::default() },
                "--privileged",
            ),
        ];
        for (container, what) in wrong {
            let error = confined(container).unwrap_err();
            assert!(error.contains(what), "{what}: {error}");
        }
    }
}
