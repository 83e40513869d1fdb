//! One line of a migration's plan.

use std::fmt;

use serde::{Serialize, Serializer};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ObjectKind {
    Project,
    Container,
    Image,
    Volume,
    Network,
    Setting,
}

impl ObjectKind {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Project => "project",
            Self::Container => "container",
            Self::Image => "image",
            Self::Volume => "volume",
            Self::Network => "network",
            Self::Setting => "setting",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Its data is copied.
    Copy,
    /// It is created with the same settings.
    Create,
    /// It is stopped under the other engine and started under Hoist.
    Move,
    /// Hoist has it already.
    Exists,
    /// It need not be migrated.
    Skip,
    /// It should be migrated, but cannot be. This makes the command fail.
    Blocked,
}

impl Action {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Copy => "copy",
            Self::Create => "create",
            Self::Move => "move",
            Self::Exists => "exists",
            Self::Skip => "skip",
            Self::Blocked => "blocked",
        }
    }

    pub fn is_work(self) -> bool {
        matches!(self, Self::Copy | Self::Create | Self::Move)
    }
}

impl Serialize for ObjectKind {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl Serialize for Action {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

/// Identifies an object of the other engine: an image by its id, all others by their names.
pub type ObjectKey = (ObjectKind, String);

/// What is done with one object. This is also the output of `--format json`.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Step {
    pub kind: ObjectKind,
    pub name: String,
    /// In bytes.
    pub size: Option<u64>,
    pub action: Action,
    pub notes: Vec<String>,
    #[serde(skip)]
    pub key: ObjectKey,
}

impl Step {
    pub fn new(kind: ObjectKind, name: &str, action: Action) -> Self {
        Self { kind, name: name.to_owned(), size: None, action, notes: Vec::new(), key: (kind, name.to_owned()) }
    }

    /// Sets the action, and replaces the notes by its reason.
    pub fn decide(&mut self, action: Action, reason: impl Into<String>) {
        self.action = action;
        self.notes = vec![reason.into()];
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind.as_str(), self.name)
    }
}
