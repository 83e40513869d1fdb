//! Decides which of a service's containers stay, where its record does not tell: replicas may have been removed by hand,
//! and an adopted container need not match the definition.

use std::collections::{BTreeMap, BTreeSet};

use hoist_proto::{
    label,
    spec::{BackupPolicy, ContainerSpec, PlanAction, ResourceKind, Service, ServiceMode, ServiceSpec, Task},
};

use super::ProjectPlanner;
use crate::{control::FoundContainer, hash::spec_hash, tasks};

/// Returns the numbers that the replicas skip, so that those which exist stay: up-to-date ones first, then the lowest.
pub(super) fn vacant_slots(
    planner: &ProjectPlanner<'_>,
    there: &Service,
    spec: &ServiceSpec,
    tasks: &BTreeMap<u32, &Task>,
) -> Vec<u32> {
    let ServiceMode::Replicated { replicas } = spec.mode else { return Vec::new() };
    if spec.task.queue.is_some() {
        return Vec::new();
    }
    if !tasks::is_on_one_machine(planner.tables, spec) {
        return there.spec.compose.as_ref().map(|origin| origin.vacant_slots.clone()).unwrap_or_default();
    }

    let hash = spec_hash(spec);
    let mut existing: Vec<_> = tasks.iter().filter(|(_, task)| !planner.known.lacks_container_of(task)).collect();
    existing.sort_by_cached_key(|(_, task)| {
        let found = planner.known.container_of(task);
        found.is_some_and(|found| !is_up_to_date(planner, found, there, spec, &hash))
    });

    let mut filled: BTreeSet<u32> = existing.iter().map(|(slot, _)| **slot).take(replicas as usize).collect();
    let missing = replicas as usize - filled.len();
    filled.extend(tasks::vacant_slots(&filled).into_iter().take(missing));
    tasks::vacant_slots(&filled)
}

/// Returns the slots whose adopted containers match the definition, and those whose are not known to.
pub(super) fn compare_adopted(
    planner: &ProjectPlanner<'_>,
    there: &Service,
    spec: &ServiceSpec,
    tasks: &BTreeMap<u32, &Task>,
) -> (BTreeSet<u32>, BTreeSet<u32>) {
    let hash = spec_hash(spec);
    let mut matching = BTreeSet::new();
    let mut outdated = BTreeSet::new();

    for (slot, task) in tasks.iter().filter(|(_, task)| task.adopted.is_some()) {
        let matches =
            planner.known.container_of(task).is_some_and(|found| is_up_to_date(planner, found, there, spec, &hash));
        let group = if matches { &mut matching } else { &mut outdated };
        group.insert(*slot);
    }
    (matching, outdated)
}

fn is_up_to_date(
    planner: &ProjectPlanner<'_>,
    found: &FoundContainer,
    there: &Service,
    spec: &ServiceSpec,
    hash: &str,
) -> bool {
    let wanted = &spec.task.container;
    let image = planner.known.images.get(&wanted.image);
    let has_image = image.zip(found.status.image_id.as_ref()).is_none_or(|(image, own)| own == image);
    let networks: BTreeSet<_> = wanted.networks.iter().map(|attachment| &attachment.network).collect();

    let has_definition = match found.label(label::SPEC_HASH) {
        Some(own) => {
            own == hash && found.label(label::TASK_SERVICE) == Some(there.id.as_str()) && has_files(found, wanted)
        }
        None => {
            let digests = [label::CONFIG_HASH, label::COMPOSE_2_CONFIG_HASH].map(|key| wanted.labels.get(key));
            found.spec.labels.get(label::CONFIG_HASH).is_some_and(|own| digests.contains(&Some(own)))
                // The digest does not cover `x-hoist-as-me`.
                && (wanted.user.is_none() || found.spec.user == wanted.user)
                && !needs_own_container(spec)
                && !recreates_resources(planner)
        }
    };
    let has_hooks = found.spec.post_start == wanted.post_start && found.spec.pre_stop == wanted.pre_stop;
    has_definition && has_image && has_hooks && found.spec.networks.len() >= networks.len()
}

/// An updater's copy only has the secrets and configs that are files of this machine.
fn has_files(found: &FoundContainer, wanted: &ContainerSpec) -> bool {
    let is_mounted = |path: String| found.spec.mounts.iter().any(|mount| mount.target == path);
    !found.spec.files.is_empty() || wanted.files.iter().all(|file| is_mounted(file.path()))
}

/// Whether a service has settings that Docker's Compose ignores, and that a container gets at its creation.
fn needs_own_container(spec: &ServiceSpec) -> bool {
    let task = &spec.task;
    task.is_stack()
        || task.route_port.is_some()
        || task.queue.is_some()
        || task.container.probes.is_some()
        || spec.follow.is_some()
        || spec.labels.keys().any(|label| label.starts_with(BackupPolicy::LABEL_PREFIX))
}

fn recreates_resources(planner: &ProjectPlanner<'_>) -> bool {
    let mut steps = planner.planned.plan.steps.iter();
    steps.any(|step| {
        step.action == PlanAction::Recreate && matches!(step.resource, ResourceKind::Network | ResourceKind::Volume)
    })
}
