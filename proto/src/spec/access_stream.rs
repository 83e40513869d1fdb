//! The access logs of all nodes, as clients read them.

use serde::{Deserialize, Serialize};

use super::AccessEntry;

/// A line of `GET /hoist/v1/routes/logs`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AccessLogLine {
    Request(Box<LoggedRequest>),
    /// Why requests of some node are missing.
    Warning(String),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoggedRequest {
    /// The name of the node whose proxy has taken the request.
    pub node: String,
    #[serde(flatten)]
    pub entry: AccessEntry,
}
