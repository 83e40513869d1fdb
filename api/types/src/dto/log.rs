//! Lines found in the logs of containers, which exist only in Hoist's own API.

use serde::{Deserialize, Serialize};

use super::is_false;

/// The response to `GET /hoist/v1/logs`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct LogSearchResponse {
    /// The matching lines, newest first.
    pub lines: Vec<LogSearchMatch>,
    /// Whether there may be more lines: the search has reached its limit or has taken too long.
    pub more: bool,
    /// The number of logs that were searched; the next field is the number of bytes read.
    pub logs: usize,
    pub bytes: u64,
    /// Logs that could not be searched, and nodes that did not answer.
    pub warnings: Vec<String>,
}

/// One line of a log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct LogSearchMatch {
    /// The line's timestamp in RFC 3339 format.
    pub time: String,
    /// The container's name and id.
    pub container: String,
    #[serde(rename = "ID")]
    pub id: String,
    /// The node's name, in a cluster.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub node: String,
    /// Whether the line was written to standard error.
    #[serde(skip_serializing_if = "is_false")]
    pub stderr: bool,
    /// The line's text, without the line break.
    pub text: String,
}
