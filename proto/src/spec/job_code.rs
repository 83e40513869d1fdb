//! The snapshot of a directory that is sent with a job.
//!
//! It is stored as a private image of its user. Each task gets a writable copy of its files.

use serde::{Deserialize, Serialize};

use super::{Mount, MountKind, TaskImage, private_image_name, private_image_owner};

/// What `--send` adds to a job.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JobCode {
    pub snapshot: CodeSnapshot,
    /// The directory of the copy in each task's container.
    pub target: String,
    /// The git commit that the directory was at.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// Tracked files differed from that commit.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_uncommitted_changes: bool,
    /// The exact image of the snapshot. The manager sets this when the job is submitted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<TaskImage>,
}

impl JobCode {
    pub const DEFAULT_TARGET: &str = "/code";
    /// The limit for users whose rules have no `send_size`.
    pub const DEFAULT_MAX_BYTES: u64 = 1 << 30;

    /// Returns the mount through which a task gets its copy.
    pub fn mount(&self) -> Mount {
        let source = Some(self.snapshot.name.clone());
        Mount { kind: MountKind::Image, source, target: self.target.clone(), ..Mount::default() }
    }
}

/// A snapshot that the cluster has stored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CodeSnapshot {
    /// The name of its image.
    pub name: String,
    /// Covers the names, contents and executable bits of its files.
    pub digest: String,
    pub files: u64,
    /// The total size of its files in bytes.
    pub size: u64,
}

impl CodeSnapshot {
    /// The label of a snapshot's image with the id of its user. Unlike the name, copies of the image have it too.
    pub const OWNER_LABEL: &str = "hoist.code.owner";

    /// Returns the repository of a user's snapshots of one directory, which `source` identifies. It has one component
    /// more than the names under which users can store images of their own.
    pub fn repository(uid: u32, source: &str) -> String {
        let name = private_image_name(uid, "code", source);
        name.replacen(':', "/", 1).to_ascii_lowercase()
    }

    /// Returns the user whose snapshot an image is; `None` for the names of other images.
    pub fn owner(name: &str) -> Option<u32> {
        let is_snapshot = name.splitn(3, '/').nth(2).is_some_and(|rest| rest.starts_with("code/"));
        private_image_owner(name).filter(|_| is_snapshot)
    }
}

impl Mount {
    /// Returns whether the container gets a writable copy of a snapshot here.
    pub fn is_sent_code(&self) -> bool {
        self.image().and_then(CodeSnapshot::owner).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_snapshots_have_the_names_of_snapshots() {
        let repository = CodeSnapshot::repository(7, "AB/12");
        assert_eq!(repository, "hoist.invalid/user-7/code/ab12");
        assert_eq!(CodeSnapshot::owner(&format!("{repository}:1")), Some(7));

        for other in [&private_image_name(7, "code", "x"), &private_image_name(7, "code/x", "y"), "a/b/code/c"] {
            assert_eq!(CodeSnapshot::owner(other), None, "{other}");
        }
    }
}
