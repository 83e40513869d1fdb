//! What the queue knows about the owners of jobs, and how it asks a node about them.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::id::NodeId;

/// Where and by which right a job was submitted. The queue checks before each start that this still holds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JobLogin {
    /// The node whose user database describes the submitter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeId>,
    pub access: QueueAccess,
    /// An admin has submitted the job for another user.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_for_other: bool,
    /// A priority that an admin has given the job later.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub granted_priority: Option<i32>,
}

/// The right by which a user has reached the queue.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QueueAccess {
    /// The rule `unprivileged`.
    Unprivileged,
    /// Membership in the group of the daemon's socket.
    SocketGroup,
    /// One that the user database does not show, such as an access control list on the socket.
    #[default]
    #[serde(other)]
    Other,
}

/// What the queue remembers about a user, to recognise them under another name or while they cannot be looked up.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KnownUser {
    pub uid: u32,
    pub home: String,
    /// The uid has since been given to somebody else.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_former: bool,
    /// A node that has had the account.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeId>,
    /// The user's groups among those that the rules name, without the `@`.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub groups: BTreeSet<String>,
    /// All groups that the user database has ever given the user. Others come from their login, as with PAM.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub listed_gids: BTreeSet<u32>,
}

/// What the user database has said about the caller of a request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum CallerAccount {
    /// It was not asked, or has never known the caller.
    #[default]
    Unchecked,
    /// The caller's groups among those that the rules name.
    InGroups(BTreeSet<String>),
    /// It does not answer, or no longer knows the caller.
    Unavailable,
}

/// The key by which a user is looked up.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UserKey {
    Uid(u32),
    Name(String),
}

/// A request to a node's user database.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserQuery {
    pub user: UserKey,
    /// The names of the groups in which membership matters.
    pub groups: BTreeSet<String>,
}

/// An entry of a node's user database.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UserAccount {
    pub name: String,
    pub uid: u32,
    pub gid: u32,
    pub home: String,
    /// All groups, including the primary one.
    pub gids: BTreeSet<u32>,
    /// The user's groups among those of the query.
    pub groups: BTreeSet<String>,
    pub is_in_socket_group: bool,
}
