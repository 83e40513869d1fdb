//! The images that were pushed to the cluster's own registry.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::RecordMeta;
use crate::id::{ManifestId, NodeId};

/// A manifest in one repository. Its bytes are a blob like the others.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PushedManifest {
    pub id: ManifestId,
    pub meta: RecordMeta,
    /// The first segment is the project.
    pub repository: String,
    pub digest: String,
    pub media_type: String,
    /// When it was last pushed under each tag.
    pub tags: BTreeMap<String, Timestamp>,
    /// The sizes of the manifest itself, and of its configuration and layers, by digest.
    pub blobs: BTreeMap<String, u64>,
    /// The digests of the manifests that an index lists.
    pub children: BTreeSet<String>,
    /// The nodes that have all its blobs, including those that are down.
    pub nodes: BTreeSet<NodeId>,
    pub pushed: Timestamp,
    pub pushed_by: String,
}

impl PushedManifest {
    pub fn project(&self) -> &str {
        repository_project(&self.repository)
    }
}

/// Returns the project to which a repository or an image in it belongs.
pub fn repository_project(repository: &str) -> &str {
    repository.split(['/', ':', '@']).next().unwrap_or(repository)
}

/// Returns the name of an image without its domain, if that is one of the registry's.
pub fn pushed_path<'a>(registry_domains: &BTreeSet<String>, image: &'a str) -> Option<&'a str> {
    let (domain, path) = image.split_once('/')?;
    registry_domains.contains(domain).then_some(path)
}

/// An entry of `GET /hoist/v1/registry/images`, or of what `rm` and `prune` remove.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PushedImage {
    pub repository: String,
    /// `None` for a manifest that only has its digest.
    pub tag: Option<String>,
    pub digest: String,
    /// Of all its platforms, as they were pushed.
    pub bytes: u64,
    pub pushed: Timestamp,
    pub pushed_by: String,
    /// How many nodes that are not down have it.
    pub copies: usize,
    /// Whether a service, a kept revision, a job or a schedule names it.
    pub is_in_use: bool,
}

impl PushedImage {
    /// How much of a digest lists show, and is enough to name it.
    pub const SHORT_DIGEST_CHARS: usize = "sha256:".len() + 12;

    /// Returns `repository:tag`, or else `repository@digest`.
    pub fn name(&self) -> String {
        match &self.tag {
            Some(tag) => format!("{}:{tag}", self.repository),
            None => format!("{}@{}", self.repository, self.digest),
        }
    }
}

/// The body of `POST /hoist/v1/registry/prune`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegistryPrune {
    /// A project or a repository; `None` for all that the caller may deploy.
    #[serde(default)]
    pub within: Option<String>,
    /// How many of each repository's newest tags stay.
    pub keep: usize,
    #[serde(default)]
    pub dry_run: bool,
}
