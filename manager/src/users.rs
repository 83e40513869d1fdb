//! Asks the nodes' user databases.

use std::{collections::BTreeSet, sync::Arc};

use futures_util::future::BoxFuture;
use hoist_proto::{
    id::NodeId,
    protocol::Protocol,
    spec::{Node, NodeState, UserAccount, UserKey, UserQuery},
};
use hoist_store::Tables;

/// The user databases of the cluster's nodes.
pub trait UserDirectory: Send + Sync + 'static {
    /// Looks a user up on a node, or else on this machine. It answers or fails within a few seconds.
    fn look_up(&self, node: Option<Arc<Node>>, query: UserQuery) -> BoxFuture<'static, UserLookupResult>;
}

/// `Ok(None)` if there is no such user. Some directory services also say this while they are unreachable.
pub type UserLookupResult = Result<Option<UserAccount>, UserLookupError>;

/// A node or its user database has failed, or has not answered in time.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct UserLookupError(pub String);

/// A user, and the node that should know them.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct UserAtNode {
    pub(crate) user: UserKey,
    pub(crate) node: Option<NodeId>,
}

/// The outcome of a lookup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct UserAnswer {
    pub(crate) result: UserLookupResult,
    /// The node that was asked; `None` is this machine.
    pub(crate) node: Option<NodeId>,
    /// The groups that the rules named at that time.
    pub(crate) groups: BTreeSet<String>,
}

impl UserAnswer {
    pub(crate) fn account(&self) -> Option<&UserAccount> {
        self.result.as_ref().ok()?.as_ref()
    }
}

pub(crate) fn named_groups(tables: &Tables) -> BTreeSet<String> {
    let of_queue = tables.queue().into_iter().flat_map(|queue| queue.spec.groups());
    // These decide who may run a project's images.
    let members = tables.access_rules().into_iter().flat_map(|rules| rules.members());
    let of_access = members.filter_map(|member| member.strip_prefix('@'));

    of_queue.chain(of_access).map(str::to_owned).collect()
}

/// Looks a user up on their node. If that is down, gone or too old, another one that has known them stands in, or else
/// this machine: jobs must not depend on a login node.
pub(crate) fn look_up(
    tables: &Tables,
    directory: &dyn UserDirectory,
    whom: &UserAtNode,
) -> BoxFuture<'static, UserAnswer> {
    let known = tables.queue().and_then(|queue| match &whom.user {
        UserKey::Uid(uid) => queue.owners.values().find(|known| known.uid == *uid && !known.is_former),
        UserKey::Name(name) => queue.owners.get(name),
    });
    let can_answer =
        |node: &&Arc<Node>| node.status.state != NodeState::Down && node.description.protocol >= Protocol::SHARED_LAB;
    let candidates = whom.node.iter().chain(known.and_then(|known| known.node.as_ref()));
    let node = candidates.filter_map(|id| tables.nodes().get(id)).find(can_answer).cloned();

    let groups = named_groups(tables);
    let lookup = directory.look_up(node.clone(), UserQuery { user: whom.user.clone(), groups: groups.clone() });
    Box::pin(async move { UserAnswer { result: lookup.await, node: node.map(|node| node.id.clone()), groups } })
}
