//! The transactions of a volume's move. `mover` carries out the steps between them.

use std::collections::BTreeSet;
use std::sync::Arc;

use hoist_proto::{
    clock::Timestamp,
    id::{NodeId, TaskId},
    label,
    protocol::Protocol,
    spec::{
        Availability, ClusterVolume, FailedMove, MovePhase, Node, NodeState, ServiceMode, ServiceSpec, Task, VolumeMove,
    },
};
use hoist_scheduler::{TaskRequirements, fits};
use hoist_store::{Tables, Tx};

use super::{ControlApi, ControlError, notifications::change_automation};
use crate::{
    jobs::replicas,
    placement::{awaited, bridges, checkpoints, inventory, moves, partitions},
    protocol_version,
    tasks::{new_task, node_name},
};

/// Returns the move of a volume to a node, or why there can be none.
fn plan(tables: &Tables, name: &str, to: &Arc<Node>, now: Timestamp) -> Result<VolumeMove, String> {
    protocol_version::require(tables, Protocol::MOVES_AND_BACKUPS, "moving volumes")?;
    if moves::move_of(tables, name).is_some() {
        return Err("its last move is not finished yet".into());
    }
    let from = moves::location(tables, name).and_then(|id| tables.nodes().get(id)).ok_or("no node has it")?;
    if from.id == to.id {
        return Err("it is there already".into());
    }

    let volumes = moves::group(tables, name, &from.id);
    let has_anonymous = volumes.iter().any(|volume| tables.volumes().named(volume).is_none());
    let needed = if has_anonymous { Protocol::CLAIMS } else { Protocol::MOVES_AND_BACKUPS };
    for node in [from, to] {
        if node.status.state != NodeState::Ready || node.description.protocol < needed {
            return Err(format!("node {} is not ready, or has an older version of Hoist", node.display_name()));
        }
    }

    for volume in &volumes {
        if moves::move_of(tables, volume).is_some() {
            return Err(format!("a move of volume {volume} is not finished yet"));
        }
        if moves::restore_of(tables, volume).is_some() {
            return Err(format!("volume {volume} is being restored"));
        }
        if checkpoints::covers(tables, volume) {
            return Err(format!("the service of volume {volume} is being updated"));
        }
        if let Some(other) = inventory::holders(tables, volume).find(|node| **node != from.id) {
            return Err(format!(
                "node {} has a volume {volume} too; remove the one that is not needed",
                node_name(tables, other)
            ));
        }
        for service in moves::users(tables, volume).filter(|service| !service.spec.labels.contains_key(label::JOB)) {
            let (spec, task) = (&service.spec, new_task(service, 1, None, TaskId::random()));
            if let Some(why) = why_cannot_follow(spec, &task, from, to) {
                return Err(format!("service {} mounts it, and cannot follow it to that node: {why}", spec.name));
            }

            if !partitions::is_in_partition(tables, &task, to) {
                return Err(format!("service {} mounts it, and that node is not in its partition", spec.name));
            }
            if let Some(reservation) = replicas::reservations_for_others(tables, &task.spec, to, now).first() {
                let service = &spec.name;
                let reservation = &reservation.name;
                return Err(format!(
                    "service {service} mounts it, and reservation {reservation} keeps that node for others"
                ));
            }

            let mut users = tables.tasks_of(&service.id).filter(|task| task.node.as_ref() == Some(&from.id));
            let anchor = users.find_map(|task| moves::immovable_part(tables, task));
            if let Some(anchor) = anchor.or_else(|| moves::immovable_part(tables, &task)) {
                return Err(format!("service {} mounts it, and also {anchor}, which cannot be moved", spec.name));
            }
        }
    }

    let moving = VolumeMove {
        volumes: volumes.into_iter().collect(),
        from: from.id.clone(),
        to: to.id.clone(),
        phase: MovePhase::Requested,
    };
    awaited::why_target_is_full(tables, &moving).map_or(Ok(moving), Err)
}

fn why_cannot_follow(spec: &ServiceSpec, task: &Task, from: &Node, to: &Arc<Node>) -> Option<&'static str> {
    if matches!(spec.mode, ServiceMode::Global | ServiceMode::GlobalJob) {
        Some("a global service has a volume on each node")
    } else if spec.task.files_on.as_ref() == Some(&from.id) {
        Some("it mounts files of its present node")
    } else if to.spec.availability != Availability::Active {
        Some("the node is paused or drained")
    } else if !spec.task.placement.is_met_by(to) {
        Some("its constraints exclude it; first deploy it with constraints that allow both nodes")
    } else {
        (!fits(&TaskRequirements::of(task), to)).then_some("the node lacks the platform or the resources that it needs")
    }
}

fn set_node(tx: &mut Tx<'_>, moving: &VolumeMove, node: &NodeId) -> Result<(), ControlError> {
    let ids: Vec<_> = moving.volumes.iter().filter_map(|name| Some(tx.volumes().named(name)?.id.clone())).collect();
    let is_switch = *node == moving.to;

    for id in ids {
        tx.modify::<ClusterVolume>(&id, |volume| {
            volume.nodes = vec![node.clone()];
            volume.unreported_by = if is_switch { vec![moving.from.clone(), moving.to.clone()] } else { Vec::new() };
        })?;
    }
    Ok(())
}

impl ControlApi {
    /// Completes the short name under which an anonymous volume is shown.
    pub fn full_volume_name(&self, name: &str) -> String {
        self.inner.store.view(|tables| {
            let anonymous = moves::anonymous_data(tables, name).filter(|_| tables.volumes().named(name).is_none());
            anonymous.map_or(name, |(_, data)| &data.source).to_owned()
        })
    }

    /// Records that a volume is to move to a node, with those that share its tasks. Returns the id of the move.
    #[hoist_toolbox::boxed]
    pub async fn request_move(&self, name: &str, node: &str) -> Result<String, ControlError> {
        let (to, id) = (Arc::new(self.node(node)?), TaskId::random().to_string());
        let update = self.inner.store.update(|tx| {
            let refused =
                |why| ControlError::Refused(format!("cannot move volume {name} to node {}: {why}", to.display_name()));
            let moving = plan(tx, name, &to, tx.now()).map_err(refused)?;
            change_automation(tx, |automation| {
                automation.failed_moves.retain(|volume, _| !moving.volumes.contains(volume));
                automation.moves.insert(id.clone(), moving);
            })
        });
        update.await?;
        Ok(id)
    }

    /// Waits until the outcome of a volume's move is known, and returns why it has failed.
    #[hoist_toolbox::boxed]
    pub async fn wait_for_move(&self, id: &str, name: &str) -> Option<FailedMove> {
        let outcome = |tables: &Tables| {
            let automation = tables.automation()?;
            // The last phases only wait for the source, which may be down for long.
            let is_decided = automation.moves.get(id).is_none_or(|moving| {
                let is_source_down =
                    tables.nodes().get(&moving.from).is_none_or(|from| from.status.state == NodeState::Down);
                matches!(moving.phase, MovePhase::Finishing | MovePhase::Reverting) && is_source_down
            });
            is_decided.then(|| automation.failed_moves.get(name).cloned())
        };
        self.inner.store.wait_for(outcome).await
    }

    /// Names the services that have moved with a volume and are not ready yet, and those that they no longer reach.
    pub fn warnings_after_move(&self, name: &str) -> Vec<String> {
        self.inner.store.view(|tables| {
            let Some(node) = moves::location(tables, name) else { return Vec::new() };
            let volumes = Vec::from_iter(moves::group(tables, name, node));

            let warning = |service| format!("service {service} is not ready yet; see \"hoist service ps {service}\"");
            let starting = moves::starting_users(tables, node, &volumes).into_iter().map(warning);

            let cut_off = bridges::left_behind(tables, name, node).into_iter().map(|service| {
                format!(
                    "service {service} is on another node, and a bridge network does not connect it to the services of \
                     this volume; if it does not follow them, move its volumes too, or remove \"driver: bridge\""
                )
            });
            starting.chain(cut_off).collect()
        })
    }

    /// Counts the services that a move would cut off from those of the volume.
    pub fn count_cut_off(&self, name: &str, to: &NodeId) -> usize {
        self.inner.store.view(|tables| bridges::left_behind(tables, name, to).len())
    }

    /// Returns the volumes that are to leave drained nodes, each with the nodes that could take it. Of those that move
    /// together, there is only the first.
    pub fn volumes_to_drain(&self) -> Vec<(String, Vec<Node>)> {
        let now = self.inner.store.clock().now();
        self.inner.store.view(|tables| {
            let is_drained =
                |node: &Node| node.spec.availability == Availability::Drain && node.status.state == NodeState::Ready;
            let leaving = |volume: &ClusterVolume| {
                let name = &volume.spec.name;
                let node = volume.nodes.last().filter(|_| moves::leaves_on_drain(tables, name) && !volume.removing)?;
                let group: BTreeSet<String> = tables
                    .nodes()
                    .get(node)
                    .filter(|node| is_drained(node))
                    .map(|_| moves::group(tables, name, node))?;
                let first = group.iter().find(|name| tables.volumes().named(name).is_some());
                let is_due = moves::group_leaves_on_drain(tables, &group)
                    && group
                        .iter()
                        .all(|name| moves::move_of(tables, name).is_none() && !checkpoints::covers(tables, name));
                let takers = tables.nodes().iter().filter(|node| {
                    node.spec.availability == Availability::Active && plan(tables, name, node, now).is_ok()
                });
                (first == Some(name) && is_due).then(|| (name.clone(), takers.map(|node| (**node).clone()).collect()))
            };
            tables.volumes().iter().filter_map(|volume| leaving(volume)).collect()
        })
    }

    /// Takes a move from one phase to the next, with all that belongs to that; `None` ends it.
    #[hoist_toolbox::boxed]
    pub(super) async fn advance_move(
        &self,
        id: &str,
        from: MovePhase,
        to: Option<MovePhase>,
        failure: Option<&str>,
    ) -> Result<(), ControlError> {
        let update = self.inner.store.update(|tx| {
            let moving = tx
                .automation()
                .and_then(|automation| automation.moves.get(id))
                .filter(|moving| moving.phase == from)
                .cloned();
            let moving = moving.ok_or_else(|| ControlError::Precondition("the move has changed meanwhile".into()))?;
            match to {
                Some(MovePhase::Stopping) => moves::stop_users(tx, &moving.from, &moving.volumes)?,
                Some(MovePhase::Switched) => set_node(tx, &moving, &moving.to)?,
                Some(MovePhase::Reverting) if from == MovePhase::Switched => set_node(tx, &moving, &moving.from)?,
                _ => {}
            }
            let at = tx.now();
            change_automation(tx, |automation| {
                let failed = failure.iter().flat_map(|why| {
                    moving.volumes.iter().map(|name| (name.clone(), FailedMove { at, why: (*why).to_owned() }))
                });
                automation.failed_moves.extend(failed);
                match to {
                    Some(phase) => automation.moves.insert(id.to_owned(), VolumeMove { phase, ..moving.clone() }),
                    None => automation.moves.remove(id),
                };
            })
        });
        update.await
    }
}
