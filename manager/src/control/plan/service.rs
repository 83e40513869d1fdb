//! Plans which services are created, updated, scaled or stopped, and which are up to date.

use std::collections::{BTreeMap, BTreeSet};

use hoist_convert::DesiredService;
use hoist_proto::{
    id::{NetworkId, ServiceId, VolumeId},
    protocol::Protocol,
    spec::{
        FileContent, FileSources, PlanAction, PullPolicy, RecordMeta, ResourceKind, Route, Service, ServiceLifecycle,
        ServiceMode, ServiceSpec, Task, TaskImage, TaskState, UpdateState, UpdateStatus,
    },
};
use hoist_store::Tables;

use super::{
    ProjectPlanner,
    containers::ContainerSteps,
    existing,
    recreation::{Replacement, renews_volumes, replacement, without_recreating},
    sent_files, undo_data,
};
use crate::{
    control::{ControlError, limits},
    hash::spec_hash,
    protocol_version, revisions, routes,
    tasks::{
        distinguish_release, is_on_one_machine, newest_by_slot,
        release::{has_run, is_step_of_rolled_back, is_unproven, rollback_target},
    },
};

const HTTP_PORT: u16 = 80;
const HTTPS_PORT: u16 = 443;

/// Marks the id of a mounted image among the things that a task is bound to.
pub(super) const MOUNTED_IMAGE_PREFIX: &str = "image ";

/// Plans every service, dependencies first.
pub(super) fn plan(
    planner: &mut ProjectPlanner<'_>,
    networks: &BTreeMap<String, NetworkId>,
    volumes: &BTreeMap<String, VolumeId>,
    files: &BTreeMap<String, String>,
) -> Result<(), ControlError> {
    let mut hashes: BTreeMap<String, String> = BTreeMap::new();
    let mut renewed: BTreeSet<String> = BTreeSet::new();
    let desired = planner.desired;
    let scaled = |wanted: &DesiredService| {
        let mut spec = wanted.spec.clone();
        if spec.follow.is_some() || spec.autoscale.is_some() || spec.task.container.probes.is_some() {
            let what = format!("service {:?} has x-hoist-probe, x-hoist-scale or x-hoist-update, which", wanted.key);
            protocol_version::require(planner.tables, Protocol::RELEASES, &what).map_err(ControlError::Precondition)?;
        }
        if spec.task.container.probes.as_mut().is_some_and(|probes| probes.iter_mut().any(|probe| probe.host.is_some()))
        {
            let what = format!("service {:?} has a probe with a host, which", wanted.key);
            protocol_version::require(planner.tables, Protocol::SAFE_RELEASES, &what)
                .map_err(ControlError::Precondition)?;
        }
        keep_autoscaled_count(planner.tables, &mut spec);
        scale(planner, wanted, &mut spec).map(|()| spec)
    };
    let specs = desired.services.iter().map(scaled).collect::<Result<Vec<_>, _>>()?;
    limits::check_tasks(planner.tables, specs.iter())?;
    undo_data::check(planner.tables, &specs)?;
    for (wanted, mut spec) in desired.services.iter().zip(specs) {
        if is_withdrawn(planner, &spec) {
            continue;
        }

        spec.task.networks = wanted.networks.iter().filter_map(|key| networks.get(key).cloned()).collect();
        spec.task.volumes = wanted.volumes.iter().filter_map(|key| volumes.get(key).cloned()).collect();
        super::volumes::keep_mounted(planner, wanted, &mut spec);
        bind(planner, wanted, &mut spec, files, &hashes);
        sent_files::apply(planner, &wanted.key, &mut spec)?;
        bind_routes(planner, &mut spec, files).map_err(ControlError::Refused)?;
        let steps = planner.planned.plan.steps.len();
        let service = one(planner, wanted, spec);
        let mine = &mut planner.planned.plan.steps[steps..];
        if mine.iter().any(|step| step.action == PlanAction::Recreate) {
            renewed.insert(service.spec.name.clone());
        }
        // The orchestrator restarts these containers itself; the plan only shows it.
        let with = |dependency: &&hoist_proto::spec::ServiceDependency| {
            dependency.restart && renewed.contains(&dependency.service)
        };
        if let Some(dependency) = service.spec.depends_on.iter().find(with) {
            let kept = mine.iter_mut().filter(|step| step.action == PlanAction::Keep);
            for step in kept {
                step.action = PlanAction::Restart;
                step.cause = format!("{} is recreated", dependency.service);
            }
        }
        hashes.insert(wanted.key.clone(), service.spec_hash);
    }
    Ok(())
}

/// Whether this is the `pre_start` step of a failed release that the request does not deploy again, as `scale` does not.
fn is_withdrawn(planner: &ProjectPlanner<'_>, spec: &ServiceSpec) -> bool {
    let there = planner.tables.services().named(&spec.name);
    planner.options.no_recreate && there.is_some_and(|step| is_step_of_rolled_back(planner.tables, step))
}

/// Gives an autoscaled service the number of replicas that it has now, within its new bounds.
pub(super) fn keep_autoscaled_count(tables: &Tables, spec: &mut ServiceSpec) {
    let (Some(policy), ServiceMode::Replicated { replicas }) = (spec.autoscale, &mut spec.mode) else { return };
    if let Some(ServiceMode::Replicated { replicas: now }) =
        tables.services().named(&spec.name).map(|there| there.spec.mode)
    {
        *replicas = now;
    }
    *replicas = (*replicas).min(policy.max).max(policy.min);
}

fn scale(planner: &ProjectPlanner<'_>, wanted: &DesiredService, spec: &mut ServiceSpec) -> Result<(), ControlError> {
    let Some(&count) = planner.options.scale.get(&wanted.key) else { return Ok(()) };
    match &mut spec.mode {
        ServiceMode::Replicated { replicas } => *replicas = count,
        ServiceMode::ReplicatedJob { max_concurrent, total_completions } => {
            (*max_concurrent, *total_completions) = (count, count);
        }
        ServiceMode::Global | ServiceMode::GlobalJob => {
            return Err(ControlError::Conflict(format!(
                "service {:?} is global and cannot be scaled: it has one task on every node",
                wanted.key
            )));
        }
    }
    if count > 1 && spec.compose.as_ref().is_some_and(|origin| origin.container_name.is_some()) {
        return Err(ControlError::Conflict(format!(
            "service {:?} has a container_name and cannot be scaled beyond one container",
            wanted.key
        )));
    }
    Ok(())
}

/// Adds the ids and hashes that the service depends on besides its definition: a change of these recreates it.
fn bind(
    planner: &ProjectPlanner<'_>,
    wanted: &DesiredService,
    spec: &mut ServiceSpec,
    files: &BTreeMap<String, String>,
    hashes: &BTreeMap<String, String>,
) {
    let (mut bound, mut paths) = (Vec::new(), BTreeMap::new());
    for file in &mut spec.task.container.files {
        if let FileContent::Stored(reference) = &mut file.content
            && let Some(id) = files.get(reference)
        {
            paths.extend(planner.known.file_sources.get(reference.as_str()).map(|path| (id.clone(), path.clone())));
            reference.clone_from(id);
            bound.push(id.clone());
        }
    }
    for other in &wanted.bound_to {
        let there = || {
            let name = hoist_convert::service_name(&planner.desired.project, other);
            planner.tables.services().named(&name).map(|service| service.spec_hash.clone())
        };
        bound.extend(hashes.get(other).cloned().or_else(there));
    }
    let mounted = spec.task.container.mounts.iter().filter_map(|mount| planner.known.images.get(mount.image()?));
    bound.extend(mounted.map(|id| format!("{MOUNTED_IMAGE_PREFIX}{id}")));
    spec.task.bound_to = bound;
    // Other nodes use exactly the image that this node has, whether or not it is in a registry.
    let known = planner.known;
    let id = known.images.get(&spec.task.container.image).filter(|id| id.starts_with("sha256:"));
    let many = planner.tables.cluster().is_some_and(|cluster| cluster.pki.is_some());
    spec.task.image = id.zip(known.node.clone()).filter(|_| many).map(|(id, node)| TaskImage { id: id.clone(), node });
    if let Some(kept) = known.kept_images.get(&spec.task.container.image) {
        spec.task.image = Some(kept.clone());
    }
    if many && spec.task.image.is_none() {
        // A leader that does not have the image must not make the service forget which one it runs.
        let before = planner.tables.services().named(&spec.name).map(|there| &there.spec.task);
        let same_name = before.filter(|before| before.container.image == spec.task.container.image);
        spec.task.image = same_name.and_then(|before| before.image.clone());
    }
    // In a cluster, all tasks of a release must have the same content, on whichever node they run.
    let source_node = known.node.clone().filter(|_| !many && !paths.is_empty());
    spec.task.file_sources = source_node.map(|node| Box::new(FileSources { node, paths }));
    let options = planner.options;
    spec.task.replace_unhealthy = options.stack;
    if let Some(origin) = &mut spec.compose {
        origin.inputs.clone_from(&known.inputs);
        origin.swarm_names = options.stack && origin.container_name.is_none() && !is_named_by_others(planner, wanted);
        if let ServiceMode::Replicated { replicas } = wanted.spec.mode {
            origin.replicas_in_file = Some(replicas);
        }
    }
    // The services of one command start in order, whatever it leaves out.
    let is_selected = |name: &String| planner.desired.services.iter().any(|other| other.spec.name == *name);
    for dependency in
        spec.depends_on.iter_mut().filter(|dependency| options.no_deps && is_selected(&dependency.service))
    {
        dependency.own = true;
    }
    spec.start_alone = options.no_deps;
    spec.stop_timeout = options.timeout;
    if let Some(pull) = options.pull {
        spec.task.container.pull = pull;
    }
    if spec.task.container.pull == PullPolicy::Always {
        // The image was already pulled before planning; nodes that lack it fetch it once.
        spec.task.container.pull = PullPolicy::Missing;
    }
}

/// Gives the routes the ids of their secrets and configs, and the image's port if the file names none.
fn bind_routes(
    planner: &ProjectPlanner<'_>,
    spec: &mut ServiceSpec,
    files: &BTreeMap<String, String>,
) -> Result<(), String> {
    let present =
        planner.tables.services().named(&spec.name).and_then(|there| there.spec.all_routes().ok()).unwrap_or_default();
    let exposed = planner.known.exposed_ports.get(&spec.task.container.image).map(Vec::as_slice);

    for route in &mut spec.routes {
        route.change_files(|reference| *reference = files.get(reference).cloned().unwrap_or_default());
        if route.port == 0 {
            route.port = default_port(route, exposed, &present).ok_or_else(|| {
                format!(
                    "the image of service {} exposes several ports; name one in its route, as in {}:8000",
                    spec.name, route.host
                )
            })?;
        }
    }
    routes::prepare(planner.tables, spec)
}

fn default_port(route: &Route, exposed: Option<&[u16]>, present: &[Route]) -> Option<u16> {
    let has_tls = route.protocol.has_tls();
    let usual = if has_tls { HTTPS_PORT } else { HTTP_PORT };

    match exposed {
        // This manager need not have the image of a service that stays as it is.
        None => {
            Some(present.iter().find(|there| there.protocol.has_tls() == has_tls).map_or(usual, |there| there.port))
        }
        Some([] | [HTTP_PORT]) => Some(usual),
        Some([only]) => Some(*only),
        Some(several) => several.contains(&usual).then_some(usual),
    }
}

/// Returns whether another service refers to this one's first container, whose name must then be known in advance.
fn is_named_by_others(planner: &ProjectPlanner<'_>, wanted: &DesiredService) -> bool {
    let link = format!("{}-{}-1:", planner.desired.project, wanted.key);
    planner.desired.services.iter().any(|other| {
        let container = &other.spec.task.container;
        let mut links = container.networks.iter().flat_map(|network| &network.links).chain(&container.links);
        other.bound_to.contains(&wanted.key) || links.any(|text| text.starts_with(&link))
    })
}

pub(super) fn one(planner: &mut ProjectPlanner<'_>, wanted: &DesiredService, mut spec: ServiceSpec) -> Service {
    if let Some(confinement) = &planner.known.confinement {
        spec.task.container.fence = Some(confinement.fence());
    }

    let there = planner.tables.services().named(&spec.name).cloned();
    let running = !planner.options.no_start;
    let Some(there) = there else {
        spec.lifecycle = if running { ServiceLifecycle::Running } else { ServiceLifecycle::Created };
        let mut service = Service {
            id: ServiceId::random(),
            meta: RecordMeta::default(),
            spec_hash: spec_hash(&spec),
            spec,
            previous: None,
            update: None,
            virtual_ips: Vec::new(),
            mesh: None,
        };
        undo_data::continue_history(planner, &mut service);

        let count = slots(service.spec.mode);
        let mut steps = ContainerSteps::new(&service, &wanted.key, count);
        steps.add(1, count, PlanAction::Create, "the service is new");
        planner.planned.plan.steps.extend(steps.finish());
        planner.planned.services.push(service.id.clone());
        planner.planned.writes.services.push(service.clone());
        return service;
    };

    let mut service = (*there).clone();
    spec.task.force_update = there.spec.task.force_update;
    spec.lifecycle = match (running, there.spec.lifecycle) {
        (true, _) | (false, ServiceLifecycle::Running) => ServiceLifecycle::Running,
        (false, _) => ServiceLifecycle::Created,
    };

    let all = newest_by_slot(planner.tables, &there.id);
    let mut vacant = existing::vacant_slots(planner, &there, &spec, &all);
    if !vacant.is_empty() && is_named_by_others(planner, wanted) {
        vacant.clear();
    }
    if let Some(origin) = &mut spec.compose {
        origin.vacant_slots = vacant;
    }
    let (tasks, surplus): (BTreeMap<_, _>, BTreeMap<_, _>) =
        all.into_iter().partition(|(slot, _)| spec.has_slot(*slot, slots(spec.mode)));

    let replacement = match planner.options.no_recreate {
        true => without_recreating(planner, wanted, &there, &mut spec, &tasks),
        false => replacement(planner, wanted, &there, &mut spec, &tasks),
    };
    let pinned = spec.task.image.as_ref().map(|image| &image.id);
    if let Some(image_id) = pinned.or(planner.known.images.get(&spec.task.container.image)).cloned()
        && replacement.kept.is_empty()
        && spec_hash(&spec) != there.spec_hash
    {
        distinguish_release(planner.tables, &there.id, &mut spec, &image_id);
    }

    let hash = spec_hash(&spec);
    let changed = hash != there.spec_hash;
    let replaces_all = changed && replacement.kept.is_empty();
    spec.task.renew_anon_volumes = changed && renews_volumes(planner, wanted, &there.spec, &spec);
    let was_removed = tasks.values().any(|task| planner.known.lacks_container_of(task));
    let adds_containers =
        (was_removed || replacement.kept.len() < slots(spec.mode) as usize) && is_on_one_machine(planner.tables, &spec);
    if (replaces_all || adds_containers) && !running {
        spec.lifecycle = ServiceLifecycle::Created;
    }
    if changed {
        undo_data::note_image(planner, &mut spec);
        if there.previous.is_none() || is_worth_returning_to(planner, &there) {
            service.previous =
                rollback_target(planner.tables, &there, with_exact_image(planner.tables, &there, &tasks));
        }
        service.update = replaces_all.then(|| UpdateStatus {
            state: UpdateState::Updating,
            // The write replaces this by its own time.
            started: there.meta.updated,
            completed: None,
            message: replacement.cause.clone().unwrap_or_default(),
        });
    } else {
        // The containers stay, and with them the engine's policy for their restart.
        spec.task.container.restart = there.spec.task.container.restart;
        if spec.task.image.is_none() && crate::tasks::is_changing_image(&there) {
            spec.task.image.clone_from(&there.spec.task.image);
        }
    }

    let writes = &mut planner.planned.writes;
    for (slot, task) in &tasks {
        match (changed, replacement.kept.contains(slot)) {
            (true, true) => writes.keep.push(task.id.clone()),
            (false, false) => writes.outdated.push(task.id.clone()),
            _ => {}
        }
    }

    service.spec_hash = hash;
    service.spec = spec;
    containers(planner, wanted, &service, &tasks, &replacement);
    for task in surplus.values() {
        let cause = format!("scaled to {}", slots(service.spec.mode));
        planner.step(PlanAction::Remove, ResourceKind::Container, &task.name, Some(&wanted.key), &cause);
    }
    planner.planned.services.push(service.id.clone());
    if service != *there {
        planner.planned.writes.services.push(service.clone());
    }
    service
}

/// A rollback passes over a release that has failed, or that is replaced before any of its tasks has worked.
fn is_worth_returning_to(planner: &ProjectPlanner<'_>, release: &Service) -> bool {
    let mut tasks = planner.tables.tasks_of(&release.id).filter(|task| task.spec_hash == release.spec_hash);

    match release.update.as_ref().map(|update| update.state) {
        Some(UpdateState::Paused) => false,
        Some(UpdateState::Updating) => tasks.any(|task| has_run(task)) && !is_unproven(planner.tables, release),
        _ => true,
    }
}

/// Returns a definition with the id of the image that its tasks run, because a build may have moved the name to another one.
fn with_exact_image(tables: &Tables, service: &Service, tasks: &BTreeMap<u32, &Task>) -> ServiceSpec {
    let mut spec = service.spec.clone();
    spec.task.image = image_of_tasks(tables, service, tasks);
    spec
}

/// Returns the image of a service. If it was deployed on one machine, only its tasks and its revision know the id.
pub(crate) fn exact_image(tables: &Tables, service: &Service) -> Option<TaskImage> {
    image_of_tasks(tables, service, &newest_by_slot(tables, &service.id))
}

fn image_of_tasks(tables: &Tables, service: &Service, tasks: &BTreeMap<u32, &Task>) -> Option<TaskImage> {
    let running = tasks
        .values()
        .find_map(|task| Some(TaskImage { id: task.status.image_id.as_ref()?.to_string(), node: task.node.clone()? }));
    service.spec.task.image.clone().or(running).or_else(|| revisions::present_image(tables, service))
}

pub(super) fn slots(mode: ServiceMode) -> u32 {
    match mode {
        ServiceMode::Replicated { replicas } => replicas,
        ServiceMode::ReplicatedJob { total_completions, .. } => total_completions,
        // The real count is the number of nodes; the plan shows one container for all of them.
        ServiceMode::Global | ServiceMode::GlobalJob => 1,
    }
}

/// Plans the steps of a service's containers.
fn containers(
    planner: &mut ProjectPlanner<'_>,
    wanted: &DesiredService,
    service: &Service,
    tasks: &BTreeMap<u32, &Task>,
    replacement: &Replacement,
) {
    let count = slots(service.spec.mode);
    let running = !planner.options.no_start;
    // A job's completed slot stays completed, unless everything is recreated.
    let job = matches!(service.spec.mode, ServiceMode::ReplicatedJob { .. } | ServiceMode::GlobalJob);
    let missing = if tasks.is_empty() { "it does not exist".to_owned() } else { format!("scaled to {count}") };
    let mut steps = ContainerSteps::new(service, &wanted.key, count);
    for slot in service.spec.slots(count) {
        let Some(task) = tasks.get(&slot) else {
            steps.add(slot, slot, PlanAction::Create, &missing);
            continue;
        };

        let state = task.status.state;
        if !replacement.kept.contains(&slot) {
            steps.add(
                slot,
                slot,
                PlanAction::Recreate,
                replacement.cause.as_deref().unwrap_or("the definition changed"),
            );
        } else if !running
            && service.spec.lifecycle == ServiceLifecycle::Created
            && planner.known.lacks_container_of(task)
        {
            steps.add(slot, slot, PlanAction::Create, "it was removed");
            planner.planned.writes.end.push(task.id.clone());
        } else if running && job && state == TaskState::Complete {
            steps.add(slot, slot, PlanAction::Keep, "it has completed");
        } else if running && state.is_final() || state == TaskState::Rejected {
            let cause = match task.status.exit_code {
                Some(code) if state != TaskState::Shutdown => format!("it exited ({code})"),
                _ => "it is stopped".to_owned(),
            };
            steps.add(slot, slot, PlanAction::Start, &cause);
            if task.desired <= TaskState::Running {
                planner.planned.writes.end.push(task.id.clone());
            }
        } else if running && task.desired < TaskState::Running {
            steps.add(slot, slot, PlanAction::Start, "it was created but not started");
        } else {
            steps.add(slot, slot, PlanAction::Keep, "it is up to date");
        }
    }
    planner.planned.plan.steps.extend(steps.finish());
}
