//! The revisions of a project, the files that it sends, and the rules by which its services change by themselves.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    time::Duration,
};

use jiff::Timestamp;
pub use semver::VersionReq;
use serde::{Deserialize, Serialize};

use super::{Mount, MountKind, Plan, RecordMeta, RevisionCause, Route, RouteTls, ServiceSpec};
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
    /// `None` for a revision from before release 0.9, and for the state in which Hoist has found a project.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status: Option<RevisionStatus>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<GitCommit>,
    /// The user whose request has made it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub author: Option<String>,
    /// A line for each setting that has changed, without values that may be secret.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub differences: Vec<String>,
    /// The compose files of the last `up` before it. No route of the API returns them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files: Option<Box<super::ProjectFiles>>,
}

/// Identifies a revision on nodes. Its number alone does not, because numbers begin again after `down`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RevisionStamp {
    pub began: Timestamp,
    pub number: u64,
}

impl RevisionStamp {
    /// Returns the value of the label [`crate::label::REVISION`].
    pub fn to_label(self) -> String {
        format!("{}@{}", self.number, self.began)
    }

    pub fn from_label(value: &str) -> Option<Self> {
        let (number, began) = value.split_once('@')?;
        Some(Self { began: began.parse().ok()?, number: number.parse().ok()? })
    }
}

impl Revision {
    pub fn stamp(&self) -> RevisionStamp {
        RevisionStamp { began: self.meta.created, number: self.number }
    }

    pub fn outcome(&self) -> Option<RevisionOutcome> {
        self.status.as_ref().map(|status| status.outcome)
    }

    /// Returns whether a user has asked for it as a rollback.
    pub fn is_rollback(&self) -> bool {
        RevisionCause::parse(&self.cause).is_some_and(RevisionCause::is_rollback)
    }

    /// Returns whether the revision has worked, or has no outcome that says otherwise.
    pub fn is_good(&self) -> bool {
        matches!(self.outcome(), None | Some(RevisionOutcome::Worked))
    }
}

/// What has become of a revision.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RevisionStatus {
    pub outcome: RevisionOutcome,
    /// Why it has failed or was rolled back.
    pub reason: Option<String>,
    /// When it got this outcome.
    pub since: Timestamp,
    /// Whether the outcome can no longer change.
    pub is_final: bool,
    /// The names of the services that decide the outcome.
    pub watched: BTreeSet<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RevisionOutcome {
    #[default]
    InProgress,
    /// Its containers were only created, or its command was interrupted.
    NotStarted,
    Worked,
    Failed,
    /// A service has failed, and has returned to its previous definition.
    RolledBack,
    /// Another revision followed before this one had finished.
    Replaced,
}

impl fmt::Display for RevisionOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::InProgress => "in progress",
            Self::NotStarted => "not started",
            Self::Worked => "worked",
            Self::Failed => "failed",
            Self::RolledBack => "rolled back",
            Self::Replaced => "replaced",
        })
    }
}

/// The commit that was checked out in a project's directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GitCommit {
    pub id: String,
    /// Whether tracked files had uncommitted changes.
    #[serde(default)]
    pub is_dirty: bool,
}

impl GitCommit {
    /// Returns whether the id is a SHA-1 or SHA-256 digest.
    pub fn is_valid(&self) -> bool {
        matches!(self.id.len(), 40 | 64) && self.id.bytes().all(|byte| byte.is_ascii_hexdigit())
    }
}

impl fmt::Display for GitCommit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.12}{}", self.id, if self.is_dirty { "-dirty" } else { "" })
    }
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
    pub outcome: Option<RevisionOutcome>,
    pub reason: Option<String>,
    pub commit: Option<GitCommit>,
    pub author: Option<String>,
    #[serde(default)]
    pub differences: Vec<String>,
}

impl RevisionSummary {
    /// Returns the differences, or else the summary: old revisions and forced recreations have only that.
    pub fn most_detailed_changes(&self) -> &[String] {
        if self.differences.is_empty() { &self.changes } else { &self.differences }
    }
}

/// The answer to `GET /hoist/v1/projects/{name}/rollback-plan`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RollbackPlan {
    pub revision: u64,
    /// The changes to the present state.
    pub differences: Vec<String>,
    /// Its warnings name what is not restored.
    pub plan: Plan,
}

impl ServiceSpec {
    /// Returns this earlier definition with the credentials of the present one: a rollback must not bring back a removed
    /// user, a replaced certificate or an expired login.
    #[must_use]
    pub fn with_credentials_of(mut self, present: &Self) -> Self {
        for route in &mut self.routes {
            route.keep_credentials_of(&present.routes);
        }

        // A login must not be sent to another registry.
        let registry = |spec: &Self| spec.task.container.image.split_once('/').map(|(first, _)| first.to_owned());
        if present.task.registry_auth.is_some() && registry(&self) == registry(present) {
            self.task.registry_auth.clone_from(&present.task.registry_auth);
        }
        self
    }
}

impl Route {
    /// Returns the host with the path.
    pub fn address(&self) -> String {
        format!("{}{}", self.host, self.path)
    }

    pub fn has_address_of(&self, other: &Self) -> bool {
        self.host == other.host && self.path.eq_ignore_ascii_case(&other.path)
    }

    /// Takes the users of the present route at this address, and the certificate that has replaced one from a secret.
    /// A route without `forward_auth` takes that too.
    pub fn keep_credentials_of(&mut self, present: &[Self]) {
        if let Some(there) = present.iter().find(|there| there.has_address_of(self) && there.basic_auth.is_some()) {
            self.basic_auth.clone_from(&there.basic_auth);
        }
        if let Some(there) = present.iter().find(|there| there.has_address_of(self) && self.forward_auth.is_none()) {
            self.forward_auth.clone_from(&there.forward_auth);
        }

        let is_from_secret = |route: &Self| matches!(route.tls, RouteTls::Secret(_));
        let of_host = present.iter().filter(|there| there.host == self.host && there.tls != RouteTls::Off);
        if let Some(there) = of_host.max_by_key(|there| is_from_secret(there)).filter(|_| is_from_secret(self)) {
            self.tls = there.tls.clone();
        }
    }
}

/// The body of `rollback`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RollbackOptions {
    /// `None` means the last one that has worked before the newest.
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
    /// Why the step of this phase keeps failing, if it does. The leader goes on trying it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
}

impl DataCheckpoint {
    /// Returns this checkpoint at the beginning of another phase.
    #[must_use]
    pub fn in_phase(self, phase: CheckpointPhase) -> Self {
        Self { phase, failure: None, ..self }
    }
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
    /// It is never applied to this service again, so a rollback lasts.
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
