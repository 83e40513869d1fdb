//! What users are told about the data of the services that they deploy.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use hoist_convert::pre_start;
use hoist_proto::{
    id::{ServiceId, TaskId},
    spec::{
        ClaimScope, ClusterClaim, DataKind, Mount, MountKind, Service, ServiceLifecycle, ServiceMode, ServiceSpec,
        TaskSpec, TaskState, UpdateOrder, VolumePolicy, WrittenData,
    },
};
use hoist_store::Tables;

use super::backups;
use crate::{
    claims::{self, MountChange},
    tasks,
};

/// Returns the warnings about a service's new definition, before its tasks are replaced.
pub(super) fn of_change(tables: &Tables, service: &Service) -> Vec<String> {
    if service.spec.lifecycle == ServiceLifecycle::Removed {
        return Vec::new();
    }

    let spec = &service.spec;
    [stops_first(tables, service), leaves_data_behind(tables, spec), backups::why_not_scheduled(tables, spec)]
        .into_iter()
        .flatten()
        .chain(changed_mounts(tables, service))
        .collect()
}

/// Names each path at which a service no longer finds what it has written. After a typo, a database starts empty and healthy.
fn changed_mounts(tables: &Tables, service: &Service) -> Vec<String> {
    // A `pre_start` step has the mounts of its service, which gets the warning.
    if service.spec.mode.is_job() {
        return Vec::new();
    }

    let name = &service.spec.name;
    let scope = ClaimScope::of_service(&service.spec);
    let mut by_target = BTreeMap::new();

    for record in claims::of_service(tables, name) {
        let successor = tasks::new_task(service, record.claim.owner.slot, None, TaskId::random());
        for data in record.claim.data.iter().filter(|data| scope.covers(data)) {
            let dropped = || is_no_longer_declared(tables, service, data).then_some(MountChange::Removed);
            if let Some(change) = claims::mount_change(tables, &successor, data).or_else(dropped) {
                by_target.entry(&data.target).or_insert_with(|| describe_change(name, data, change));
            }
        }
    }
    by_target.into_values().collect()
}

/// Whether the file had a mount for an anonymous volume, and has none now. One that it never had comes from the image.
fn is_no_longer_declared(tables: &Tables, service: &Service, data: &WrittenData) -> bool {
    let is_declared = |task: &TaskSpec| task.container.mounts.iter().any(|mount| data.is_at(&mount.target));
    let mut present = tables.tasks_of(&service.id).filter(|task| task.desired <= TaskState::Running);

    data.kind == DataKind::AnonymousVolume
        && !is_declared(&service.spec.task)
        && present.any(|task| is_declared(&task.spec))
}

fn describe_change(service: &str, data: &WrittenData, change: MountChange<'_>) -> String {
    let target = &data.target;
    let earlier = format!("{} {}", data.kind, data.short_source());

    // An anonymous mount goes on with the volume that is at its path, so it would keep the new one.
    let is_displaced = data.kind == DataKind::AnonymousVolume && matches!(change, MountChange::Replaced { .. });
    let remedy = if is_displaced { "run \"hoist compose rollback\"" } else { "change the mount back" };

    let cause = match change {
        MountChange::Moved { target } => format!("{earlier} is now mounted at {target}"),
        MountChange::Replaced { source } => format!("{source} is now mounted there instead of {earlier}"),
        MountChange::Removed => format!("{earlier} is no longer mounted"),
    };
    format!("service {service} may not find its data at {target}, because {cause}; if that is a mistake, {remedy}")
}

/// Names the volumes that an earlier image has declared, and the present one does not. Only the new container shows that.
fn dropped_by_image(service: &Service, record: &ClusterClaim) -> Vec<String> {
    let definitions = || service.previous.as_deref().into_iter().chain([&service.spec]);
    let is_dropped = |data: &&WrittenData| {
        let mut mounts = definitions().flat_map(|spec| &spec.task.container.mounts);
        data.kind == DataKind::AnonymousVolume && !mounts.any(|mount| data.is_at(&mount.target))
    };

    let notice = |data: &WrittenData| {
        format!(
            "service {} may not find its data at {}, because its image has no VOLUME there any more; anonymous volume {} \
             is kept, and \"hoist compose rollback\" returns to it",
            service.spec.name,
            data.target,
            data.short_source()
        )
    };
    record.claim.earlier.iter().filter(is_dropped).map(notice).collect()
}

fn stops_first(tables: &Tables, service: &Service) -> Option<String> {
    if service.spec.update.is_none() || tasks::update_config(service).order != UpdateOrder::StartFirst {
        return None;
    }

    let mut outdated = tables.tasks_of(&service.id).filter(|task| task.spec_hash != service.spec_hash);
    let why = outdated.find_map(|task| {
        tasks::why_stops_first(tables, service, task).filter(|_| task.status.state == TaskState::Running)
    })?;
    Some(format!("service {} is updated with stop-first, because {why}", service.spec.name))
}

/// Only for `service create` and `stack deploy`, which do as Swarm does.
fn leaves_data_behind(tables: &Tables, spec: &ServiceSpec) -> Option<String> {
    let may_move = tables.nodes().len() > 1 && matches!(spec.mode, ServiceMode::Replicated { .. });
    if !may_move || ClaimScope::of_service(spec) != ClaimScope::NamedVolumes {
        return None;
    }

    let is_local = |mount: &&Mount| match mount.kind {
        MountKind::Bind => mount.written_source().is_some(),
        MountKind::Volume => !mount.read_only && mount.named_volume().is_none(),
        _ => false,
    };
    let declared = spec.task.container.mounts.iter().filter(is_local).map(|mount| &mount.target);
    let mut claimed = claims::of_service(tables, &spec.name).flat_map(|record| &record.claim.data).peekable();

    // Its node knows better, once it has run.
    let target = match claimed.peek() {
        Some(_) => &claimed.find(|data| !data.is_shared && data.kind != DataKind::Volume)?.target,
        None => declared.min()?,
    };
    Some(format!(
        "what service {} writes to {target} is left behind when a task moves to another node (to stay with it: label \
         {}=stay)",
        spec.name,
        VolumePolicy::VOLUMES_LABEL
    ))
}

/// Returns what there is to say about the data that services have written. A request shows what it has added to this.
pub(super) fn of_claims(tables: &Tables, services: &[ServiceId]) -> BTreeSet<String> {
    let mut notices = BTreeSet::new();
    for service in services.iter().filter_map(|id| tables.services().get(id)) {
        let spec = &service.spec;
        let scope = ClaimScope::of_service(spec);
        notices.extend(backups::unused_dump(tables, service));
        notices.extend(hidden_from_step(tables, service));

        for record in claims::of_service(tables, &spec.name) {
            let kept: Vec<&WrittenData> = record.claim.data.iter().filter(|data| scope.covers(data)).collect();
            notices.extend(tie(tables, record, &kept));
            notices.extend(dropped_by_image(service, record));
            notices.extend(hidden_from_volume(spec, record));
            notices.extend(not_undone(spec, &kept));
            notices.extend(backups::gap_in_policies(tables, record));
            notices.extend(backups::ineffective_exclusion(tables, record));
        }
    }
    notices
}

/// Names an anonymous volume that a `pre_start` step was probably meant to prepare. Each container has its own.
fn hidden_from_step(tables: &Tables, step: &Service) -> Option<String> {
    let owner = hoist_convert::service_name(&step.spec.compose.as_ref()?.project, pre_start::owner(step)?);
    let anonymous_targets = |service: &str| -> BTreeSet<String> {
        let data = claims::of_service(tables, service).flat_map(|record| &record.claim.data);
        data.filter(|data| data.kind == DataKind::AnonymousVolume).map(|data| data.target.clone()).collect()
    };

    let of_owner = anonymous_targets(&owner);
    let target = anonymous_targets(&step.spec.name).into_iter().find(|target| of_owner.contains(target))?;
    Some(format!(
        "the pre_start commands of service {owner} do not see its files in {target}, which is an anonymous volume (to \
         share them: mount a named volume there)"
    ))
}

fn tie(tables: &Tables, record: &ClusterClaim, kept: &[&WrittenData]) -> Option<String> {
    let may_move = tables.nodes().len() > 1 && record.claim.owner.slot != 0;
    let data = kept.iter().find(|data| may_move && !data.is_shared)?;

    Some(format!(
        "service {} stays on node {}, where it writes to {} (to let it start elsewhere without that: label {}=anywhere)",
        record.claim.owner.service_name,
        record.node_name,
        data.target,
        VolumePolicy::VOLUMES_LABEL
    ))
}

/// Finds a named volume that was mounted one level too high, so that the image's own volume gets the data.
fn hidden_from_volume(spec: &ServiceSpec, record: &ClusterClaim) -> Option<String> {
    let is_declared = |data: &WrittenData| spec.task.container.mounts.iter().any(|mount| data.is_at(&mount.target));
    let of_kind = |kind| record.claim.data.iter().filter(move |data| data.kind == kind);

    of_kind(DataKind::AnonymousVolume).filter(|inner| !is_declared(inner)).find_map(|inner| {
        let outer = of_kind(DataKind::Volume).find(|outer| Path::new(&inner.target).starts_with(&outer.target))?;
        Some(format!(
            "what service {} writes to {} is not in its {outer}, because its image has a VOLUME there; after \"down\" \
             it starts empty",
            spec.name, inner.target
        ))
    })
}

fn not_undone(spec: &ServiceSpec, kept: &[&WrittenData]) -> Option<String> {
    let undoes_data = spec.follow.as_ref().is_some_and(|policy| policy.undoes_data);
    let others = kept.iter().filter(|data| undoes_data && (data.is_shared || !data.kind.is_volume()));

    let targets: Vec<&str> = others.map(|data| data.target.as_str()).collect();
    (!targets.is_empty())
        .then(|| format!("undo_data does not cover what service {} writes to {}", spec.name, targets.join(", ")))
}
