//! One thing that has happened. Journals store this form, and the API answers with it.

use hoist_proto::clock::Timestamp;
use serde::{Deserialize, Serialize};

/// Reads as a sentence: "`subject` `what`: `cause`". No field may hold a secret, a variable's value or a command line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Entry {
    pub time: Timestamp,
    pub kind: EntryKind,
    pub severity: Severity,
    /// Such as `service shop-web` or `node w1`.
    pub subject: String,
    /// Such as `was rolled back`. It has no ids or times, so that repetitions are equal.
    pub what: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// Who has asked for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The id of the token that has proved the user's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// Where a request over the network has come from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
    /// The name of the node that it is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log: Option<LogPointer>,
}

/// Selects the log that tells more, together with the entry's time and project.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct LogPointer {
    /// The name in the compose file, or the whole name of a service without a project.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// A container's id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub container: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<String>,
}

/// Whether an entry is bad news.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Severity {
    Info,
    Warning,
    Error,
}

/// What an entry is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum EntryKind {
    /// A revision of a project or an update of a service, and its outcome.
    Release,
    Rollback,
    /// A container has failed, become unhealthy or could not start.
    Crash,
    OutOfMemory,
    /// A node was lost, has returned or was changed; a daemon has started or stopped.
    Node,
    Leader,
    /// A task or a volume has gone to another node.
    Move,
    /// The number of replicas has changed, also by sleeping and waking.
    Scale,
    /// A backup, a drill or a restore.
    Backup,
    /// A job has failed, or was ended by a rule.
    Job,
    Preemption,
    Deletion,
    /// Any other change by a user.
    Change,
    /// Any other problem has begun or ended.
    Problem,
    /// A request that the access rules do not allow, or whose token is not valid.
    Refusal,
    /// A kind of a later version.
    #[serde(other)]
    Other,
}

impl EntryKind {
    /// The kinds that this version records.
    pub const ALL: [Self; 15] = [
        Self::Release,
        Self::Rollback,
        Self::Crash,
        Self::OutOfMemory,
        Self::Node,
        Self::Leader,
        Self::Move,
        Self::Scale,
        Self::Backup,
        Self::Job,
        Self::Preemption,
        Self::Deletion,
        Self::Change,
        Self::Problem,
        Self::Refusal,
    ];

    /// Returns the name that users see and type.
    pub fn name(self) -> &'static str {
        match self {
            Self::Release => "release",
            Self::Rollback => "rollback",
            Self::Crash => "crash",
            Self::OutOfMemory => "out-of-memory",
            Self::Node => "node",
            Self::Leader => "leader",
            Self::Move => "move",
            Self::Scale => "scale",
            Self::Backup => "backup",
            Self::Job => "job",
            Self::Preemption => "preemption",
            Self::Deletion => "deletion",
            Self::Change => "change",
            Self::Problem => "problem",
            Self::Refusal => "refusal",
            Self::Other => "other",
        }
    }
}

impl Entry {
    /// What is said of a container that went down with its machine. Such an entry has the time of the machine's return.
    pub const INTERRUPTED: &str = "was interrupted";
    /// The first word of what is said of a release or a rollback that begins.
    pub const BEGAN: &str = "began";
    /// The same for a revision that was rolled back automatically. That rollback has no revision of its own.
    pub const ROLLED_BACK: &str = "rolled back";
    /// The causes of a request whose result is not known.
    pub const DETACHED: &str = "the client did not wait for the result";
    pub const DISCONNECTED: &str = "the connection ended before the result was known";

    /// Returns whether other containers begin to run here, which charts mark.
    pub fn changes_release(&self) -> bool {
        matches!(self.kind, EntryKind::Release | EntryKind::Rollback)
            && [Self::BEGAN, Self::ROLLED_BACK].iter().any(|verb| self.what.starts_with(verb))
    }

    /// Returns an entry that is no bad news.
    #[must_use]
    pub fn new(time: Timestamp, kind: EntryKind, subject: impl Into<String>, what: impl Into<String>) -> Self {
        Self {
            time,
            kind,
            severity: Severity::Info,
            subject: subject.into(),
            what: what.into(),
            cause: None,
            user: None,
            token: None,
            address: None,
            project: None,
            node: None,
            log: None,
        }
    }

    #[must_use]
    pub fn with_severity(self, severity: Severity) -> Self {
        Self { severity, ..self }
    }

    /// Says why it has happened.
    #[must_use]
    pub fn because(self, cause: impl Into<String>) -> Self {
        Self { cause: Some(cause.into()), ..self }
    }

    /// Names who has asked for it.
    #[must_use]
    pub fn by(self, user: impl Into<String>) -> Self {
        Self { user: Some(user.into()), ..self }
    }

    /// Names the project that it is about.
    #[must_use]
    pub fn in_project(self, project: impl Into<String>) -> Self {
        Self { project: Some(project.into()), ..self }
    }

    /// Names the node that it is about.
    #[must_use]
    pub fn on_node(self, node: impl Into<String>) -> Self {
        Self { node: Some(node.into()), ..self }
    }

    #[must_use]
    pub fn with_log(self, log: LogPointer) -> Self {
        Self { log: Some(log), ..self }
    }
}
