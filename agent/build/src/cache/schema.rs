//! The tables of the build cache's database.

use redb::{Database, Durability, TableDefinition};
use serde::{Deserialize, Serialize};

/// The records of steps by key.
pub(super) const RECORDS_TABLE: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("records");

/// The links of the steps' file trees, by ID.
pub(super) const LINKS_TABLE: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("links");

pub(super) const ALIASES_TABLE: TableDefinition<'_, &str, &str> = TableDefinition::new("aliases");

pub(super) const LAYERS_TABLE: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("layers");

/// Maps the identity of a file (device, inode, size, changes) to the digest of its content.
pub(super) const FILE_DIGESTS_TABLE: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("files");

/// The record of a step.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StepRecord {
    /// The ID of the top link of the step's file tree.
    pub tree: String,
    /// The layer that this step has created.
    pub own: Option<String>,
    /// The keys of the steps that this step is based on.
    pub parents: Vec<String>,
    /// `regular`, `source.local`, `exec.cachemount`.
    pub kind: String,
    pub description: String,
    /// The size in bytes of the layer that the step created.
    pub size: u64,
    /// Seconds since 1970.
    pub created_at: i64,
    pub last_used_at: i64,
    pub uses: u64,
    /// The duration of the step in milliseconds.
    pub took: u64,
}

/// Changes the database; the change survives a power failure.
pub(super) fn transact<T>(
    db: &Database,
    change: impl FnOnce(&redb::WriteTransaction) -> Result<T, redb::Error>,
) -> Result<T, redb::Error> {
    let mut txn = db.begin_write()?;
    txn.set_durability(Durability::Immediate)?;
    let value = change(&txn)?;
    txn.commit()?;
    Ok(value)
}

#[cfg(test)]
mod tests {
    #[test]
    fn frozen_records_open_whole() {
        hoist_frozen::check::<super::StepRecord>("build-step");
    }
}
