//! Queries about a service's definition.

use std::time::Duration;

use hoist_proto::clock::Timestamp;
use hoist_proto::id::ServiceId;
use hoist_proto::spec::{
    Availability, ExclusiveTasks, FailureAction, FileContent, FileMount, PortSpec, Service, ServiceLifecycle,
    ServiceSpec, Task, TaskSpec, TaskState, UpdateConfig, UpdateOrder, UpdateState, UpdateStatus,
};
use hoist_store::Tables;

use super::{deployed_image, is_exclusive, newest_by_slot, release};
use crate::{claims, hash::spec_hash, networks::is_cluster};

/// How long a container has to run at least before an update that nobody watches counts as successful.
const MIN_UPDATE_MONITOR: Duration = Duration::from_secs(10);

/// Whether a service is run as Compose would run it: it belongs to a project, and not to a cluster or a stack.
pub(crate) fn is_on_one_machine(tables: &Tables, spec: &ServiceSpec) -> bool {
    spec.compose.is_some() && !spec.task.is_stack() && !is_cluster(tables)
}

/// Returns how the service's tasks are replaced now. A rollback without settings of its own uses those for updates.
pub(crate) fn update_config(service: &Service) -> UpdateConfig {
    let rolling_back = service.update.as_ref().is_some_and(|update| update.state == UpdateState::RollbackStarted);
    let chosen = service.spec.rollback.as_ref().filter(|_| rolling_back).or(service.spec.update.as_ref());
    let for_routes = if rolling_back { UpdateConfig::rollback_for_routes() } else { UpdateConfig::for_routes() };
    let chosen = chosen.cloned().or(release::is_routed(service).then_some(for_routes));
    // Containers that are only created never take over, so an update must not wait for that.
    let chosen = chosen.filter(|_| service.spec.lifecycle != ServiceLifecycle::Created);

    // Without `update_config` and routes, all tasks are replaced together, as Compose does.
    let config = chosen.unwrap_or(UpdateConfig { parallelism: 0, monitor: Duration::ZERO, ..UpdateConfig::default() });
    if undoes_data(service) { with_rollback(config) } else { config }
}

/// Whether the orchestrator decides what follows from a failed update. Otherwise that is left to the command.
pub(crate) fn has_own_update(service: &Service) -> bool {
    let is_served = release::is_routed(service) && service.spec.lifecycle == ServiceLifecycle::Running;
    service.spec.update.is_some() || is_served || undoes_data(service)
}

/// Whether a task's successor may run while the task does.
pub(crate) fn can_overlap(tables: &Tables, service: &Service, task: &Task) -> bool {
    update_config(service).order == UpdateOrder::StartFirst
        && !is_exclusive(tables, task)
        && why_stops_first(tables, service, task).is_none()
        // A replica in the queue has one allocation.
        && task.spec.queue.is_none()
}

pub(crate) fn with_rollback(config: UpdateConfig) -> UpdateConfig {
    UpdateConfig { failure_action: FailureAction::Rollback, monitor: config.monitor.max(MIN_UPDATE_MONITOR), ..config }
}

/// Returns why a task has to stop before its successor starts, although its service asks for `start-first`.
pub(crate) fn why_stops_first(tables: &Tables, service: &Service, task: &Task) -> Option<String> {
    if let Some(data) = claims::writes_alone(tables, service, task) {
        return Some(format!(
            "two containers would write to its {data} (if that is safe: label {}=false)",
            ExclusiveTasks::EXCLUSIVE_LABEL
        ));
    }
    if release::is_on_replaced_network(tables, task) {
        return Some("its network is recreated".to_owned());
    }
    if let Some(why) = release::why_runs_alone(tables, service, task) {
        return Some(why.to_owned());
    }
    if is_cluster(tables) {
        return None;
    }

    // Of a range for a single port of the container, the successor takes another.
    let fixed = |port: &PortSpec| {
        let is_range = port.container_port.0 != port.container_port.1;
        port.host_port.filter(|(first, last)| (first == last || is_range) && *first != 0)
    };
    let is_kept = |port: &&PortSpec| service.spec.task.container.ports.iter().any(|new| fixed(new) == fixed(port));
    let (port, _) = task.spec.container.ports.iter().filter(is_kept).find_map(fixed)?;
    Some(format!("only one container can publish port {port}"))
}

/// Whether the service has `undo_data`, and its last change has brought another image.
pub(crate) fn undoes_data(service: &Service) -> bool {
    let (spec, task) = (&service.spec, &service.spec.task);
    let differs = |before: &TaskSpec| match (&before.image, &task.image) {
        (Some(before), Some(now)) => before.id != now.id,
        _ => before.container.image != task.container.image,
    };
    spec.follow.as_ref().is_some_and(|policy| policy.undoes_data)
        && service.previous.as_ref().is_some_and(|previous| differs(&previous.task))
}

/// Whether an update is in progress whose failure would restore the volumes.
pub(crate) fn is_changing_image(service: &Service) -> bool {
    undoes_data(service) && service.update.as_ref().is_some_and(|update| update.state == UpdateState::Updating)
}

/// Changes the digest of a new definition if a task with another image has it, and would pass for up to date. A digest does
/// not cover the image's id, and a release that is being rolled back may have had the same settings.
pub(crate) fn distinguish_release(tables: &Tables, service: &ServiceId, spec: &mut ServiceSpec, image_id: &str) {
    let has_other_image = |task: &Task| {
        let pinned = task.spec.image.as_ref().map(|image| image.id.as_str());
        pinned.or(deployed_image::image_of(task)).is_some_and(|id| id != image_id)
    };
    let wanted = tables.tasks_of(service).filter(|task| task.desired <= TaskState::Running).map(AsRef::as_ref);
    let continued = wanted.chain(newest_by_slot(tables, service).into_values());
    let taken: Vec<_> = continued.filter(|task| has_other_image(task)).map(|task| &task.spec_hash).collect();

    while taken.iter().any(|hash| **hash == spec_hash(spec)) {
        spec.task.force_update += 1;
    }
}

/// Returns the service as it begins to return to an earlier definition.
pub(crate) fn rolled_back(service: &Service, previous: ServiceSpec, now: Timestamp, why: String) -> Service {
    let update = UpdateStatus { state: UpdateState::RollbackStarted, started: now, completed: None, message: why };
    let mut previous = previous.with_backups_of(&service.spec).with_credentials_of(&service.spec);
    super::protection::keep_protection(&mut previous.routes, &service.spec.routes);
    for id in replaced_files(&previous.task, &service.spec.task) {
        use_stored_copy(&mut previous, &id);
    }

    Service { spec_hash: spec_hash(&previous), spec: previous, previous: None, update: Some(update), ..service.clone() }
}

/// Returns the ids of the secrets and configs whose files on one machine now have the content of a later release.
fn replaced_files(earlier: &TaskSpec, later: &TaskSpec) -> Vec<String> {
    let (Some(earlier), Some(later)) = (&earlier.file_sources, &later.file_sources) else { return Vec::new() };
    let dropped = earlier.paths.iter().filter(|(id, _)| !later.paths.contains_key(*id));
    dropped.filter(|(_, path)| later.paths.values().any(|other| other == *path)).map(|(id, _)| id.clone()).collect()
}

/// Makes a service mount the stored content of a secret or config in place of the user's file.
pub(crate) fn use_stored_copy(spec: &mut ServiceSpec, id: &str) {
    if let Some(sources) = &mut spec.task.file_sources {
        sources.paths.remove(id);
    }
    // This changes the digest, so the next `up` returns to the file.
    spec.task.bound_to.push(format!("stored copy {id}"));
}

/// Whether a global service's task is not updated, because its node is paused and would not start a successor.
pub(crate) fn is_held_by_pause(tables: &Tables, task: &Task) -> bool {
    let node = task.node.as_ref().and_then(|node| tables.nodes().get(node));
    task.slot == 0
        && !task.status.state.is_final()
        && node.is_some_and(|node| node.spec.availability == Availability::Pause)
}

/// Names a secret, config, network or volume that tasks of this definition need and that no longer exists.
pub(crate) fn missing_record(tables: &Tables, spec: &TaskSpec) -> Option<String> {
    let is_missing = |file: &&FileMount| match &file.content {
        FileContent::Stored(id) if file.secret => id.parse().ok().and_then(|id| tables.secrets().get(&id)).is_none(),
        FileContent::Stored(id) => id.parse().ok().and_then(|id| tables.configs().get(&id)).is_none(),
        FileContent::Inline(_) | FileContent::HostPath(_) => false,
    };
    if let Some(file) = spec.container.files.iter().find(is_missing) {
        return Some(format!("{} {}", if file.secret { "secret" } else { "config" }, file.source));
    }
    if let Some(index) = spec.networks.iter().position(|id| tables.networks().get(id).is_none()) {
        let name = spec.container.networks.get(index).map_or(spec.networks[index].short(), |network| &network.network);
        return Some(format!("network {name}"));
    }
    let volume = spec.volumes.iter().find(|id| tables.volumes().get(id).is_none())?;
    let is_gone = |name: &&str| tables.volumes().named(name).is_none_or(|there| !spec.volumes.contains(&there.id));
    let name = spec.container.mounts.iter().filter_map(|mount| mount.named_volume()).find(is_gone);
    Some(format!("volume {}", name.unwrap_or(volume.short())))
}
