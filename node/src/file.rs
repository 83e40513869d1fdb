//! The file that records which cluster a node belongs to, across restarts.

use std::path::Path;

use hoist_proto::wire::ManagerAddress;
use hoist_toolbox::AtomicWrite;
use hoist_toolbox::json;
use serde::{Deserialize, Serialize};

use super::MemberError;

const NODE_FILE_FORMAT: u32 = 1;
const NODE_FILE_NAME: &str = "node.json";

/// The addresses of this node, and the managers that it knows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeFile {
    pub format: u32,
    pub listen: String,
    pub advertise: String,
    /// Whether the machine itself has had the advertised address, which may also be that of a router in front of it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub had_address: bool,
    pub data_address: String,
    /// The node's ID in raft, if it has been a manager.
    pub raft_id: Option<u64>,
    pub managers: Vec<KnownManager>,
    /// Whether a backup of a cluster is being restored here. Until that is complete, there is no cluster to return to.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub restoring: bool,
    /// Whether this manager is being made the only one. The next start completes that.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub forcing: bool,
    /// The latest generation of the cluster that the node has heard of, if its certificate is of an earlier one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub generation: Option<u64>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KnownManager {
    pub node: String,
    pub raft_id: u64,
    pub address: String,
}

impl From<ManagerAddress> for KnownManager {
    fn from(manager: ManagerAddress) -> Self {
        Self { node: manager.node_id, raft_id: manager.raft_id, address: manager.address }
    }
}

impl From<KnownManager> for ManagerAddress {
    fn from(known: KnownManager) -> Self {
        Self { node_id: known.node, raft_id: known.raft_id, address: known.address }
    }
}

impl NodeFile {
    /// Reads the file. Returns `None` on a machine that is not part of a cluster.
    pub fn load(dir: &Path) -> Result<Option<Self>, MemberError> {
        let path = dir.join(NODE_FILE_NAME);
        let bytes = match fs_err::read(&path) {
            Ok(bytes) => bytes,
            Err(err) if err.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(err) => return Err(err.into()),
        };
        let wrong = |reason: String| MemberError::File { path: path.clone(), reason };
        let damaged = |error| MemberError::Damaged { path: path.clone(), reason: format!("{error}") };
        let file: Self = json::from_slice(&bytes).map_err(damaged)?;
        if file.format != NODE_FILE_FORMAT {
            return Err(wrong(format!("unsupported format {}: expected {NODE_FILE_FORMAT}", file.format)));
        }
        Ok(Some(file))
    }

    /// Writes the file atomically.
    pub fn save(&self, dir: &Path) -> Result<(), MemberError> {
        let file = Self { format: NODE_FILE_FORMAT, ..self.clone() };
        let text = json::to_string_pretty(&file).expect("strings and numbers are valid JSON");
        fs_err::create_dir_all(dir)?;
        // Do not write unchanged contents, because even that would fail on a full disk.
        Ok(AtomicWrite::PUBLIC.write_if_changed(&dir.join(NODE_FILE_NAME), text.as_bytes())?)
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn frozen_records_open_whole() {
        hoist_frozen::check::<super::NodeFile>("membership");
    }
}
