//! Finds all data that can be backed up, the policy of each part, and which parts are copied at one moment.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use hoist_convert::pre_start;
use hoist_proto::{
    id::NodeId,
    protocol::Protocol,
    spec::{
        BackupPart, BackupPolicy, ClaimScope, ClusterClaim, CoveredPart, DataKind, PartOwner, Service,
        ServiceLifecycle, ServiceSpec, TaskState, WrittenData,
    },
};
use hoist_store::Tables;

use super::targets;
use crate::{claims, placement::inventory, protocol_version, tasks::node_name};

pub(super) fn existing_service<'a>(tables: &'a Tables, name: &str) -> Option<&'a Service> {
    tables
        .services()
        .named(name)
        .map(AsRef::as_ref)
        .filter(|service| service.spec.lifecycle != ServiceLifecycle::Removed)
}

/// A `pre_start` step has its service's data and policy, but nothing that a drill could check.
pub(super) fn drilled_service<'a>(tables: &'a Tables, name: &str) -> Option<&'a Service> {
    existing_service(tables, name).filter(|service| pre_start::owner(service).is_none())
}

pub(super) fn policy_of_service(spec: &ServiceSpec) -> Option<BackupPolicy> {
    let policy = BackupPolicy::of_service(&spec.name, &spec.labels).ok()?;
    (policy.to.is_some() && ClaimScope::of_service(spec) != ClaimScope::Nothing).then_some(policy)
}

pub(super) fn policy_of_volume(tables: &Tables, name: &str) -> Option<BackupPolicy> {
    BackupPolicy::of_labels(&tables.volumes().named(name)?.spec.labels).ok().filter(|policy| policy.to.is_some())
}

fn policy_of_owner(tables: &Tables, record: &ClusterClaim) -> Option<BackupPolicy> {
    policy_of_service(&existing_service(tables, &record.claim.owner.service_name)?.spec)
}

/// The other kinds are only mounted while a container runs.
fn can_be_copied(data: &WrittenData) -> bool {
    data.kind != DataKind::Disk && !(data.kind.is_volume() && data.is_shared)
}

/// Returns the policy that data has from its service. A service's dump stands for all its data, under the name of one.
fn inherited_policy(tables: &Tables, record: &ClusterClaim, data: &WrittenData) -> Option<BackupPolicy> {
    let policy = policy_of_owner(tables, record).filter(|policy| !policy.excludes(&data.target))?;

    let inherits = |other: &&WrittenData| {
        can_be_copied(other) && !policy.excludes(&other.target) && policy_of_volume(tables, &other.source).is_none()
    };
    let main = record
        .claim
        .data
        .iter()
        .filter(inherits)
        .min_by_key(|one| (one.kind != DataKind::Volume, one.kind == DataKind::File, &one.target));
    (!policy.mode.is_dump() || main == Some(data)).then_some(policy)
}

/// Returns the part of claimed data, as if nothing else had its name.
pub(super) fn claimed_part(tables: &Tables, record: &ClusterClaim, data: &WrittenData) -> CoveredPart {
    let mut writers = claims::on_source(tables, &data.source);
    writers.retain(|other| data.is_shared || other.node == record.node);
    writers.sort_by_key(|other| &other.claim.owner);

    let mut covered = volume_part(tables, &data.source, &record.node);
    covered.part.kind = data.kind;
    covered.part.node_name.clone_from(&record.node_name);

    // After `down`, a volume still belongs to the services that will return.
    let exists = |writer: &ClusterClaim| existing_service(tables, &writer.claim.owner.service_name).is_some();
    for writer in writers.into_iter().filter(|writer| exists(writer) || !exists(record)) {
        for written in writer.claim.data.iter().filter(|written| written.source == data.source) {
            let claim = &writer.claim;
            let owner = PartOwner {
                replica: claim.owner.clone(),
                project: claim.project.clone(),
                target: written.target.clone(),
            };
            covered.part.owners.push(owner);

            if covered.policy.to.is_none() {
                covered.policy = inherited_policy(tables, writer, written).unwrap_or_default();
            }
            if writer.node != record.node && !covered.other_writers.contains(&writer.node) {
                covered.other_writers.push(writer.node.clone());
            }
        }
    }
    covered.part.owners.sort();
    covered.part.owners.dedup();
    covered
}

pub(super) fn volume_part(tables: &Tables, name: &str, node: &NodeId) -> CoveredPart {
    CoveredPart {
        part: BackupPart { node_name: node_name(tables, node), ..BackupPart::named_volume(name) },
        node: node.clone(),
        other_writers: Vec::new(),
        policy: policy_of_volume(tables, name).unwrap_or_default(),
    }
}

/// Returns whether claimed data is what its owner uses, or will use at the next `up`.
fn is_in_use(tables: &Tables, record: &ClusterClaim, data: &WrittenData) -> bool {
    let has_service = existing_service(tables, &record.claim.owner.service_name).is_some();
    let Some(volume) = tables.volumes().named(&data.source) else { return has_service };

    let is_holder = match has_service {
        true => volume.nodes.is_empty() || volume.nodes.contains(&record.node) || record.claim.owner.slot == 0,
        false => inventory::holders(tables, &data.source).next_back() == Some(&record.node),
    };
    is_holder && !volume.removing && !volume.replaced_on.contains(&record.node)
}

/// Returns all data, also that without a policy.
pub(super) fn all_parts(tables: &Tables) -> Vec<CoveredPart> {
    // Shared data is read on the first of its nodes that is there.
    let mut records: Vec<_> = tables.claims().iter().filter(|record| claims::is_current(record)).collect();
    records.sort_by_key(|record| {
        let is_gone = existing_service(tables, &record.claim.owner.service_name).is_none();
        (is_gone, !super::session::is_ready(tables, &record.node))
    });

    let mut by_place = BTreeMap::new();
    for record in records {
        for data in record.claim.data.iter().filter(|data| can_be_copied(data) && is_in_use(tables, record, data)) {
            let place = (data.source.as_str(), (!data.is_shared).then_some(&record.node));
            by_place.entry(place).or_insert_with(|| claimed_part(tables, record, data));
        }
    }

    let claimed: BTreeSet<&str> = by_place.keys().map(|(source, _)| *source).collect();
    let mut parts: Vec<CoveredPart> = by_place.into_values().collect();
    for name in tables.volumes().iter().map(|volume| volume.spec.name.as_str()).filter(|name| !claimed.contains(name)) {
        parts.extend(inventory::holders(tables, name).next_back().map(|node| volume_part(tables, name, node)));
    }

    parts.sort_by_cached_key(|covered| covered.part.name());
    for same in parts.chunk_by_mut(|one, next| one.part.name() == next.part.name()).filter(|same| same.len() > 1) {
        same.iter_mut().for_each(|covered| covered.part.has_siblings = true);
    }
    parts
}

/// Returns whether two parts are useless to a service unless they are of the same moment. Their schedules do not matter.
fn belong_together(one: &CoveredPart, other: &CoveredPart) -> bool {
    let have_moment = one.policy.mode.has_moment() && other.policy.mode.has_moment();
    let is_same_service = (have_moment || one.policy == other.policy) && one.part.shares_service_with(&other.part);
    one.policy.to == other.policy.to && (is_same_service || one.part.name() == other.part.name())
}

/// Returns the backups that cover the wanted parts, each with all others that belong together with them.
pub(super) fn groups(mut parts: Vec<CoveredPart>, is_wanted: impl Fn(&CoveredPart) -> bool) -> Vec<Vec<CoveredPart>> {
    let mut groups = Vec::new();
    while let Some(first) = parts.iter().position(&is_wanted) {
        let mut group = vec![parts.remove(first)];
        let mut examined = 0;
        while let Some(member) = group.get(examined).cloned() {
            group.extend(parts.extract_if(.., |other| belong_together(&member, other)));
            examined += 1;
        }
        groups.push(group);
    }
    groups
}

fn gap(record: &ClusterClaim, is_covered: impl Fn(&WrittenData) -> bool) -> Option<String> {
    let left_out: Vec<&WrittenData> = record.claim.data.iter().filter(|data| !is_covered(data)).collect();
    let targets: Vec<&str> = left_out.iter().map(|data| data.target.as_str()).collect();
    let advice = match left_out.iter().all(|data| can_be_copied(data)) {
        true => "x-hoist-backup on the service covers all its data",
        false => "they cannot take a disk or a server that driver_opts mount",
    };

    let service = &record.claim.owner.service_name;
    (!targets.is_empty())
        .then(|| format!("backups leave out what service {service} writes to {}: {advice}", targets.join(", ")))
}

/// Returns whether a policy covers data, or leaves it out on purpose.
fn is_provided_for(tables: &Tables, record: &ClusterClaim, data: &WrittenData) -> bool {
    let by_service = policy_of_owner(tables, record);
    policy_of_volume(tables, &data.source).is_some()
        || by_service.is_some_and(|policy| can_be_copied(data) || policy.excludes(&data.target))
}

/// Names what an owner writes outside of its backups, if it has any.
pub(in crate::control) fn gap_in_policies(tables: &Tables, record: &ClusterClaim) -> Option<String> {
    let is_covered = |data: &WrittenData| is_provided_for(tables, record, data);
    let has_backups = policy_of_owner(tables, record).is_some() || record.claim.data.iter().any(is_covered);
    gap(record, is_covered).filter(|_| has_backups)
}

/// The same for the owners of one backup, which need have no policy.
pub(super) fn gaps_in_backup(tables: &Tables, parts: &[CoveredPart]) -> Vec<String> {
    let sources: BTreeSet<&String> = parts.iter().map(|covered| &covered.part.source).collect();
    let services: BTreeSet<&str> = parts.iter().flat_map(|covered| covered.part.services()).collect();

    let first_gap = |service| {
        claims::of_service(tables, service).find_map(|record| {
            gap(record, |data| sources.contains(&data.source) || is_provided_for(tables, record, data))
        })
    };
    services.into_iter().filter_map(first_gap).collect()
}

/// Names a path in `exclude` that is backed up all the same, because it is only a part of a mount.
pub(in crate::control) fn ineffective_exclusion(tables: &Tables, record: &ClusterClaim) -> Option<String> {
    let policy = policy_of_owner(tables, record)?;
    let service = &record.claim.owner.service_name;
    let declared = &tables.services().named(service)?.spec.task.container.mounts;
    let written = || record.claim.data.iter().map(|data| data.target.as_str());

    policy.exclude.iter().find_map(|path| {
        let mounts = written().chain(declared.iter().map(|mount| mount.target.as_str()));
        let innermost = mounts.filter(|mount| Path::new(path).starts_with(mount)).max_by_key(|mount| mount.len())?;

        let is_backed_up = written().any(|mount| mount == innermost) && !policy.excludes(innermost);
        is_backed_up.then(|| {
            format!(
                "backups of service {service} include {path}, because exclude leaves out only whole mounts, such as \
                 {innermost}: give it a volume of its own"
            )
        })
    })
}

/// Names a dump that no backup makes: a dump is stored in the place of its service's data.
pub(in crate::control) fn unused_dump(tables: &Tables, service: &Service) -> Option<String> {
    let policy = policy_of_service(&service.spec).filter(|policy| policy.mode.is_dump())?;
    let has_started = tables.tasks_of(&service.id).any(|task| task.status.state == TaskState::Running);
    let has_data = claims::of_service(tables, &service.spec.name).any(|record| !record.claim.data.is_empty());

    // All services of a project may have inherited one policy.
    let is_unused = has_started && !has_data && all_parts(tables).iter().all(|covered| covered.policy != policy);
    is_unused.then(|| {
        format!(
            "the dump of service {} is never made, because the service writes no data: put x-hoist-backup on the database's \
             service or volume",
            service.spec.name
        )
    })
}

/// Says why the policy of a service with mounts has no effect yet.
pub(in crate::control) fn why_not_scheduled(tables: &Tables, spec: &ServiceSpec) -> Option<String> {
    let to = policy_of_service(spec)?.to?;
    spec.task.container.mounts.first()?;

    let what = format!("the backup of service {}", spec.name);
    protocol_version::require(tables, Protocol::BACKUP_JOBS, &what).err().or_else(|| {
        targets::find(tables, &to).err()?;
        Some(format!(
            "service {} is not backed up until its target exists: hoist backup target add {to} ADDRESS",
            spec.name
        ))
    })
}
