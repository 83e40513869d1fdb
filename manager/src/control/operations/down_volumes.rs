//! The volumes of `down --volumes`. They are marked only after the containers are gone, so that a command that fails or
//! is interrupted before that leaves them as they are.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use hoist_proto::{
    id::{NodeId, VolumeId},
    spec::{
        Claim, ClaimStanding, ClusterVolume, DataKind, DownOptions, Mount, NodeState, RecordMeta, Service, TaskSpec,
    },
};
use hoist_store::{RecordIndex, StoreError, Tables, Tx};

use super::down::{PendingRemovals, other_user};
use crate::{
    claims, control::watch::RemovalReports, deletion_orders::DeletionOrder, placement::volumes::noted,
    tasks::unreachable_hint,
};

/// Records the file's volumes again that the project has claimed, and whose deletion has ended with an earlier leader.
pub(super) fn restore_claimed_records(tx: &mut Tx<'_>, project: &str, options: &DownOptions) -> Result<(), StoreError> {
    for name in options.volume_names.iter().flatten() {
        let is_own = |claim: &Claim| {
            let is_local = claim.all_data().any(|data| data.source == *name && !data.is_shared);
            is_local && claim.project.as_deref() == Some(project)
        };
        let claimed = tx.claims().by(RecordIndex::Source, name).filter(|record| is_own(&record.claim));
        let nodes: BTreeSet<NodeId> = claimed.map(|record| record.node.clone()).collect();
        let is_unrecorded = tx.volumes().named(name).is_none_or(|there| there.noted);
        let Some(first) = nodes.first().filter(|_| is_unrecorded) else { continue };

        let volume = ClusterVolume {
            project: Some(project.to_owned()),
            external: false,
            noted: false,
            nodes: nodes.iter().cloned().collect(),
            ..noted(name.clone(), None, first)
        };
        restore_record(tx, volume)?;
    }
    Ok(())
}

/// Returns those of a project's volumes that the file names, and that none of the `staying` services has.
pub(super) fn select(volumes: &[Arc<ClusterVolume>], staying: &[Arc<Service>], options: &DownOptions) -> Vec<VolumeId> {
    let stays = |id| staying.iter().any(|service| service.spec.task.volumes.contains(id));
    let is_in_file = |volume: &ClusterVolume| match (&options.volume_names, &options.volumes_in_use) {
        (Some(names), _) if !volume.external => {
            let mut templates =
                volumes.iter().filter(|other| other.key == volume.key && names.contains(&other.spec.name));
            names.contains(&volume.spec.name)
                || templates.any(|template| fills_in(&volume.spec.name, &template.spec.name))
        }
        (_, Some(keys)) => volume.key.as_ref().is_some_and(|key| keys.contains(key)),
        (_, None) => true,
    };

    volumes.iter().filter(|volume| !stays(&volume.id) && is_in_file(volume)).map(|volume| volume.id.clone()).collect()
}

/// Returns whether a volume's name can have come from a template, such as `data-{{.Task.Slot}}`.
fn fills_in(name: &str, template: &str) -> bool {
    let ends = template.split_once("{{").zip(template.rsplit_once("}}"));
    ends.is_some_and(|((start, _), (_, end))| name.starts_with(start) && name.ends_with(end))
}

pub(super) fn is_down(tables: &Tables, node: &NodeId) -> bool {
    tables.nodes().get(node).is_some_and(|node| node.status.state == NodeState::Down)
}

fn resource_name(volume: &ClusterVolume) -> String {
    format!("Volume {}", volume.spec.name)
}

/// Marks the selected volumes that can be removed now, and returns their records as they were.
pub(super) fn mark(
    tx: &mut Tx<'_>,
    going: &mut PendingRemovals,
    order: &DeletionOrder,
) -> Result<Vec<Arc<ClusterVolume>>, StoreError> {
    let mut marked = Vec::new();
    for id in &going.volumes {
        let Some(volume) = tx.volumes().get(id).cloned() else { continue };
        let name = &volume.spec.name;
        if let Some(node) = volume.nodes.iter().find(|node| is_down(tx, node)) {
            let copy = if volume.replaced_on.contains(node) { "an outdated copy" } else { "it" };
            going
                .unfinished
                .push(format!("volume {name} is kept, because {copy} is on {}", unreachable_hint(tx, node)));
            continue;
        }

        let mounts =
            |task: &TaskSpec| task.container.mounts.iter().filter_map(Mount::named_volume).any(|own| own == name);
        if let Some(user) = other_user(tx, |task| task.volumes.contains(id) || mounts(task)) {
            going.shared.push((resource_name(&volume), user));
            continue;
        }

        order.add(id.as_str());
        tx.modify::<ClusterVolume>(id, |volume| volume.removing = true)?;
        going.resources.push(resource_name(&volume));
        marked.push(volume);
    }

    // What was on removed nodes would have been deleted there.
    claims::record::end_lost(tx, |_, data| {
        data.kind == DataKind::Volume && marked.iter().any(|volume| volume.spec.name == data.source)
    })?;
    Ok(marked)
}

/// Names the anonymous volumes that removed services would find again, because their nodes could not delete them.
pub(super) fn unreachable_anonymous(
    tables: &Tables,
    project: &str,
    options: &DownOptions,
    going: &PendingRemovals,
) -> Vec<String> {
    let mut messages = Vec::new();
    for record in claims::abandoned(tables, project, &options.services) {
        let matters = record.standing == ClaimStanding::Current && !going.untied.contains(&record.claim.service);
        if !matters || !is_down(tables, &record.node) {
            continue;
        }

        let place = unreachable_hint(tables, &record.node);
        let kept = record.claim.data.iter().filter(|data| data.kind == DataKind::AnonymousVolume);
        messages.extend(kept.map(|data| format!("{data} is kept, because it is on {place}")));
    }
    messages
}

/// Returns the nodes that have to report on each volume.
pub(super) fn holders(tables: &Tables, volumes: &[Arc<ClusterVolume>]) -> BTreeMap<String, BTreeSet<NodeId>> {
    let nodes_of = |volume: &ClusterVolume| {
        volume.nodes.iter().filter(|node| tables.nodes().get(node).is_some()).cloned().collect()
    };
    volumes.iter().map(|volume| (resource_name(volume), nodes_of(volume))).collect()
}

/// Returns the records of the marked volumes whose data is still on a node, or may be.
pub(super) fn survivors(
    tables: &Tables,
    marked: &[Arc<ClusterVolume>],
    reports: &RemovalReports,
) -> Vec<ClusterVolume> {
    let survivor = |volume: &Arc<ClusterVolume>| {
        // Other copies of that name were made by hand, and must not become the project's.
        let claimed = claims::on_source(tables, &volume.spec.name);
        let is_own = |node| volume.nodes.last() == Some(node) || claimed.iter().any(|record| record.node == *node);

        let resource = resource_name(volume);
        let nodes = volume.nodes.iter().filter(|node| is_own(node) && reports.may_have_kept(&resource, node));
        ClusterVolume { nodes: nodes.cloned().collect(), removing: false, ..(**volume).clone() }
    };
    marked.iter().map(survivor).filter(|volume| !volume.nodes.is_empty()).collect()
}

/// Gives a project a volume back, so that its next `up` goes to the data, and its next `down` deletes it.
pub(super) fn restore_record(tx: &mut Tx<'_>, volume: ClusterVolume) -> Result<(), StoreError> {
    match tx.volumes().named(&volume.spec.name).cloned() {
        None => tx.put(ClusterVolume { meta: RecordMeta::default(), ..volume }),
        Some(there) if there.noted || there.removing => {
            tx.put(ClusterVolume { id: there.id.clone(), meta: there.meta.clone(), ..volume })
        }
        // An `up` has been quicker.
        Some(_) => Ok(()),
    }
}
