//! Devices, which exist only in Hoist's own API.

use serde::{Deserialize, Serialize};

/// The response to `GET /hoist/v1/devices`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DeviceListResponse {
    /// Each device as JSON, of which commands read only the fields that they show.
    pub devices: Vec<serde_json::Value>,
    /// Problems, such as unreadable files, and drivers and nodes that do not respond.
    pub warnings: Vec<String>,
}
