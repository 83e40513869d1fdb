//! The events of a build, for displaying its progress.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::dockerfile::Span;

/// A step of one build; the numbers follow the order of the plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct StepId(pub u32);

impl fmt::Display for StepId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "#{}", self.0)
    }
}

/// Information about a step before it runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepInfo {
    pub id: StepId,
    /// `[build 2/5] RUN make`, `exporting to image`, ….
    pub name: String,
    /// The stage's name or number; `None` if the step belongs to no stage.
    pub stage: Option<String>,
    /// The instruction's position in the Dockerfile.
    pub span: Option<Span>,
    /// The steps whose results this step needs.
    pub inputs: Vec<StepId>,
}

/// An output stream of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum StepOutputStream {
    Stdout,
    Stderr,
}

/// An event of a build. A step is planned once, then possibly started, and then cached, done, failed or canceled once.
/// A step that is not needed stays planned.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum BuildEvent {
    /// The step may be run.
    Planned(StepInfo),
    /// The step has started.
    Started { step: StepId },
    /// The step's result was taken from the cache.
    Cached { step: StepId },
    /// The step's command wrote a line; the line ending is stripped.
    Output { step: StepId, stream: StepOutputStream, line: String },
    /// The progress of one part of a step.
    Progress {
        step: StepId,
        /// `sha256:…`, `layer 2/3`, ….
        part: String,
        /// In bytes, or in another unit that suits the part.
        current: u64,
        total: Option<u64>,
    },
    /// The step has completed.
    Done { step: StepId },
    /// The step has failed; the build's error contains more details.
    Failed { step: StepId, message: String },
    /// The step was stopped because another one failed, or because the build was canceled.
    Canceled { step: StepId },
    /// A warning for the user.
    Warning { message: String, span: Option<Span> },
}

/// The sending end of the event channel. Sending never blocks; the builder truncates excessively long output.
pub type BuildEventSender = tokio::sync::mpsc::UnboundedSender<BuildEvent>;
