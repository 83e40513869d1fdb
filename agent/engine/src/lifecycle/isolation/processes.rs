//! Gives a job's processes CPUs and ids that the other jobs do not use.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use hoist_device::Assigned;
use hoist_proto::spec::{ContainerSpec, MountKind, NamespaceMode, NetworkMode};
use hoist_runtime::launch::annotations;
use hoist_toolbox::blocking;
use oci_spec::runtime::Spec;

use crate::container::{ContainerHandle, CpuBinding, JobShare, ShareRequest, cpus_near, parse_cpu_list};
use crate::inner::EngineInner;
use crate::model::EffectiveConfig;
use crate::record::ContainerRecord;
use crate::spec::cgroup_cpus;

/// Programs that expect to be process 1, and do their work in children.
const INIT_PROGRAMS: [&str; 9] =
    ["hoist-batch", "hoist-session", "init", "systemd", "tini", "dumb-init", "docker-init", "catatonit", "s6-svscan"];
const NANOS_PER_THOUSANDTH: u64 = 1_000_000;

/// Returns whether a job's command must not be process 1, because other jobs can see the names that it makes from its id.
pub(in crate::lifecycle) fn needs_init(spec: &ContainerSpec, config: &EffectiveConfig) -> bool {
    let shares_names = spec.mounts.iter().any(|mount| mount.kind != MountKind::Tmpfs && !mount.read_only)
        || !spec.volumes_from.is_empty()
        || spec.run_as.as_ref().is_some_and(|run_as| run_as.node_files || run_as.home.is_some())
        || spec.namespaces.ipc == NamespaceMode::Host
        || spec.network_mode == NetworkMode::Host;

    spec.isolation.is_some() && shares_names && !INIT_PROGRAMS.contains(&super::first_program(config))
}

impl EngineInner {
    /// Chooses the CPUs and process ids of a job that already has its devices, and adds them to its OCI spec.
    pub(in crate::lifecycle) async fn claim_share(self: &Arc<Self>, handle: &Arc<ContainerHandle>, oci: &mut Spec) {
        let record = handle.record();
        let Some(pid_position) = record.spec.isolation.as_ref().map(|isolation| isolation.pid_position) else { return };

        let engine = self.clone();
        let run_dir = handle.run_dir.clone();
        let devices = handle.cell().state.devices.clone();
        let claim = move || {
            let resources = &record.spec.resources;
            let allowed = cgroup_cpus(&engine.options.cgroup_parent);
            let request = ShareRequest {
                amount: resources
                    .nano_cpus
                    .max(resources.reserved_nano_cpus)
                    .unwrap_or(0)
                    .div_ceil(NANOS_PER_THOUSANDTH),
                near: engine.cpus_near_devices(&devices),
                binding: engine.cpu_binding(&record, allowed.is_some()),
                pid_position,
            };
            engine.job_shares.claim(&run_dir, request, allowed.as_deref())
        };

        add_to_spec(&blocking(claim).await, oci);
    }

    pub(in crate::lifecycle) async fn confirm_share(&self, handle: &ContainerHandle) {
        let shares = self.job_shares.clone();
        if_isolated(handle, move |run_dir| shares.confirm(run_dir)).await;
    }

    pub(in crate::lifecycle) async fn adopt_share(&self, handle: &ContainerHandle) {
        let shares = self.job_shares.clone();
        let parent = self.options.cgroup_parent.clone();
        if_isolated(handle, move |run_dir| shares.adopt(run_dir, cgroup_cpus(&parent).as_deref())).await;
    }

    pub(in crate::lifecycle) async fn release_share(&self, handle: &ContainerHandle) {
        let shares = self.job_shares.clone();
        if_isolated(handle, move |run_dir| shares.release(run_dir)).await;
    }

    fn cpu_binding(&self, record: &ContainerRecord, has_controller: bool) -> CpuBinding {
        let resources = &record.spec.resources;
        // Another parent may have other controllers and CPUs.
        let has_usual_parent = resources.cgroup_parent.as_deref().is_none_or(str::is_empty);

        match resources.cpuset_cpus.as_deref().filter(|list| !list.is_empty()) {
            Some(list) => CpuBinding::Named(parse_cpu_list(list)),
            None if has_controller && has_usual_parent => CpuBinding::Cgroup(self.cgroup_path(record)),
            None => CpuBinding::Affinity,
        }
    }

    fn cpus_near_devices(&self, assigned: &[Assigned]) -> BTreeSet<usize> {
        let near = |one: &Assigned| {
            let inventory = self.options.devices.inventory();
            let kind = inventory.kinds.iter().find(|kind| kind.name == one.kind)?;
            let facts = &kind.devices.iter().find(|device| device.name == one.name)?.facts;
            Some(cpus_near(Path::new("/sys"), &facts.pci, facts.numa))
        };

        assigned.iter().filter_map(near).flatten().collect()
    }
}

/// Runs blocking work with the run directory of a job's container; does nothing for other containers.
async fn if_isolated(handle: &ContainerHandle, work: impl FnOnce(&Path) + Send + 'static) {
    if handle.record().spec.isolation.is_some() {
        let run_dir = handle.run_dir.clone();
        blocking(move || work(&run_dir)).await;
    }
}

fn add_to_spec(share: &JobShare, oci: &mut Spec) {
    let settings = oci.annotations_mut().get_or_insert_default();
    settings.insert(annotations::PID_POSITION.into(), share.request.pid_position.to_string());
    settings.extend(share.affinity().map(|cpus| (annotations::CPU_AFFINITY.into(), cpus)));

    if let (CpuBinding::Cgroup(_), Some(linux)) = (&share.request.binding, oci.linux_mut()) {
        linux.resources_mut().get_or_insert_default().cpu_mut().get_or_insert_default().set_cpus(share.cpu_list());
    }
}
