//! The settings of a container.

use std::collections::BTreeMap;

use hoist_proto::{
    label,
    spec::{
        BackupPolicy, ContainerSpec, DeviceRequest, ExclusiveTasks, FileContent, FileMount, LifecycleHook, Logging,
        Mount, MountKind, NamespaceMode, Namespaces, NetworkAttachment, NetworkMode, PlacementStrategy, PortRange,
        PortSpec, RebalancePolicy, ResourceKind, Resources, Route, SeccompChoice, Security, SentFiles, Ulimit,
        VolumeMove, VolumePolicy,
    },
};

use super::Review;
use crate::{
    control::jobs::{ALLOWED_ULIMITS, DEFAULT_CPU_SHARES, LOCAL_LOG_DRIVERS},
    revisions,
};

/// Docker's defaults, which `cap_add` may bring back after `cap_drop: [ALL]`.
const DEFAULT_CAPABILITIES: [&str; 14] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "NET_RAW",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];

/// Hoist's labels that are settings, or that the conversion of a compose file adds.
const OPEN_LABELS: [&str; 10] = [
    Route::LABEL,
    VolumeMove::LABEL,
    PlacementStrategy::PLACEMENT_LABEL,
    RebalancePolicy::REBALANCE_LABEL,
    VolumePolicy::VOLUMES_LABEL,
    ExclusiveTasks::EXCLUSIVE_LABEL,
    label::COMPOSE_2_CONFIG_HASH,
    label::PRE_START_OF,
    label::STACK_IMAGE,
    "hoist.pre_start.definition",
];

fn capability(name: &str) -> String {
    name.to_ascii_uppercase().trim_start_matches("CAP_").to_owned()
}

/// Returns how many GPUs a request is for; `None` if it is for all of them, or may be for other devices.
pub(super) fn gpus_in(request: &DeviceRequest) -> Option<u64> {
    let DeviceRequest { driver, count, device_ids, capabilities, options: _ } = request;

    let names_gpus = !capabilities.is_empty() && capabilities.iter().all(|all| all.iter().any(|one| one == "gpu"));
    let is_for_gpus = match driver.as_deref().unwrap_or_default() {
        "gpu" | "nvidia" | "amd" => names_gpus || capabilities.is_empty(),
        "" => names_gpus,
        _ => false,
    };
    // An id may be a full name of any device, or stand for several.
    let is_one = |id: &String| id.parse::<u32>().is_ok() || id.starts_with("GPU-") && !id.contains([',', '=']);
    if !is_for_gpus || !device_ids.iter().all(is_one) {
        return None;
    }

    let by_id = device_ids.len() as u64;
    let counted = u64::try_from(count.unwrap_or(0)).ok()?;
    Some(by_id.max(counted)).filter(|gpus| *gpus > 0)
}

impl Review<'_> {
    /// Checks all but the image's name and the labels, which say nothing about a container that exists.
    pub(super) fn container(&mut self, spec: &ContainerSpec) {
        let ContainerSpec {
            // What only concerns the container's own processes and files.
            name: _,
            image: _,
            labels: _,
            platform: _,
            pull: _,
            entrypoint: _,
            command: _,
            env: _,
            working_dir: _,
            user: _,
            group_add: _,
            hostname: _,
            domainname: _,
            tty: _,
            open_stdin: _,
            stdin_once: _,
            stop_signal: _,
            stop_grace_period: _,
            healthcheck: _,
            probes: _,
            init: _,
            restart: _,
            auto_remove: _,
            read_only: _,
            expose: _,
            dns: _,
            dns_search: _,
            dns_options: _,
            extra_hosts: _,
            shm_size: _,
            storage_options: _,
            noted: _,
            fence: _,
            // What may reach the node, or others on it.
            annotations,
            mounts,
            volumes_from,
            files,
            network_mode,
            networks,
            ports,
            publish_all,
            links,
            resources,
            security,
            namespaces,
            sysctls,
            ulimits,
            oom_kill_disable,
            oom_score_adj,
            logging: Logging { driver: log_driver, options: _ },
            runtime,
            post_start,
            pre_stop,
            run_as,
            isolation,
        } = spec;

        self.security(security);
        self.namespaces(namespaces);
        self.resources(resources);
        self.ulimits(ulimits);
        self.networking(network_mode, networks);

        mounts.iter().for_each(|mount| self.mount(mount));
        files.iter().for_each(|file| self.file(file));
        ports.iter().for_each(|port| self.port(port));
        for other in volumes_from.iter().chain(links) {
            self.other_container(other.split(':').next().unwrap_or(other));
        }
        for LifecycleHook { privileged, command: _, user: _, working_dir: _, env: _ } in
            post_start.iter().chain(pre_stop)
        {
            self.needs_trust_if(*privileged, "a privileged hook");
        }

        // Only those of the container's own network and IPC namespaces.
        let is_own = |name: &&String| {
            ["net.", "kernel.shm", "kernel.msg", "kernel.sem"].iter().any(|start| name.starts_with(start))
        };
        for name in sysctls.keys().filter(|name| !is_own(name) || name.contains('/') || name.contains("..")) {
            self.needs_trust_if(true, &format!("sysctl {name}"));
        }
        if let Some(driver) = log_driver.as_deref().filter(|driver| !LOCAL_LOG_DRIVERS.contains(driver)) {
            self.needs_trust_if(true, &format!("the logging driver {driver}"));
        }

        self.needs_trust_if(runtime.iter().any(|name| !["", "hoist"].contains(&name.as_str())), "another runtime");
        self.needs_trust_if(!annotations.is_empty(), "annotations");
        self.needs_trust_if(*publish_all, "publishing all ports");
        self.needs_trust_if(*oom_kill_disable, "oom_kill_disable");
        self.needs_trust_if(oom_score_adj.is_some_and(|score| score < 0), "a negative oom_score_adj");
        self.needs_trust_if(run_as.is_some() || isolation.is_some(), "a setting of the queue's jobs");
    }

    pub(super) fn images(&mut self, spec: &ContainerSpec) {
        for name in std::iter::once(spec.image.as_str()).chain(spec.mounts.iter().filter_map(Mount::image)) {
            if let Err(refusal) = self.confinement.check_image_name(name)
                && !self.has_sent_files(name)
            {
                self.refuse(refusal);
            }
        }
    }

    /// Returns whether an admin has sent these files for the project. Their name does not say so.
    fn has_sent_files(&self, image: &str) -> bool {
        let specs = self.services_before().chain(revisions::restorable(self.tables, &self.confinement.project));
        let mut mounted = specs.flat_map(|spec| &spec.task.container.mounts).filter_map(Mount::image);
        image.starts_with(SentFiles::REPOSITORY) && mounted.any(|name| name == image)
    }

    pub(super) fn labels(&mut self, labels: &BTreeMap<String, String>) {
        for (key, value) in labels {
            let is_open = match key.as_str() {
                label::PROJECT | label::STACK => *value == self.confinement.project,
                key if key.starts_with("com.docker.compose.") || key.starts_with(BackupPolicy::LABEL_PREFIX) => true,
                key => OPEN_LABELS.contains(&key) || !key.starts_with("hoist.") && !key.starts_with("com.docker."),
            };
            self.needs_trust_if(!is_open, &format!("the reserved label {key}"));
        }
    }

    fn security(&mut self, security: &Security) {
        let Security {
            cap_drop: _,
            no_new_privileges: _,
            privileged,
            cap_add,
            seccomp,
            apparmor,
            selinux,
            unmasked_paths,
            writable_cgroups,
            masked_paths,
            readonly_paths,
        } = security;

        self.needs_trust_if(*privileged, "privileged");
        self.needs_trust_if(*seccomp != SeccompChoice::Default, "security_opt seccomp");
        self.needs_trust_if(apparmor.is_some(), "security_opt apparmor");
        self.needs_trust_if(!selinux.is_empty(), "security_opt label");
        self.needs_trust_if(
            *unmasked_paths || masked_paths.is_some() || readonly_paths.is_some(),
            "security_opt systempaths",
        );
        self.needs_trust_if(*writable_cgroups == Some(true), "security_opt writable-cgroups");

        for name in cap_add.iter().map(|name| capability(name)) {
            let is_listed = self.confinement.limits.capabilities.iter().any(|listed| capability(listed) == name);
            if !is_listed && !DEFAULT_CAPABILITIES.contains(&name.as_str()) {
                self.needs_listing(&format!("cap_add {name}"), "capabilities", &name);
            }
        }
    }

    fn namespaces(&mut self, Namespaces { pid, ipc, uts, cgroup, user }: &Namespaces) {
        for (key, mode) in [("pid", pid), ("ipc", ipc), ("uts", uts), ("cgroup", cgroup), ("userns_mode", user)] {
            match mode {
                NamespaceMode::Default | NamespaceMode::Private | NamespaceMode::Shareable | NamespaceMode::None => {}
                NamespaceMode::Host => self.needs_trust_if(true, &format!("{key}: host")),
                NamespaceMode::Container(other) => self.other_container(other),
            }
        }
    }

    pub(super) fn resources(&mut self, resources: &Resources) {
        let Resources {
            // What only limits the container, or reserves what any container may use.
            nano_cpus: _,
            cpu_period: _,
            cpu_quota: _,
            cpuset_cpus: _,
            cpuset_mems: _,
            memory: _,
            memory_reservation: _,
            memory_swap: _,
            memory_swappiness: _,
            pids: _,
            reserved_nano_cpus: _,
            reserved_memory: _,
            // What takes precedence over others, or names something of the node.
            cpu_shares,
            cpu_rt_runtime,
            cpu_rt_period,
            blkio_weight,
            blkio_weight_device,
            device_read_bps,
            device_write_bps,
            device_read_iops,
            device_write_iops,
            cgroup_parent,
            devices,
            device_cgroup_rules,
            device_requests: _,
            reserved_generic: _,
        } = resources;

        let rates = [device_read_bps, device_write_bps, device_read_iops, device_write_iops];
        let has_blkio =
            blkio_weight.is_some() || !blkio_weight_device.is_empty() || rates.iter().any(|rate| !rate.is_empty());
        self.needs_trust_if(has_blkio, "blkio_config");
        self.needs_trust_if(cpu_shares.is_some_and(|shares| shares > DEFAULT_CPU_SHARES), "cpu_shares above 1024");
        self.needs_trust_if(cpu_rt_runtime.is_some() || cpu_rt_period.is_some(), "real-time scheduling");
        self.needs_trust_if(cgroup_parent.as_ref().is_some_and(|parent| !parent.is_empty()), "cgroup_parent");
        self.needs_trust_if(!devices.is_empty(), "devices");
        self.needs_trust_if(!device_cgroup_rules.is_empty(), "device_cgroup_rules");

        for request in resources.all_requests().iter().filter(|request| gpus_in(request).is_none()) {
            let what =
                format!("the request for {} (devices other than a count of GPUs within gpus: N)", request.describe());
            self.needs_trust_if(true, &what);
        }
    }

    pub(super) fn ulimits(&mut self, ulimits: &[Ulimit]) {
        for limit in ulimits {
            let is_allowed = ALLOWED_ULIMITS.contains(&limit.name.to_ascii_lowercase().as_str());
            self.needs_trust_if(!is_allowed, &format!("ulimit {}", limit.name));
        }
    }

    fn networking(&mut self, mode: &NetworkMode, networks: &[NetworkAttachment]) {
        match mode {
            NetworkMode::None => {}
            NetworkMode::Host => self.needs_trust_if(true, "network_mode: host"),
            NetworkMode::Container(other) => self.other_container(other),
            // All containers that name no network meet there.
            NetworkMode::Networks if networks.is_empty() => self.used_object(ResourceKind::Network, "bridge"),
            NetworkMode::Networks => {}
        }

        for attachment in networks {
            let NetworkAttachment {
                aliases: _,
                links: _,
                ipv4: _,
                ipv6: _,
                link_local: _,
                mac: _,
                interface_name: _,
                priority: _,
                gateway_priority: _,
                network,
                driver_options,
            } = attachment;

            self.needs_trust_if(network == "host", "the network host");
            self.needs_trust_if(!driver_options.is_empty(), &format!("driver_opts on network {network}"));
            self.used_object(ResourceKind::Network, network);
        }
    }

    fn mount(&mut self, mount: &Mount) {
        let Mount {
            target: _,
            create_host_path: _,
            no_copy: _,
            subpath: _,
            tmpfs_size: _,
            tmpfs_mode: _,
            kind,
            source,
            read_only,
            propagation,
            recursive,
            selinux,
            driver,
            driver_options,
            labels,
            tmpfs_options,
        } = mount;
        let source = source.as_deref().unwrap_or_default();

        let is_private = matches!(propagation.as_deref(), None | Some("" | "private" | "rprivate"));
        self.needs_trust_if(!is_private, "the propagation of a mount");
        self.needs_trust_if(driver.as_deref().is_some_and(|name| !["", "local"].contains(&name)), "a volume driver");
        self.needs_trust_if(!driver_options.is_empty(), &format!("driver_opts of volume {source}"));
        for option in tmpfs_options.iter().filter(|option| option.split(',').any(|word| matches!(word, "suid" | "dev")))
        {
            self.needs_trust_if(true, &format!("a tmpfs with {option}"));
        }
        self.labels(labels);

        // Relabeling changes the files, and so does a writable mount below a read-only one.
        let is_written = !read_only || selinux.is_some() || recursive.as_deref() == Some("writable");
        match kind {
            MountKind::Bind if !self.confinement.limits.allows_mount(source, is_written) => {
                // Nobody must be advised to list this one.
                if source.ends_with("/hoist.sock") || source.ends_with("/docker.sock") {
                    return self
                        .needs_trust_if(true, &format!("the daemon's socket {source}, as with use_api_socket,"));
                }
                self.needs_listing(&format!("mounting the node's path {source}"), "mounts", source);
            }
            MountKind::Volume if !source.is_empty() => self.used_object(ResourceKind::Volume, source),
            MountKind::Bind | MountKind::Volume | MountKind::Tmpfs | MountKind::Image => {}
            MountKind::Npipe | MountKind::Cluster => self.needs_trust_if(true, "a mount of this type"),
        }
    }

    fn file(&mut self, file: &FileMount) {
        let FileMount { target: _, uid: _, gid: _, mode: _, sharing: _, secret: _, source, content } = file;

        match content {
            FileContent::Inline(_) => {}
            FileContent::HostPath(path) => self.needs_trust_if(true, &format!("{source} from the node's file {path}")),
            FileContent::Stored(id) => self.stored_file(id),
        }
    }

    fn port(&mut self, port: &PortSpec) {
        let PortSpec { host_ip: _, protocol: _, mode: _, name: _, app_protocol: _, host_port, container_port } = port;

        let Some((first, last)) = host_port.filter(|(first, _)| *first > 0) else {
            let what = format!("publishing port {} on a random port", container_port.0);
            return self.refuse(self.confinement.needs_change(&what, "publish it on one that is listed under ports"));
        };

        let listed = &self.confinement.limits.ports;
        if !(first..=last).all(|port| listed.iter().any(|range| (range.first..=range.last).contains(&port))) {
            let range = PortRange { first, last }.to_string();
            self.needs_listing(&format!("publishing port {range}"), "ports", &range);
        }
    }
}
