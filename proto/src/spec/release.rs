//! The revisions of a project, the files that it sends, and the rules by which its services change by themselves.

use std::{collections::BTreeMap, time::Duration};

use jiff::Timestamp;
pub use semver::VersionReq;
use serde::{Deserialize, Serialize};

use super::{Mount, MountKind, RecordMeta, ServiceSpec};
use crate::id::{NodeId, RevisionId, TaskId};

/// The definitions that a project's services had after a change.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Revision {
    pub id: RevisionId,
    pub meta: RecordMeta,
    pub project: String,
    /// Counted from 1 within the project.
    pub number: u64,
    /// What has made the revision, and what it has changed, as shown to users.
    pub cause: String,
    pub changes: Vec<String>,
    pub services: Vec<ServiceSpec>,
}

/// An entry of `GET /hoist/v1/projects/{name}/revisions`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevisionSummary {
    pub number: u64,
    pub created: Timestamp,
    pub cause: String,
    pub changes: Vec<String>,
    /// The names of the images, by service.
    pub images: BTreeMap<String, String>,
}

/// The body of `rollback`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RollbackOptions {
    /// `None` means the one before the newest.
    pub revision: Option<u64>,
    /// Waits until every service is running and healthy.
    pub wait: bool,
}

/// A file or directory of a project that the client has stored as an image, in place of a bind mount.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SentFiles {
    /// The image's name: [`Self::REPOSITORY`] with a digest of the content as its tag.
    pub image: String,
    /// The services that are to get the image; others keep their bind mount.
    pub services: Vec<String>,
    /// Whether the daemon's machine has the path too, so that a bind mount would work there.
    pub is_on_daemon: bool,
}

impl SentFiles {
    /// The repository of such images. Its domain is reserved, and never belongs to a registry.
    pub const REPOSITORY: &str = "hoist.invalid/files";
    /// The name of the file or directory in the image.
    pub const ENTRY: &str = "content";

    /// Returns the mount that provides the files at a path of a container.
    pub fn mount(image: &str, target: &str) -> Mount {
        let (source, subpath) = (Some(image.to_owned()), Some(Self::ENTRY.to_owned()));
        Mount {
            kind: MountKind::Image,
            source,
            subpath,
            target: target.to_owned(),
            read_only: true,
            ..Mount::default()
        }
    }
}

/// How a service follows the tags of its image (`x-hoist-update`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowPolicy {
    /// The image in the compose file. As long as that stays the same, `up` keeps the image that was applied last.
    pub image: String,
    /// The versions that may be taken; `None` follows the digest of the image's own tag.
    pub tags: Option<VersionReq>,
    /// How long a digest must have been known before it is taken.
    pub min_age: Duration,
    /// When to check and apply, in UTC.
    pub cron: Option<String>,
    /// Whether a newer image is applied, and not only announced.
    pub applies: bool,
    /// Whether the volumes are restored if a new image never becomes ready.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub undoes_data: bool,
}

/// The copy of a service's volumes from before an update with `undo_data`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataCheckpoint {
    pub id: String,
    /// The definition that is being tried.
    pub spec_hash: String,
    pub volumes: BTreeMap<NodeId, Vec<String>>,
    /// The tasks that had been placed before. Some may have the same definition, from an earlier release.
    pub earlier_tasks: Vec<TaskId>,
    pub phase: CheckpointPhase,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CheckpointPhase {
    /// The service is stopped, and the copy is being made.
    Saving,
    /// The new definition may run.
    Saved,
    /// The service is stopped, and the copy takes the place of the files.
    Restoring,
    /// The new definition has been ready, and may have acknowledged writes. The copy is never restored.
    Obsolete,
}

/// A tag such as `1.27.2-alpine`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VersionTag<'a> {
    pub version: semver::Version,
    /// What a newer tag must have in common with this one: a leading `v`, the count of numbers, and the suffix.
    form: (bool, usize, &'a str),
}

impl<'a> VersionTag<'a> {
    /// Parses a tag that begins with one to three numbers.
    pub fn parse(tag: &'a str) -> Option<Self> {
        let rest = tag.strip_prefix('v').unwrap_or(tag);
        let (numbers, suffix) =
            rest.split_at(rest.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(rest.len()));
        let numbers: Vec<u64> = numbers.split('.').map(|number| number.parse().ok()).collect::<Option<_>>()?;
        let [major, minor, patch] = [0, 1, 2].map(|at| numbers.get(at).copied().unwrap_or(0));
        let form = (rest.len() < tag.len(), numbers.len(), suffix);
        (numbers.len() <= 3).then(|| Self { version: semver::Version::new(major, minor, patch), form })
    }

    /// Returns the tags that are later versions of this one and meet a requirement, the newest first.
    pub fn successors<'t>(&self, tags: &'t [String], wanted: &VersionReq) -> Vec<&'t str> {
        let parsed = tags.iter().filter_map(|tag| Some((VersionTag::parse(tag)?, tag.as_str())));
        let mut later: Vec<_> = parsed
            .filter(|(tag, _)| tag.form == self.form && tag.version > self.version && wanted.matches(&tag.version))
            .collect();
        later.sort_by(|(a, _), (b, _)| b.version.cmp(&a.version));
        later.into_iter().map(|(_, text)| text).collect()
    }
}

/// An image that a followed tag has referred to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeenImage {
    /// The name with the tag.
    pub name: String,
    pub digest: String,
    /// The age is counted from here, because a publisher can give an image any date.
    pub first_seen: Timestamp,
    pub state: SeenImageState,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SeenImageState {
    /// It is too young, or the schedule has not come yet.
    Waiting,
    /// The service ran it when it was first seen.
    Running,
    Announced(Timestamp),
    /// It is never applied again, so a rollback lasts.
    Applied(Timestamp),
}

/// How the number of a service's replicas follows its load (`x-hoist-scale`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AutoscalePolicy {
    pub min: u32,
    pub max: u32,
    /// The desired mean load, in percent of a replica's reserved CPUs, or else of its limit, or else of one CPU.
    pub cpu: Option<u32>,
    /// The desired number of open requests for each replica.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requests: Option<u32>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn successors_keep_the_form_of_the_tag() {
        let tags = ["1.26.9", "1.27", "1.27.1", "1.27.10", "1.27.2-alpine", "v1.27.3", "1.27.4rc1", "1.28.0", "latest"];
        let tags = tags.map(str::to_owned);
        let after = |tag, wanted: &str| VersionTag::parse(tag).unwrap().successors(&tags, &wanted.parse().unwrap());
        assert_eq!(after("1.27.0", "~1.27"), ["1.27.10", "1.27.1"]);
        assert_eq!(after("1.27.0-alpine", "^1"), ["1.27.2-alpine"]);
        assert_eq!(after("v1.0.0", "*"), ["v1.27.3"]);
        assert_eq!(after("1.26", "^1"), ["1.27"]);
        assert_eq!(["latest", "1.", "1.2.3.4", ""].map(VersionTag::parse), [const { None }; 4]);
    }
}
