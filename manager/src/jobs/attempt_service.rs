//! The service that stands for one attempt of a job.

use std::path::Path;

use hoist_proto::{
    id::{NetworkId, ServiceId},
    label,
    spec::{
        ContainerSpec, FileContent, Healthcheck, Job, JobBatch, Mount, MountKind, NamespaceMode, NetworkAttachment,
        NetworkMode, Placement, RecordMeta, RestartCondition, Service, ServiceLifecycle, ServiceMode, ServiceRestart,
        ServiceSpec, SessionSpec, TaskSpec,
    },
};

use super::{JOB, site};
use crate::hash;
use crate::placement::partitions::CONSTRAINT_ALTERNATIVE;

/// Variables with which the runtimes of GPU vendors give devices to a container. Only the queue may do that. NVIDIA's
/// takes a missing variable for a request in some images.
const NO_DEVICES_BY_VARIABLE: [&str; 4] =
    ["NVIDIA_VISIBLE_DEVICES=void", "NVIDIA_IMEX_CHANNELS", "AMD_VISIBLE_DEVICES", "HABANA_VISIBLE_DEVICES"];

/// Returns the name of the next attempt's service. Each attempt has a different one, as the last one's containers may
/// still exist.
pub(crate) fn service_name(job: &Job) -> String {
    let attempt = job.status.attempts + 1;
    let label = job.label().replace('_', "-");
    if attempt > 1 { format!("job-{label}-try{attempt}") } else { format!("job-{label}") }
}

/// The reverse of [`service_name`].
pub(super) fn attempt_of(service_name: &str) -> u32 {
    service_name.rsplit_once("-try").and_then(|(_, number)| number.parse().ok()).unwrap_or(1)
}

pub(crate) fn new_service(id: ServiceId, spec: ServiceSpec) -> Service {
    Service {
        id,
        meta: RecordMeta::default(),
        spec_hash: hash::spec_hash(&spec),
        spec,
        previous: None,
        update: None,
        virtual_ips: Vec::new(),
        mesh: None,
    }
}

pub(crate) fn service_spec(
    job: &Job,
    mut container: ContainerSpec,
    name: &str,
    network: Option<(NetworkId, String)>,
) -> ServiceSpec {
    let tasks = job.spec.tasks.max(1);
    for setting in NO_DEVICES_BY_VARIABLE {
        container.env.retain(|variable| variable.split('=').next() != setting.split('=').next());
        container.env.push(setting.to_owned());
    }
    if container.run_as.is_some() {
        // The image's values are about the image's user. The node sets the home directory.
        for variable in [format!("USER={}", job.user), format!("LOGNAME={}", job.user), "HOME".to_owned()] {
            site::set_default_variable(&mut container, variable);
        }
    }
    // Do not store a script here again: it may be long, and the tasks' own specs contain it.
    container.files.iter_mut().for_each(|file| file.content = FileContent::default());
    let each = &job.spec.each;
    let resources = &mut container.resources;
    if each.nano_cpus > 0 {
        resources.nano_cpus = resources.nano_cpus.filter(|limit| *limit > 0).or(Some(each.nano_cpus));
        resources.reserved_nano_cpus = Some(each.nano_cpus);
    }
    if each.memory > 0 {
        resources.memory = resources.memory.filter(|limit| *limit > 0).or(Some(each.memory));
        resources.reserved_memory = Some(each.memory);
    }
    // The queue's picks refer to these requests by index.
    resources.device_requests = each.all_requests();
    let mut networks = Vec::new();
    if let Some((id, network)) = network {
        container.networks.push(NetworkAttachment { network, ..NetworkAttachment::default() });
        networks.push(id);
    }
    if job.spec.batch.is_some() {
        prepare_script(&mut container);
    }
    let mut labels = job.spec.labels.clone();
    labels.insert(JOB.into(), job.id.to_string());
    labels.insert(hoist_proto::label::JOB_NUMBER.into(), job.label());
    labels.insert(hoist_proto::label::JOB_USER.into(), job.user.clone());
    if job.spec.session.is_some() {
        labels.insert(label::SESSION.into(), job.spec.name.clone());
        prepare_session(&mut container, &job.spec.name);
    }
    container.labels.extend(labels.clone());
    // The queue has chosen the nodes; a service has no constraints with alternatives.
    let constraints =
        job.spec.constraints.iter().filter(|text| !text.contains(CONSTRAINT_ALTERNATIVE)).cloned().collect();
    let code_image = job.spec.code.as_ref().and_then(|code| Some((code.snapshot.name.clone(), code.image.clone()?)));
    ServiceSpec {
        name: name.to_owned(),
        labels,
        mode: ServiceMode::ReplicatedJob { max_concurrent: 0, total_completions: tasks },
        // A session starts once its container has its files.
        lifecycle: if job.spec.session.is_some() { ServiceLifecycle::Created } else { ServiceLifecycle::Running },
        task: TaskSpec {
            container,
            restart: Some(ServiceRestart { condition: RestartCondition::None, ..ServiceRestart::default() }),
            placement: Placement { constraints, ..Placement::default() },
            networks,
            stop_timeout: job.spec.grace,
            image: job.spec.image.clone(),
            mount_images: code_image.into_iter().collect(),
            registry_auth: job.spec.registry_auth.clone(),
            ..TaskSpec::default()
        },
        ..ServiceSpec::default()
    }
}

/// Mounts the helper binary that starts a session's shells. Without a command, it is also the first process.
fn prepare_session(container: &mut ContainerSpec, name: &str) {
    container.mounts.push(Mount {
        kind: MountKind::Bind,
        source: Some(JobBatch::HELPER_MOUNT_SOURCE.to_owned()),
        target: SessionSpec::HELPER.to_owned(),
        read_only: true,
        ..Mount::default()
    });
    if [&container.entrypoint, &container.command].iter().all(|words| words.as_ref().is_none_or(Vec::is_empty)) {
        container.entrypoint = Some(vec![SessionSpec::HELPER.to_owned(), "wait".to_owned()]);
        // The image's check is about its own command, and would count as activity.
        container
            .healthcheck
            .get_or_insert_with(|| Healthcheck { test: vec!["NONE".into()], ..Healthcheck::default() });
    }
    if container.network_mode != NetworkMode::Host && container.namespaces.uts != NamespaceMode::Host {
        container.hostname.get_or_insert_with(|| name.to_owned());
    }
    container.env.push(format!("HOIST_SESSION={name}"));
    container.env.extend(container.working_dir.as_ref().map(|dir| format!("HOIST_SESSION_DIR={dir}")));
}

/// Mounts the helper binary that runs the script and its steps. If the job mounts a directory such as the machine's
/// `/usr`, the helper is mounted elsewhere, because nothing may be created in that directory.
fn prepare_script(container: &mut ContainerSpec) {
    let usual = Path::new(JobBatch::HELPER_DIR).join(JobBatch::HELPER_NAMES[0]);
    let is_hidden = container
        .mounts
        .iter()
        .any(|mount| mount.target != "/" && usual.starts_with(mount.target.trim_end_matches('/')));
    let dir = match is_hidden {
        _ if site::has_node_files(container) => JobBatch::NODE_HELPER_DIR,
        true => JobBatch::HELPER_FALLBACK_DIR,
        false => JobBatch::HELPER_DIR,
    };
    let first = container.command.as_mut().and_then(|command| command.first_mut());
    if let Some(first) = first.filter(|first| Path::new(first) == usual) {
        *first = format!("{dir}/{}", JobBatch::HELPER_NAMES[0]);
    }
    container.mounts.extend(JobBatch::HELPER_NAMES.iter().map(|name| Mount {
        kind: MountKind::Bind,
        source: Some(JobBatch::HELPER_MOUNT_SOURCE.to_owned()),
        target: format!("{dir}/{name}"),
        read_only: true,
        ..Mount::default()
    }));
}
