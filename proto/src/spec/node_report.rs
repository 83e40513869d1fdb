//! What the leader asks a node besides its tasks: its condition, its load, and downloads of images.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::{RegistryAuth, TaskImage};

/// The response to `GET /hoist/v1/node/condition`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeCondition {
    /// The space on the file system of the data root, in bytes.
    pub disk_free: u64,
    pub disk_total: u64,
    /// One entry for each other node that was tried.
    pub data_paths: Vec<DataPath>,
    /// Whether the daemon itself encrypts the traffic of encrypted networks, because the kernel has no WireGuard.
    pub encrypts_in_user_space: bool,
}

/// The result of sending packets to another node through the tunnel that carries containers' traffic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataPath {
    /// The other node's address.
    pub to: IpAddr,
    /// The tunnel's UDP port.
    pub port: u16,
    pub state: DataPathState,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DataPathState {
    Working,
    Blocked,
    DropsLargePackets,
}

/// The CPU time that a container has used up to a moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CpuReading {
    pub nanos: u64,
    pub at: jiff::Timestamp,
}

/// The body of `POST /hoist/v1/images/fetch`: an image that a node is to fetch before a task needs it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ImageFetch {
    pub image: String,
    pub platform: Option<String>,
    /// The exact image, and the address of the node that has it.
    pub exact: Option<(TaskImage, String)>,
    pub auth: Option<RegistryAuth>,
    /// Whether a user has asked for the image. It is then pulled again, and kept like one of `hoist pull`.
    pub is_requested: bool,
}

/// The body of `POST /hoist/v1/images/distribute`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ImageDistribution {
    pub image: String,
    pub platform: Option<String>,
    /// The nodes must meet all of these.
    pub constraints: Vec<String>,
    pub auth: Option<RegistryAuth>,
}

/// A line of the response to `POST /hoist/v1/images/distribute`: a node has finished.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageDelivery {
    pub node: String,
    pub failure: Option<String>,
    /// How many nodes have not finished yet.
    pub remaining: usize,
}

/// A layer that a node is downloading.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LayerTransfer {
    /// The image's name, in its short form.
    pub image: String,
    pub bytes: u64,
    pub size: u64,
    /// The id of the node that sends the layer, which a manager replaces by its name; `None` for the registry.
    pub source: Option<String>,
    /// An estimate from the speed so far.
    pub seconds_left: Option<u64>,
}
