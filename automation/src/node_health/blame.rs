//! Tells a node that has lost a file system from a directory that was deleted, mistyped or never shared.

use std::sync::Arc;

use futures_util::future::join_all;
use hoist_api::call_node;
use hoist_proto::spec::{DirectoryRole, DirectoryState, JobDirectory, MountChange, Node, NodeFault, NodeFaultSource};

use super::can_be_asked;
use crate::Leader;

/// The most nodes with which one is compared.
const MAX_WITNESSES: usize = 8;
/// The root directories of ext4, XFS and Btrfs have the same low number on every disk.
const MAX_ROOT_INODE: u64 = 256;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The job starts, and fails by itself if it needs the directory.
    Start,
    /// The job waits again, but the node keeps taking others.
    Postpone,
    /// The node is set aside; the text says what is wrong with the directory.
    Fault(&'static str),
}

impl Verdict {
    pub(super) fn fault(self, directory: &JobDirectory) -> Option<NodeFault> {
        let Self::Fault(problem) = self else { return None };
        let name = match directory.role {
            DirectoryRole::Home => "home directory",
            DirectoryRole::Mount | DirectoryRole::NodeFiles => "partition mount",
            DirectoryRole::Work => "directory",
        };

        let reason = format!("{name} {} {problem}", directory.path.escape_debug());
        Some(NodeFault { source: NodeFaultSource::Directory(directory.clone()), reason })
    }
}

/// Compares a node's directory with those of others; `None` if the node does not answer.
pub(super) async fn judge(leader: &Leader, node: &Node, directory: &JobDirectory) -> Option<Verdict> {
    let others: Vec<Arc<Node>> = leader.view(|tables| {
        let others = tables.nodes().iter().filter(|other| other.id != node.id && can_be_asked(other));
        others.take(MAX_WITNESSES).cloned().collect()
    });

    // The node comes last, so that a directory that is being created does not count as missing there alone.
    let answers = join_all(others.iter().map(|other| call_node(&leader.state, other, directory.clone()))).await;
    let others: Vec<DirectoryState> = answers.into_iter().flatten().collect();
    let own = call_node(&leader.state, node, directory.clone()).await.ok()?;

    let verdict = decide(directory.role, own, &others);
    tracing::debug!(node = node.display_name(), ?directory, ?own, ?others, ?verdict, "examined a job's directory");
    Some(verdict)
}

fn decide(role: DirectoryRole, own: DirectoryState, others: &[DirectoryState]) -> Verdict {
    let found: Vec<_> = others.iter().filter(|state| matches!(state, DirectoryState::Present { .. })).collect();
    let is_users_choice = role == DirectoryRole::Work;

    let (mount, is_bare, problem) = match own {
        DirectoryState::Present { .. } | DirectoryState::Closed => return Verdict::Start,
        DirectoryState::Unresponsive if is_users_choice && found.is_empty() => return Verdict::Postpone,
        DirectoryState::Unresponsive => return Verdict::Fault("does not respond"),
        DirectoryState::Missing { .. } if role == DirectoryRole::Mount => return Verdict::Fault("is missing"),
        DirectoryState::Missing { mount, is_below_empty } => (mount, is_below_empty, "is missing"),
        DirectoryState::Empty { mount } => (mount, true, "is not mounted"),
    };
    let is_missing = matches!(own, DirectoryState::Missing { .. });

    // Equal inodes reveal shared file systems of other kinds, except at the roots of local ones.
    let is_shared = found.iter().enumerate().any(|(place, state)| match state {
        DirectoryState::Present { is_on_network: true, .. } => true,
        DirectoryState::Present { inode, .. } => *inode > MAX_ROOT_INODE && found[..place].contains(state),
        _ => false,
    });
    let is_expected = !is_users_choice || !found.is_empty();

    let is_lost = match mount {
        MountChange::Unmounted => is_expected,
        MountChange::Replaced => is_shared || is_bare && is_missing && is_expected,
        // The node may never have had it, so this takes at most half of the nodes.
        MountChange::None => {
            is_shared && found.len() * 2 > others.len() && (is_bare || !is_users_choice && found.len() > 1)
        }
    };
    if is_lost { Verdict::Fault(problem) } else { Verdict::Start }
}

#[cfg(test)]
mod tests {
    use DirectoryRole::{Home, Mount, Work};
    use DirectoryState::{Empty, Missing, Present, Unresponsive};

    use super::*;

    #[test]
    fn a_node_is_blamed_only_with_evidence() {
        let local = |inode| Present { inode, is_on_network: false };
        let nfs = Present { inode: 1000, is_on_network: true };
        let absent = Missing { mount: MountChange::None, is_below_empty: false };
        let bare = Missing { mount: MountChange::None, is_below_empty: true };
        let unmounted = Missing { mount: MountChange::Unmounted, is_below_empty: true };
        let empty = Empty { mount: MountChange::None };
        let missing = Verdict::Fault("is missing");

        for (case, role, own, others, expected) in [
            ("deleted", Work, absent, vec![absent, absent], Verdict::Start),
            ("just created", Work, absent, vec![nfs, nfs], Verdict::Start),
            ("no home anywhere", Home, bare, vec![bare], Verdict::Start),
            ("homes were never shared", Home, bare, vec![local(1000), local(2000)], Verdict::Start),
            ("only on the login node", Home, bare, vec![nfs, bare], Verdict::Start),
            ("retired file system", Work, unmounted, vec![unmounted], Verdict::Start),
            ("unused local disk", Mount, empty, vec![local(2), local(2)], Verdict::Start),
            ("one user's server hangs", Work, Unresponsive, vec![Unresponsive], Verdict::Postpone),
            ("hangs here", Work, Unresponsive, vec![nfs], Verdict::Fault("does not respond")),
            ("new node", Home, bare, vec![local(1000), local(1000)], missing),
            ("all have lost it", Home, unmounted, vec![unmounted], missing),
            ("mount point alone", Mount, empty, vec![nfs], Verdict::Fault("is not mounted")),
            ("no mount point", Mount, absent, vec![], missing),
        ] {
            assert_eq!(decide(role, own, &others), expected, "{case}");
        }
    }
}
