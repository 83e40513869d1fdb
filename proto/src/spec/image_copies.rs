//! The copies of images that no registry has, and images that one node fetches for another.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::RegistryAuth;
use crate::id::NodeId;

/// How many nodes keep an image that no registry has, unless the cluster's settings say otherwise.
pub const DEFAULT_IMAGE_COPIES: u32 = 2;

/// An image that the cluster needs and no registry has. It is stored, so that a new leader knows what lost nodes have.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KeptImage {
    /// The names by which services and jobs refer to it.
    pub names: BTreeSet<String>,
    /// The nodes that keep it on their disks, including those that are down.
    pub nodes: BTreeSet<NodeId>,
}

/// An image in a node's report.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HeldImage {
    pub id: String,
    pub platform: String,
    /// Names with tags, in their short form.
    pub tags: Vec<String>,
    /// Names with digests, in their short form. An image gets one when it is pulled or pushed.
    pub digests: Vec<String>,
    pub last_tagged: Option<jiff::Timestamp>,
    /// Whether the node keeps it for the cluster.
    pub is_kept: bool,
    /// Whether it is part of the binary, so that every node has it.
    pub is_builtin: bool,
}

/// The body of `POST /hoist/v1/images/keep`: an image that a node is to keep for the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeepImage {
    pub id: String,
    /// The nodes that have it, with their addresses.
    pub sources: Vec<(NodeId, String)>,
}

/// The body of `POST /hoist/v1/images/relay`: an image that a manager is to pull for another node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RelayImage {
    pub image: String,
    pub platform: Option<String>,
    pub auth: Option<RegistryAuth>,
    /// The node has another source, so a registry that fails is not asked again.
    pub has_fallback: bool,
}

/// Why a manager has not pulled an image for another node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum RelayError {
    /// The registry or the manager cannot serve it now.
    #[error("{0}")]
    Unavailable(String),
    /// The registry lacks the image, or does not accept the credentials.
    #[error("{0}")]
    Refused(String),
}
