//! The node's permanent id.

use std::{
    io::ErrorKind,
    path::{Path, PathBuf},
};

use hoist_proto::{id::NodeId, label};
use hoist_toolbox::AtomicWrite;
use hoist_toolbox::json;

const FORMER_IDS_FILE: &str = "former-ids";
const MAX_FORMER_IDS: usize = 16;

/// An error while reading or creating the node's id.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error(transparent)]
    File(#[from] std::io::Error),
    #[error("{} does not contain a valid node id", .path.display())]
    Malformed { path: PathBuf },
}

/// Reads the node's id from the data root; creates one the first time.
pub fn node_id(data_root: &Path) -> Result<NodeId, IdentityError> {
    let dir = data_root.join("agent");
    let path = dir.join("node-id");
    match fs_err::read(&path) {
        Ok(bytes) => String::from_utf8_lossy(&bytes).trim().parse().map_err(|_| IdentityError::Malformed { path }),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let id = NodeId::random();
            write(&path, id.as_str().as_bytes())?;
            Ok(id)
        }
        Err(error) => Err(error.into()),
    }
}

/// Replaces the node's id with the one by which a cluster knows it, and remembers the former one.
pub fn set_node_id(data_root: &Path, id: &NodeId) -> Result<(), IdentityError> {
    let dir = data_root.join("agent");
    let before = fs_err::read_to_string(dir.join("node-id")).unwrap_or_default();
    if !before.trim().is_empty() && before.trim() != id.as_str() {
        let ids: Vec<String> =
            std::iter::once(before.trim().to_owned()).chain(former_ids(&dir)).take(MAX_FORMER_IDS).collect();
        write(&dir.join(FORMER_IDS_FILE), ids.join("\n").as_bytes())?;
    }
    Ok(write(&dir.join("node-id"), id.as_str().as_bytes())?)
}

/// Keeps a copy of a machine from taking the place of its original when it joins.
pub fn forget_former_ids(data_root: &Path) -> Result<(), IdentityError> {
    Ok(write(&data_root.join("agent").join(FORMER_IDS_FILE), b"")?)
}

/// Returns the node's former ids, newest first. A cluster uses them to recognise a machine that has rejoined.
pub(crate) fn former_ids(agent_dir: &Path) -> Vec<String> {
    fs_err::read_to_string(agent_dir.join(FORMER_IDS_FILE)).unwrap_or_default().lines().map(str::to_owned).collect()
}

/// Forgets which cluster the saved tasks belong to, after the node has left it. The assignments of its next manager
/// then decide which of them stay. The containers of sessions stay in any case, because they have the only copy of their files.
pub fn forget_cluster(data_root: &Path) -> Result<(), IdentityError> {
    let path = data_root.join("agent").join("assignments.json");
    let bytes = match fs_err::read(&path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error.into()),
    };
    // An unreadable file counts as empty.
    let Ok(serde_json::Value::Object(mut known)) = json::from_slice(&bytes) else { return Ok(()) };
    known.remove("cluster");
    if let Some(serde_json::Value::Object(tasks)) = known.get_mut("tasks") {
        tasks.retain(|_, task| task["spec"]["container"]["labels"].get(label::SESSION).is_none());
    }
    Ok(write(&path, serde_json::Value::Object(known).to_string().as_bytes())?)
}

/// Writes a file atomically. Skips the write if the file already has this content, because it would fail on a full
/// disk.
pub(crate) fn write(path: &Path, bytes: &[u8]) -> std::io::Result<()> {
    fs_err::create_dir_all(path.parent().expect("the agent's files lie below its data root"))?;
    AtomicWrite::PUBLIC.write_if_changed(path, bytes)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn a_node_keeps_its_id() {
        let dir = tempfile::tempdir().unwrap();
        let id = node_id(dir.path()).unwrap();
        assert_eq!(node_id(dir.path()).unwrap(), id);
        fs_err::write(dir.path().join("agent/node-id"), "half").unwrap();
        assert_matches!(node_id(dir.path()), Err(IdentityError::Malformed { .. }));
    }
}
