//! Records of earlier releases, each of which lists all links of its tree. They are converted when a cache is opened.

use hoist_toolbox::json;
use redb::{ReadableTable, ReadableTableMetadata, TableDefinition, WriteTransaction};
use serde::Deserialize;

use super::StepRecord;
use super::schema::{LINKS_TABLE, RECORDS_TABLE};
use super::tree::SavedLink;

const LEGACY_STEPS_TABLE: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("steps");

#[derive(Deserialize)]
struct LegacyRecord {
    #[serde(default)]
    chain: Vec<SavedLink>,
    #[serde(flatten)]
    record: StepRecord,
}

/// Converts all records of earlier releases in the database.
pub(super) fn convert_all(txn: &WriteTransaction) -> Result<(), redb::Error> {
    {
        let steps = txn.open_table(LEGACY_STEPS_TABLE)?;
        if steps.is_empty()? {
            return Ok(());
        }
        for entry in steps.iter()? {
            let (key, bytes) = entry?;
            convert(txn, key.value(), bytes.value())?;
        }
    }
    txn.delete_table(LEGACY_STEPS_TABLE)?;
    Ok(())
}

/// Stores a record of an earlier release in the current format. Damaged records are skipped, as their steps can be run
/// again.
pub(super) fn convert(txn: &WriteTransaction, key: &str, bytes: &[u8]) -> Result<(), redb::Error> {
    let Ok(LegacyRecord { chain, mut record }) = json::from_slice(bytes) else { return Ok(()) };
    let mut links = txn.open_table(LINKS_TABLE)?;
    let mut below = None;
    for link in chain {
        let link = SavedLink { below, ..link };
        let id = link.id();
        let is_new = links.get(id.as_str())?.is_none();
        if is_new && let Ok(bytes) = serde_json::to_vec(&link) {
            links.insert(id.as_str(), bytes.as_slice())?;
        }
        below = Some(id);
    }
    if let Some(top) = below {
        record.tree = top;
        if let Ok(bytes) = serde_json::to_vec(&record) {
            txn.open_table(RECORDS_TABLE)?.insert(key, bytes.as_slice())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::cache::BuildCacheStore;
    use crate::cache::schema::transact;

    /// Writes a cache as an earlier release did: one step in the database, and a later one in the journal.
    fn earlier(path: &Path) {
        let one = r#"{"key":"one","own":"l1","created_at":7}"#;
        let record = |layers: &str, chain: &str, own: &str| {
            format!(
                r#"{{"layers":[{layers}],"chain":[{chain}],"own":"{own}","parents":[],"kind":"regular",
                "description":"RUN {own}","size":3,"created_at":7,"last_used_at":8,"uses":2,"took":9}}"#
            )
        };
        let db = redb::Database::create(path).unwrap();
        transact(&db, |txn| {
            let bytes = record(r#""l1""#, one, "l1");
            txn.open_table(LEGACY_STEPS_TABLE)?.insert("one", bytes.as_bytes())?;
            txn.open_table(LEGACY_STEPS_TABLE)?.insert("damaged", b"{".as_slice())?;
            Ok(())
        })
        .unwrap();
        let two =
            format!(r#"{one},{{"key":"two","own":null,"created_at":7}},{{"key":"three","own":"l3","created_at":9}}"#);
        let body = serde_json::to_string(&("three", record(r#""l1","l3""#, &two, "l3"))).unwrap();
        let digest = hoist_toolbox::hex(&<sha2::Sha256 as sha2::Digest>::digest(&body));
        std::fs::write(path.with_extension("journal"), format!("\n{digest} {body}\n")).unwrap();
    }

    #[test]
    fn legacy_cache_is_converted_on_open() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("cache.redb");
        earlier(&path);
        for _ in 0..2 {
            let cache = BuildCacheStore::open(&path).unwrap();
            assert_eq!(cache.all().unwrap().steps.len(), 2);
            let lease = cache.lease();
            let (record, tree) = cache.find("three", &lease).unwrap().unwrap();
            assert_eq!((record.description.as_str(), record.size, record.uses), ("RUN l3", 3, 2));
            let links: Vec<_> = tree.iter_from_top().map(|link| (link.key.as_str(), link.own.as_deref())).collect();
            assert_eq!(links, [("three", Some("l3")), ("two", None), ("one", Some("l1"))]);
            let (_, one) = cache.find("one", &lease).unwrap().unwrap();
            assert!(std::ptr::eq(&*one, tree.iter_from_top().last().unwrap()), "the trees share their links");
        }
    }
}
