//! Reconciles raft's voters with the node records: the records define which managers should have a vote, and this loop
//! changes raft's membership to match.

use std::{collections::BTreeMap, time::Duration};

use hoist_proto::{
    id::NodeId,
    spec::{Cluster, Node, RaftMember, Role},
};
use hoist_raft::{
    Raft, RaftMemberStatus,
    messages::{ConfChangeSingle, ConfChangeType, ConfChangeV2},
};
use hoist_store::{RecordKind, Store, StoreError, Tables, Tx, WatchWakeup};
use tokio_util::sync::CancellationToken;

use crate::{peers, protocol_version};

/// A manager that lacks fewer entries than this is close enough to get a vote.
const MAX_LAG_FOR_PROMOTION: u64 = 100;
const MEMBERSHIP_POLL_INTERVAL: Duration = Duration::from_secs(1);
const MEMBERSHIP_FAST_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// One step towards the desired raft membership.
#[derive(Debug, Clone, PartialEq, Eq)]
enum MembershipStep {
    /// A node's role follows its spec.
    Role(NodeId, bool),
    /// A manager becomes a learner: it receives the log, but has no vote yet.
    Learn(u64),
    /// A manager that has the log becomes a voter, and members without a node record lose their votes: if the manager
    /// lost its log, its earlier vote would otherwise still count although nobody casts it.
    Vote(u64, Vec<u64>),
    /// A manager is removed from raft.
    Remove(u64),
    /// The leader itself is to be removed, so another one takes over first.
    HandOver(u64),
    /// A node is no longer a manager, and its raft membership is deleted from its record.
    Forget(NodeId),
    Reachable(NodeId, bool),
}

/// Runs until cancelled.
pub(crate) async fn run(store: Store, raft: Raft, cancel: CancellationToken) -> Result<(), StoreError> {
    let ((), mut watch) = store.watch(|_| ());
    loop {
        let members = raft.members().await;
        let me = raft.status().borrow().id;
        let steps = store.view(|tables| plan(tables, &members, me));
        let mut pause = if members.iter().all(|member| member.voter) {
            MEMBERSHIP_POLL_INTERVAL
        } else {
            MEMBERSHIP_FAST_POLL_INTERVAL
        };
        for step in steps {
            tracing::debug!(?step, "managers");
            pause = MEMBERSHIP_FAST_POLL_INTERVAL;
            if let Err(error) = act(&store, &raft, step).await {
                match error {
                    StoreError::Propose(_) => tracing::debug!(%error, "cannot change the managers yet"),
                    error => return Err(error),
                }
                break;
            }
        }
        let until = tokio::time::Instant::now() + pause;
        loop {
            tokio::select! {
                biased;
                () = cancel.cancelled() => return Ok(()),
                () = tokio::time::sleep_until(until) => break,
                wake = watch.next() => match wake {
                    WatchWakeup::Closed => return Ok(()),
                    WatchWakeup::Resync => break,
                    WatchWakeup::Commits(commits) => {
                        if commits.iter().any(|commit| commit.events.iter().any(|event| event.of::<Node>().is_some())) {
                            break;
                        }
                    }
                },
            }
        }
    }
}

/// Records the raft id of a running manager, and the address at which the others reach it.
///
/// Returns the reason if the manager may not take part because its binary is too old; `cluster` is used if the
/// cluster's record does not exist yet.
///
/// # Errors
/// Fails if the node is not in this cluster, or if another node has that raft id.
pub fn register_raft_member(
    tx: &mut Tx<'_>,
    cluster: &Cluster,
    id: &NodeId,
    raft_id: u64,
    address: &str,
) -> Result<Result<(), String>, StoreError> {
    let now = tx.cluster().map_or(cluster, |now| &**now);
    if let Err(why) = tx.get::<Node>(id).map_or(Ok(()), |node| protocol_version::may_manage(now, node)) {
        return Ok(Err(why));
    }
    let has_number = |node: &Node| node.raft.as_ref().is_some_and(|raft| raft.id == raft_id);
    if tx.nodes().iter().any(|other| other.id != *id && has_number(other)) {
        return Err(StoreError::NameTaken { kind: RecordKind::Node, name: raft_id.to_string() });
    }
    let host = peers::host(address);
    let is_known = |node: &Node| has_number(node) && node.status.address == host && node.address == address;
    // A manager reports this at each start, and it seldom changes.
    if !tx.get::<Node>(id).is_some_and(|node| is_known(node)) {
        tx.modify::<Node>(id, |node| {
            if !has_number(node) {
                // The manager does not count as reachable until it is a voter.
                node.raft = Some(RaftMember { id: raft_id, reachable: false });
            }
            node.status.address = host;
            node.address = address.to_owned();
        })?;
    }
    Ok(Ok(()))
}

/// Returns the next steps, with at most one membership change, because raft applies those one at a time.
fn plan(tables: &Tables, members: &[RaftMemberStatus], me: u64) -> Vec<MembershipStep> {
    let mut steps = Vec::new();
    let mut change = None;
    let known: BTreeMap<u64, &RaftMemberStatus> = members.iter().map(|member| (member.id, member)).collect();
    // A member that no node record refers to must be removed.
    let placed = |id: u64| tables.nodes().iter().any(|node| node.raft.as_ref().is_some_and(|raft| raft.id == id));
    let strangers = || members.iter().map(|member| member.id).filter(|id| *id != me && !placed(*id));
    for node in tables.nodes().iter() {
        let wanted = node.spec.role == Role::Manager;
        let member = node.raft.as_ref().and_then(|raft| known.get(&raft.id).copied());
        match (&node.raft, wanted) {
            (None, _) if node.manager != wanted => steps.push(MembershipStep::Role(node.id.clone(), wanted)),
            (None, _) => {}
            (Some(_), true) if !node.manager => steps.push(MembershipStep::Role(node.id.clone(), true)),
            (Some(raft), true) => match member {
                None => change = change.or(Some(MembershipStep::Learn(raft.id))),
                Some(member) if !member.voter && member.active && member.behind < MAX_LAG_FOR_PROMOTION => {
                    change = change.or_else(|| Some(MembershipStep::Vote(raft.id, strangers().collect())));
                }
                Some(_) => {}
            },
            (Some(raft), false) => match member {
                None => steps.push(MembershipStep::Forget(node.id.clone())),
                Some(_) if raft.id != me => {
                    if can_do_without(members, raft.id) {
                        change = change.or(Some(MembershipStep::Remove(raft.id)));
                    }
                }
                Some(_) => {
                    let heir = members.iter().filter(|other| other.id != me && other.voter && other.heard);
                    if let Some(heir) = heir.min_by_key(|member| member.behind) {
                        change = change.or(Some(MembershipStep::HandOver(heir.id)));
                    }
                }
            },
        }
        if let (Some(raft), Some(member)) = (&node.raft, member) {
            let reachable = member.active && member.voter;
            if raft.reachable != reachable {
                steps.push(MembershipStep::Reachable(node.id.clone(), reachable));
            }
        }
    }
    steps.extend(change.or_else(|| strangers().next().map(MembershipStep::Remove)));
    steps
}

/// Whether the remaining members are known to form a majority without this one. A new leader has not heard from any
/// member yet.
fn can_do_without(members: &[RaftMemberStatus], id: u64) -> bool {
    let left = members.iter().filter(|member| member.voter && member.id != id);
    left.clone().filter(|member| member.heard).count() * 2 > left.count()
}

async fn act(store: &Store, raft: &Raft, step: MembershipStep) -> Result<(), StoreError> {
    let change = |changes: Vec<(u64, ConfChangeType)>| async move {
        let single = |(node_id, change_type)| ConfChangeSingle { change_type, node_id, ..ConfChangeSingle::default() };
        let changes: Vec<_> = changes.into_iter().map(single).collect();
        let change = ConfChangeV2 { changes: changes.into(), ..ConfChangeV2::default() };
        raft.change_membership(change).await.map_err(StoreError::Propose)
    };
    match step {
        MembershipStep::Learn(id) => change(vec![(id, ConfChangeType::AddLearnerNode)]).await,
        MembershipStep::Vote(id, gone) => {
            let gone = gone.into_iter().map(|id| (id, ConfChangeType::RemoveNode));
            change([(id, ConfChangeType::AddNode)].into_iter().chain(gone).collect()).await
        }
        MembershipStep::Remove(id) => change(vec![(id, ConfChangeType::RemoveNode)]).await,
        MembershipStep::HandOver(id) => {
            raft.transfer_to(id);
            Ok(())
        }
        MembershipStep::Role(id, manager) => modify(store, &id, |node| node.manager = manager).await,
        MembershipStep::Forget(id) => {
            modify(store, &id, |node| {
                node.raft = None;
                node.manager = false;
            })
            .await
        }
        MembershipStep::Reachable(id, reachable) => {
            modify(store, &id, |node| {
                if let Some(raft) = &mut node.raft {
                    raft.reachable = reachable;
                }
            })
            .await
        }
    }
}

/// Changes a node's record; a node that was removed meanwhile needs no change.
async fn modify(store: &Store, id: &NodeId, change: impl FnOnce(&mut Node) + Send) -> Result<(), StoreError> {
    match store.update(|tx| tx.modify::<Node>(id, change)).await {
        Err(StoreError::NotFound { .. }) => Ok(()),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestControlPlane;

    fn member(id: u64) -> RaftMemberStatus {
        RaftMemberStatus { id, voter: true, active: true, heard: true, behind: 0 }
    }

    /// Returns three managers with the raft ids 1 to 3.
    async fn three() -> (TestControlPlane, Vec<NodeId>) {
        let world = TestControlPlane::new(3).await;
        let nodes: Vec<NodeId> = world.store.view(|tables| tables.nodes().iter().map(|node| node.id.clone()).collect());
        for (id, number) in nodes.iter().zip(1..) {
            let place = |node: &mut Node| {
                node.spec.role = Role::Manager;
                node.manager = true;
                node.raft = Some(RaftMember { id: number, reachable: true });
                node.description.protocol = hoist_proto::protocol::Protocol::NEWEST;
            };
            world.store.update(|tx| tx.modify::<Node>(id, place)).await.unwrap();
        }
        (world, nodes)
    }

    fn planned(world: &TestControlPlane, members: &[RaftMemberStatus]) -> Vec<MembershipStep> {
        world.store.view(|tables| plan(tables, members, 1))
    }

    #[tokio::test]
    async fn manager_that_lost_its_log_replaces_its_old_raft_member() {
        let (world, nodes) = three().await;
        let members = [member(1), RaftMemberStatus { active: false, heard: false, ..member(2) }, member(3)];
        let cluster = world.store.view(|tables| (**tables.cluster().unwrap()).clone());
        let place =
            world.store.update(|tx| register_raft_member(tx, &cluster, &nodes[1], 9, "192.0.2.9:2377")).await.unwrap();
        place.unwrap();
        assert_eq!(planned(&world, &members), [MembershipStep::Learn(9)]);
        // The vote that nobody casts is removed while the log is being sent, or at the latest when the manager gets its
        // new vote.
        let fills = RaftMemberStatus { voter: false, behind: MAX_LAG_FOR_PROMOTION, ..member(9) };
        assert_eq!(planned(&world, &[&members[..], &[fills]].concat()), [MembershipStep::Remove(2)]);
        let filled = RaftMemberStatus { voter: false, ..member(9) };
        assert_eq!(planned(&world, &[&members[..], &[filled]].concat()), [MembershipStep::Vote(9, vec![2])]);
        // The manager does not count as reachable until it is a voter.
        assert!(world.store.view(|tables| !tables.get::<Node>(&nodes[1]).unwrap().raft.as_ref().unwrap().reachable));
        let rest = [member(1), member(3), member(9)];
        assert_eq!(planned(&world, &rest), [MembershipStep::Reachable(nodes[1].clone(), true)]);
        // Repeating this changes nothing, and no other node can have the same id.
        let index = world.store.index();
        let again = |at: usize| {
            let (store, cluster, node) = (world.store.clone(), cluster.clone(), nodes[at].clone());
            async move { store.update(|tx| register_raft_member(tx, &cluster, &node, 9, "192.0.2.9:2377")).await }
        };
        assert_eq!(again(1).await.unwrap(), Ok(()));
        assert_eq!(world.store.index(), index);
        assert!(again(2).await.is_err());
    }

    #[tokio::test]
    async fn member_is_not_removed_until_the_others_have_responded() {
        let (world, nodes) = three().await;
        world.store.update(|tx| tx.modify::<Node>(&nodes[2], |node| node.spec.role = Role::Worker)).await.unwrap();
        let believed = RaftMemberStatus { heard: false, ..member(2) };
        assert_eq!(planned(&world, &[member(1), believed, member(3)]), []);
        assert_eq!(planned(&world, &[member(1), member(2), member(3)]), [MembershipStep::Remove(3)]);
    }
}
