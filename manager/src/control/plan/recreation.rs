//! Decides which containers of an existing service are recreated, and why.

use std::collections::{BTreeMap, BTreeSet};

use hoist_convert::{DesiredService, is_stand_in};
use hoist_proto::{
    label::{COMPOSE_2_CONFIG_HASH, COMPOSE_VERSION, CONFIG_HASH},
    spec::{ComposeOrigin, ContainerSpec, SentFiles, Service, ServiceSpec, Task},
};

use super::{
    ProjectPlanner, existing,
    service::{MOUNTED_IMAGE_PREFIX, slots},
    undo_data,
};
use crate::{
    hash::spec_hash,
    revisions,
    tasks::{deployed_image, is_on_one_machine, newest_by_slot, release},
};

/// Which of a service's containers stay, and why the others are recreated.
pub(super) struct Replacement {
    pub(super) kept: BTreeSet<u32>,
    pub(super) cause: Option<String>,
}

/// Decides which containers are recreated. May increment `force_update`.
pub(super) fn replacement(
    planner: &ProjectPlanner<'_>,
    wanted: &DesiredService,
    there: &Service,
    spec: &mut ServiceSpec,
    tasks: &BTreeMap<u32, &Task>,
) -> Replacement {
    let options = planner.options;
    let is_forced =
        if wanted.chosen { options.force_recreate || options.renew_anon_volumes } else { options.always_recreate_deps };
    if is_forced {
        spec.task.force_update += 1;
        return Replacement { kept: BTreeSet::new(), cause: Some("recreation was requested".into()) };
    }

    let mut own = tasks.clone();
    own.retain(|_, task| task.adopted.is_none());
    let cause = recreate_cause(planner, there, spec, &own);
    let (mut kept, outdated) = existing::compare_adopted(planner, there, spec, tasks);
    if spec_hash(spec) != there.spec_hash {
        return Replacement { kept, cause };
    }

    kept.extend(own.keys());
    if kept.is_empty() && !outdated.is_empty() {
        spec.task.force_update += 1;
    }
    Replacement { kept, cause: Some("the container does not match the definition".into()) }
}

/// Keeps the existing containers. On one machine, additional ones get the new definition.
pub(super) fn without_recreating(
    planner: &mut ProjectPlanner<'_>,
    wanted: &DesiredService,
    there: &Service,
    spec: &mut ServiceSpec,
    tasks: &BTreeMap<u32, &Task>,
) -> Replacement {
    // With `undo_data`, a new release must not write to the data before that has been saved. After a rollback, the
    // file may still describe the release that has failed.
    let keeps_release = release::is_rolled_back(there) || undo_data::is_requested(spec);
    let takes_new_release = is_on_one_machine(planner.tables, spec) && !keeps_release;

    // As with Compose, a container that has to be created anyway gets the image that has the name now.
    let named = planner.known.images.get(&spec.task.container.image).filter(|_| takes_new_release);
    let gets_new_image = |task: &Task| {
        planner.known.lacks_container_of(task)
            && named.zip(deployed_image::image_of(task)).is_some_and(|(named, deployed)| named != deployed)
    };
    let kept = tasks.iter().filter(|(_, task)| !gets_new_image(task)).map(|(slot, _)| *slot).collect();
    let existing = Replacement { kept, cause: None };

    let is_changed = spec_hash(spec) != there.spec_hash;
    let lacks_containers = tasks.values().all(|task| planner.known.lacks_container_of(task));
    let resumes_release = keeps_release && (!is_changed || slots(there.spec.mode) == 0);
    if lacks_containers && !resumes_release {
        return if is_changed { Replacement { kept: BTreeSet::new(), cause: None } } else { existing };
    }

    // A project's rule counts GPUs by the definition, which the containers that stay would no longer have.
    let hides_gpus = planner.known.confinement.is_some()
        && (there.spec.task.container.resources.all_requests() != spec.task.container.resources.all_requests()
            || there.spec.task.queue != spec.task.queue);
    let can_mix =
        takes_new_release && !hides_gpus && tasks.values().all(|task| planner.known.container_of(task).is_some());
    let grows = slots(spec.mode) > slots(there.spec.mode);
    if can_mix && (grows || is_stand_in(&there.spec)) {
        return existing;
    }

    if grows && is_changed {
        planner.warn(format!(
            "the new containers of service {:?} get its running definition; run \"hoist up\" to apply the changes",
            wanted.key
        ));
    }
    keep_definition(spec, &there.spec);
    if lacks_containers {
        spec.task.image = revisions::present_image(planner.tables, there);
    }
    existing
}

/// Whether new containers get empty anonymous volumes. A dependency keeps its data unless it is redefined, or has a new
/// image: Docker's Compose would not recreate it for a changed secret or config.
pub(super) fn renews_volumes(
    planner: &ProjectPlanner<'_>,
    wanted: &DesiredService,
    there: &ServiceSpec,
    spec: &ServiceSpec,
) -> bool {
    let is_redefined = config_hash(spec) != config_hash(there) || spec.task.force_update != there.task.force_update;
    planner.options.renew_anon_volumes && (wanted.chosen || is_redefined)
}

fn config_hash(spec: &ServiceSpec) -> Option<&str> {
    spec.compose.as_ref().map(|origin| origin.config_hash.as_str())
}

/// Names the settings of the container that differ, without their values: these may be passwords.
fn changed_settings(before: &ContainerSpec, after: &ContainerSpec) -> Vec<String> {
    let variables = changed_variables(before, after);
    let [before, after] = [before, after].map(|spec| {
        let mut spec = spec.clone();
        spec.labels.remove(CONFIG_HASH);
        spec.labels.remove(COMPOSE_2_CONFIG_HASH);
        spec.labels.remove(COMPOSE_VERSION);
        serde_json::to_value(spec).unwrap_or_default()
    });
    let keys = [&before, &after].into_iter().filter_map(|spec| spec.as_object()).flat_map(|spec| spec.keys());
    let changed: BTreeSet<&String> = keys.filter(|key| before[key] != after[key]).collect();

    let describe = |key: &String| match key.as_str() {
        "env" if !variables.is_empty() => format!("env {}", variables.join(" ")),
        _ => key.clone(),
    };
    changed.into_iter().map(describe).collect()
}

/// Returns the names of the variables that were added, changed or removed.
fn changed_variables<'a>(before: &'a ContainerSpec, after: &'a ContainerSpec) -> Vec<&'a str> {
    let [before, after] = [before, after].map(|spec| BTreeSet::from_iter(&spec.env));
    let names = before.symmetric_difference(&after).filter_map(|&entry| entry.split('=').next());
    BTreeSet::from_iter(names).into_iter().collect()
}

/// Returns why the service's containers are recreated, if they are. May increment `force_update`.
fn recreate_cause(
    planner: &ProjectPlanner<'_>,
    there: &Service,
    spec: &mut ServiceSpec,
    tasks: &BTreeMap<u32, &Task>,
) -> Option<String> {
    let now = &there.spec.task;
    if config_hash(spec) != config_hash(&there.spec) {
        let settings = changed_settings(&now.container, &spec.task.container);
        let details = if settings.is_empty() { String::new() } else { format!(": {}", settings.join(", ")) };
        return Some(format!("the configuration changed{details}"));
    }
    if spec.task.route_port != now.route_port {
        return Some("the port of its route changed".into());
    }
    if spec.task.networks != now.networks {
        return Some("a network changed".into());
    }
    if spec.task.volumes != now.volumes {
        return Some("a volume changed".into());
    }
    for (prefix, why) in
        [(SentFiles::REPOSITORY, "a mounted file changed"), (MOUNTED_IMAGE_PREFIX, "a mounted image changed")]
    {
        let is_of_kind = |name: &&String| name.starts_with(prefix);
        if !spec.task.bound_to.iter().filter(is_of_kind).eq(now.bound_to.iter().filter(is_of_kind)) {
            return Some(why.into());
        }
    }
    if spec.task.bound_to != now.bound_to {
        return Some("a secret, a config or a service that it shares a namespace with changed".into());
    }
    let networks: BTreeSet<_> = now.container.networks.iter().map(|attachment| &attachment.network).collect();
    let current = tasks.values().filter(|task| task.spec_hash == there.spec_hash);
    let mut found = current.filter_map(|task| planner.known.container_of(task));
    if found.any(|container| container.spec.networks.len() < networks.len()) {
        spec.task.force_update += 1;
        return Some("a container was disconnected from a network".into());
    }
    let image = planner.known.images.get(&spec.task.container.image)?;
    let is_pinned_here = spec.task.image.is_some() && is_on_one_machine(planner.tables, spec);
    let of_tasks =
        tasks.values().filter_map(|task| deployed_image::image_of(task).or(is_pinned_here.then_some("its name")));

    // The data outlives the containers, so for `undo_data` another image is an update even if there is none to replace.
    let is_data_alone = undo_data::is_requested(spec) && newest_by_slot(planner.tables, &there.id).is_empty();
    let of_data = if is_data_alone { revisions::present_image(planner.tables, there) } else { None };

    let other = of_tasks.chain(of_data.as_ref().map(|deployed| deployed.id.as_str())).find(|id| id != image)?;
    spec.task.force_update += 1;
    let short = |id: &str| id.trim_start_matches("sha256:").chars().take(12).collect::<String>();
    Some(format!("the image changed from {} to {}", short(other), short(image)))
}

/// Keeps all settings whose change would recreate tasks, for `--no-recreate`.
fn keep_definition(spec: &mut ServiceSpec, there: &ServiceSpec) {
    let vacant_slots = spec.compose.take().map(|origin| origin.vacant_slots).unwrap_or_default();
    spec.task = there.task.clone();
    spec.compose = there.compose.clone().map(|origin| ComposeOrigin { vacant_slots, ..origin });
}
