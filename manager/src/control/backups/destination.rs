//! Decides on which node, and in the place of what, each snapshot is restored.

use std::{collections::BTreeSet, path::Path};

use hoist_proto::{
    id::{NodeId, ServiceId, TaskId},
    label,
    spec::{
        BackupPart, Claim, ClaimScope, ClusterClaim, DataKind, Mount, MountKind, NodeState, PartOwner,
        RestoreDestination, RestoredPart, Task, TaskState, WrittenData,
    },
};
use hoist_store::Tables;

use super::{catalog::CatalogEntry, coverage::existing_service, lost_node, session::is_older, subject::list, targets};
use crate::{
    claims,
    control::ControlError,
    placement::{awaited, checkpoints, inventory, moves},
    tasks::{new_task, node_argument, node_name},
};

fn is_up(tables: &Tables, node: &NodeId) -> bool {
    tables.nodes().get(node).is_some_and(|node| node.status.state != NodeState::Down)
}

fn node_named<'a>(tables: &'a Tables, name: &str) -> Option<&'a NodeId> {
    let namesakes = tables.nodes().iter().filter(|node| node.display_name() == name);
    namesakes.map(|node| &node.id).max_by_key(|id| is_up(tables, id))
}

/// Returns whether a part is the only volume of its name, which tasks find without a claim.
fn is_single_volume(part: &BackupPart) -> bool {
    part.kind == DataKind::Volume && !part.has_siblings
}

fn claim_of<'a>(tables: &'a Tables, part: &BackupPart, owner: &PartOwner) -> Option<&'a ClusterClaim> {
    match owner.replica.slot {
        0 => claims::on_node(tables, &owner.replica, node_named(tables, &part.node_name)?),
        _ => claims::of_slot(tables, &owner.replica),
    }
    .map(AsRef::as_ref)
}

/// Returns what the owners of a part have in its place now.
pub(super) fn present_data<'a>(tables: &'a Tables, part: &BackupPart) -> Option<&'a WrittenData> {
    part.owners.iter().find_map(|owner| {
        claim_of(tables, part, owner)?
            .claim
            .data
            .iter()
            .find(|data| data.kind == part.kind && data.is_at(&owner.target))
    })
}

pub(super) fn declared_mount<'a>(tables: &'a Tables, owner: &PartOwner) -> Option<&'a Mount> {
    let mounts = &existing_service(tables, &owner.replica.service_name)?.spec.task.container.mounts;
    mounts.iter().find(|mount| Path::new(&mount.target) == Path::new(&owner.target))
}

/// Returns the tasks of a part's owners that have a node, and have not ended.
pub(super) fn owner_tasks<'a>(tables: &'a Tables, part: &BackupPart) -> Vec<&'a Task> {
    let services: BTreeSet<&str> = part.services().collect();
    let tasks = services
        .into_iter()
        .filter_map(|name| tables.services().named(name))
        .flat_map(|service| tables.tasks_of(&service.id));

    let is_owner = |task: &Task| {
        part.owners
            .iter()
            .any(|owner| owner.replica.slot == task.slot && owner.replica.service_name == *task.service_name)
    };
    let is_active = |task: &Task| task.status.state >= TaskState::Assigned && !task.status.state.is_final();
    tasks.map(AsRef::as_ref).filter(|task| is_active(task) && is_owner(task)).collect()
}

/// Returns the node on which a part's data is now, or is expected.
pub(super) fn present_node<'a>(tables: &'a Tables, part: &BackupPart) -> Option<&'a NodeId> {
    // If the copy in use is lost, the others are ones that were left behind.
    let has_one_holder = is_single_volume(part) && claims::lost_volume(tables, &part.source).is_none();
    let holder = inventory::holders(tables, &part.source).next_back().filter(|_| has_one_holder);
    let claimed = || part.owners.iter().find_map(|owner| claim_of(tables, part, owner)).map(|record| &record.node);
    let placed = || owner_tasks(tables, part).into_iter().find(|task| task.slot != 0)?.node.as_ref();
    holder.or_else(claimed).or_else(placed).filter(|node| tables.nodes().get(node).is_some())
}

/// Returns the project to which a restored volume belongs. Only the label says so once the volume is in the trash.
fn project_of_volume<'a>(tables: &'a Tables, part: &'a BackupPart) -> Option<&'a String> {
    if part.kind != DataKind::Volume {
        return None;
    }

    match tables.volumes().named(&part.source) {
        Some(volume) if volume.project.is_some() || volume.external => volume.project.as_ref(),
        // A project may also have written to an external volume, which seldom has a default name.
        _ => {
            let mut writers = part.owners.iter().filter_map(|owner| owner.project.as_ref());
            writers.find(|project| part.source.starts_with(&format!("{project}_")))
        }
    }
}

pub(super) struct RestorePlanner<'a> {
    pub(super) tables: &'a Tables,
    /// The node that the user has named.
    pub(super) wanted: Option<&'a NodeId>,
    pub(super) leader: &'a NodeId,
}

impl RestorePlanner<'_> {
    pub(super) fn under_new_name(&self, entries: Vec<CatalogEntry>, name: &str) -> Result<RestoredPart, ControlError> {
        let [entry] = <[CatalogEntry; 1]>::try_from(entries).map_err(|entries| {
            ControlError::Refused(format!(
                "--as takes one backup; name one of these ids: {}",
                list(entries.iter().map(describe))
            ))
        })?;

        let destination = RestoreDestination {
            kind: DataKind::Volume,
            source: name.to_owned(),
            may_replace: false,
            generation: self.next_generation(name),
            labels: Default::default(),
            claims: Vec::new(),
        };
        let node = self.choose_node(&BackupPart::named_volume(name), None)?;
        let restored =
            RestoredPart { target: entry.target, snapshot: entry.snapshot, node, is_in_place: false, destination };
        self.check_available(&restored)?;
        Ok(restored)
    }

    pub(super) fn in_place(&self, mut entries: Vec<CatalogEntry>) -> Result<Vec<RestoredPart>, ControlError> {
        let tables = self.tables;
        let spans_nodes = entries.iter().any(|entry| entry.part().node_name != entries[0].part().node_name);
        let former_node = |part: &BackupPart| {
            node_named(tables, &part.node_name).filter(|node| (spans_nodes || part.has_siblings) && is_up(tables, node))
        };
        let home = |part: &BackupPart| {
            present_node(tables, part).or_else(|| former_node(part)).filter(|node| is_up(tables, node))
        };

        // Of the data of several nodes, a named node gets what has lost its own, or else what it has.
        if spans_nodes && self.wanted.is_some() {
            let chosen =
                [None, self.wanted].into_iter().find(|place| entries.iter().any(|entry| home(entry.part()) == *place));
            entries.retain(|entry| chosen.is_none_or(|place| home(entry.part()) == place));
        }

        let mut parts = Vec::new();
        for entry in &entries {
            let part = entry.part();
            let mut neighbours = entries
                .iter()
                .map(CatalogEntry::part)
                .filter(|other| other.node_name == part.node_name && other.shares_service_with(part));
            let node = self.choose_node(part, neighbours.find_map(home).or_else(|| former_node(part)))?;
            let destination = self.destination_of(entry);

            if parts
                .iter()
                .any(|other: &RestoredPart| other.node == node && other.destination.source == destination.source)
            {
                return Err(ControlError::Conflict(format!(
                    "several copies of {} would be restored on node {}; restore each by its id, with --node: {}",
                    part.name(),
                    node_name(tables, &node),
                    list(entries.iter().filter(|other| other.part().name() == part.name()).map(describe))
                )));
            }
            parts.push(RestoredPart {
                target: entry.target.clone(),
                snapshot: entry.snapshot.clone(),
                node,
                is_in_place: true,
                destination,
            });
        }

        for restored in &parts {
            self.check_available(restored)?;
            self.check_owners_can_follow(restored, &parts)?;
        }
        Ok(without_nested(parts))
    }

    /// A copy on a node that is down may be replaced by one elsewhere.
    fn choose_node(&self, part: &BackupPart, otherwise: Option<&NodeId>) -> Result<NodeId, ControlError> {
        let tables = self.tables;
        let Some(present) = present_node(tables, part) else {
            return Ok(self.wanted.or(otherwise).unwrap_or(self.leader).clone());
        };
        let place = format!("{} {} is on node {}", part.kind, part.name(), node_name(tables, present));

        match (self.wanted, is_up(tables, present)) {
            (Some(wanted), true) if wanted != present => {
                Err(ControlError::Conflict(format!("{place}; restore it there, or under another name with --as")))
            }
            (Some(wanted), _) => Ok(wanted.clone()),
            (None, true) => Ok(present.clone()),
            (None, false) => {
                Err(ControlError::Conflict(format!("{place}, which is down; choose another one with --node")))
            }
        }
    }

    /// Returns the generation with which a restored copy of a volume outdates all others.
    fn next_generation(&self, name: &str) -> u64 {
        let highest = self.tables.volumes().named(name).and_then(|volume| volume.generations.values().max().copied());
        highest.unwrap_or_default() + 1
    }

    /// A path that only the snapshot names is never replaced: on a spare machine, it may be production's own.
    fn destination_of(&self, entry: &CatalogEntry) -> RestoreDestination {
        let tables = self.tables;
        let part = entry.part();
        let present = present_data(tables, part);

        let bound = part
            .owners
            .iter()
            .filter_map(|owner| declared_mount(tables, owner))
            .find(|mount| mount.kind == MountKind::Bind);
        let declared = bound.and_then(|mount| mount.source.as_ref()).filter(|path| !path.contains("{{"));
        let used = match part.kind {
            DataKind::Volume => Some(&part.source),
            DataKind::AnonymousVolume => present.map(|data| &data.source).or(Some(&part.source)),
            _ => declared.or(present.map(|data| &data.source)),
        };
        let source = used.unwrap_or(&part.source).clone();

        let needs_claims = !is_single_volume(part) && !present.is_some_and(|data| data.is_shared);
        let claim_for = |owner: &PartOwner| Claim {
            owner: owner.replica.clone(),
            service: existing_service(tables, &owner.replica.service_name)
                .map_or_else(ServiceId::random, |service| service.id.clone()),
            project: owner.project.clone(),
            data: vec![WrittenData {
                kind: part.kind,
                source: source.clone(),
                target: owner.target.clone(),
                is_shared: false,
            }],
            earlier: Vec::new(),
            generation: Some(claims::highest_generation(tables, &owner.replica).unwrap_or_default() + 1),
        };

        let mut labels = entry.snapshot.note.labels.clone();
        labels.extend(project_of_volume(tables, part).map(|project| (label::PROJECT.to_owned(), project.clone())));

        RestoreDestination {
            kind: part.kind,
            may_replace: used.is_some(),
            generation: if is_single_volume(part) { self.next_generation(&source) } else { 0 },
            labels,
            claims: part.owners.iter().filter(|_| needs_claims).map(claim_for).collect(),
            source,
        }
    }

    fn check_available(&self, restored: &RestoredPart) -> Result<(), ControlError> {
        let tables = self.tables;
        let RestoreDestination { kind, source, claims, .. } = &restored.destination;
        let node = node_name(tables, &restored.node);

        let why = if let Some(other) = moves::restore_of(tables, source) {
            let state = lost_node::explain_wait(tables, other);
            format!("another restore of it is {}", state.as_deref().unwrap_or("in progress; see \"hoist backup ps\""))
        } else if moves::move_of(tables, source).is_some_and(|moving| is_up(tables, &moving.from)) {
            "it is being moved".to_owned()
        } else if moves::is_held(tables, source) && moves::move_of(tables, source).is_some() {
            "its move waits for a node that is down; if that is lost, remove it with \"hoist node rm\"".to_owned()
        } else if let Some(target) = targets::inside(tables, source) {
            format!("it contains backup target {target}; move that, or use --as")
        } else if checkpoints::nodes_with_copy(tables, source).any(|node| is_up(tables, node)) {
            "its service is being updated; wait until that has ended, or end it with \"hoist compose stop\"".to_owned()
        } else if !is_up(tables, &restored.node) {
            format!("node {node} is down")
        } else if is_older(tables, &restored.node) && (*kind != DataKind::Volume || !claims.is_empty()) {
            format!("node {node} has an older version of Hoist")
        } else {
            return check_no_remote_writer(tables, restored);
        };
        Err(ControlError::Conflict(format!("cannot restore {kind} {source}: {why}")))
    }

    /// Refuses a node on which a replica would lack its other data.
    fn check_owners_can_follow(&self, restored: &RestoredPart, all: &[RestoredPart]) -> Result<(), ControlError> {
        let tables = self.tables;
        let part = &restored.snapshot.note.part;
        let moves_claim = !restored.destination.claims.is_empty();

        for owner in &part.owners {
            let Some(record) = claim_of(tables, part, owner).filter(|record| record.node != restored.node) else {
                continue;
            };
            let Some(service) = existing_service(tables, &owner.replica.service_name) else { continue };
            // Named volumes can follow one by one, and the data of a removed node is waited for.
            let is_obstacle = |data: &&WrittenData| match data.kind {
                _ if data.is_shared || !ClaimScope::of_service(&service.spec).covers(data) => false,
                _ if all.iter().any(|other| other.destination.source == data.source) => false,
                DataKind::Volume => {
                    moves_claim && inventory::holders(tables, &data.source).next_back() != Some(&restored.node)
                }
                _ => moves_claim || tables.nodes().get(&record.node).is_some(),
            };
            let Some(data) = record.claim.data.iter().find(is_obstacle) else { continue };

            let advice = match tables.nodes().get(&record.node) {
                Some(_) => format!("if that node is lost, run hoist node rm {} first", record.node_name),
                None => format!("restore that too, or give it up with hoist volume forget {}", data.short_source()),
            };
            return Err(ControlError::Conflict(format!(
                "{} {} is on node {}, and service {} also has its {data} there; {advice}",
                part.kind,
                part.name(),
                record.node_name,
                service.spec.name
            )));
        }
        Ok(())
    }
}

/// Returns a task for each replica that has to follow its restored data to another node.
pub(super) fn followers(tables: &Tables, restored: &RestoredPart) -> Vec<Task> {
    let part = &restored.snapshot.note.part;
    let follower = |owner: &PartOwner| {
        let service =
            existing_service(tables, &owner.replica.service_name).filter(|service| !service.spec.mode.is_job())?;
        let has_to_move = claim_of(tables, part, owner).is_some_and(|record| record.node != restored.node);
        has_to_move.then(|| new_task(service, owner.replica.slot, Some(restored.node.clone()), TaskId::random()))
    };
    part.owners.iter().filter(|_| restored.is_in_place).filter_map(follower).collect()
}

/// Warns if a service has to follow its restored data to a node on which it cannot start now.
pub(super) fn unsuitable_node(tables: &Tables, restored: &RestoredPart) -> Option<String> {
    let part = &restored.snapshot.note.part;
    let why = awaited::why_cannot_start(tables, &followers(tables, restored))?;
    Some(format!(
        "{} is restored on node {}, but {why}; the service waits until that changes, or until you run \"hoist volume move\"",
        part.name(),
        node_name(tables, &restored.node)
    ))
}

/// Names the volumes that a restore has left on another node, and for which their services go on waiting.
pub(super) fn volumes_elsewhere(tables: &Tables, restored: &RestoredPart) -> Vec<String> {
    let part = &restored.snapshot.note.part;
    let records = part.owners.iter().filter_map(|owner| claim_of(tables, part, owner));
    let mut warnings = Vec::new();

    for record in records.filter(|record| restored.is_in_place && record.node != restored.node) {
        let Some(service) = existing_service(tables, &record.claim.owner.service_name) else { continue };
        let is_awaited = |data: &&WrittenData| {
            let has_arrived = inventory::holders(tables, &data.source).any(|node| *node == restored.node);
            let is_needed = !data.is_shared && ClaimScope::of_service(&service.spec).covers(data);
            data.kind == DataKind::Volume && is_needed && !has_arrived
        };
        let removal = match tables.nodes().get(&record.node) {
            Some(_) => format!("hoist node rm {} && ", node_argument(tables, &record.node)),
            None => String::new(),
        };

        warnings.extend(record.claim.data.iter().filter(is_awaited).map(|data| {
            format!(
                "service {} still waits for its {data} of node {}; restore that too, or start without it: \
                 {removal}hoist volume forget {}",
                service.spec.name, record.node_name, data.source
            )
        }));
    }
    warnings
}

/// A restore on another node was accepted because the data's own node was down. If that is back, its services write there
/// again, and the backup must not take the place of what they have written.
pub(super) fn check_not_returned(tables: &Tables, restored: &RestoredPart) -> Result<(), ControlError> {
    let part = &restored.snapshot.note.part;
    let present = present_node(tables, part).filter(|_| restored.is_in_place);
    let Some(returned) = present.filter(|node| **node != restored.node && is_up(tables, node)) else { return Ok(()) };

    Err(ControlError::Conflict(format!(
        "nothing was restored, because node {} has returned with {} {}; if you still need the backup, restore it there, or \
         under another name with --as",
        node_name(tables, returned),
        part.kind,
        part.name()
    )))
}

/// A node only knows its own writers of a path on a shared file system.
pub(super) fn check_no_remote_writer(tables: &Tables, restored: &RestoredPart) -> Result<(), ControlError> {
    let source = &restored.destination.source;
    for record in claims::on_source(tables, source).into_iter().filter(|record| record.node != restored.node) {
        let is_shared = record.claim.data.iter().any(|data| data.source == *source && data.is_shared);
        let mut tasks = tables.active_tasks_on(&record.node).filter(|task| task.service == record.claim.service);
        if is_shared && tasks.any(|task| task.desired >= TaskState::Running) {
            return Err(ControlError::Conflict(format!(
                "{source} is in use on node {}; stop its services first",
                record.node_name
            )));
        }
    }
    Ok(())
}

/// What is inside a restored directory comes back with that.
fn without_nested(mut parts: Vec<RestoredPart>) -> Vec<RestoredPart> {
    parts.sort_by(|one, other| {
        (&one.node, Path::new(&one.destination.source)).cmp(&(&other.node, Path::new(&other.destination.source)))
    });
    parts.dedup_by(|inner, outer| {
        let is_inside =
            inner.node == outer.node && Path::new(&inner.destination.source).starts_with(&outer.destination.source);
        if is_inside {
            outer.destination.claims.append(&mut inner.destination.claims);
        }
        is_inside
    });
    parts
}

fn describe(entry: &CatalogEntry) -> String {
    format!("{:.8} ({} of node {})", entry.snapshot.id, entry.part().name(), entry.part().node_name)
}
