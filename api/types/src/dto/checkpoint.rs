//! Checkpoints of containers.

use serde::{Deserialize, Serialize};

/// The body of `POST /containers/{id}/checkpoints`.
#[derive(Debug, Serialize, Deserialize)]
pub struct CreateCheckpointBody {
    #[serde(rename = "CheckpointID")]
    pub id: String,
    #[serde(rename = "CheckpointDir", default)]
    pub dir: String,
    /// Whether the container stops afterwards.
    #[serde(rename = "Exit", default)]
    pub exit: bool,
}
