//! Records that managers before 0.7 pass over, so that backups go on while a cluster has some, or may go back to them.
//!
//! Those refuse an entry with an unknown kind of record, but ignore the removal of a record that does not exist. So the log
//! has each such change as the removal of a queue whose id is the change's JSON. Snapshots have a list of their own.
//!
//! This only suits records that may be lost: without them, a backup is merely due earlier.

use std::borrow::Cow;

use hoist_toolbox::json;

use crate::{RecordChange, RecordKind};

const CARRIER: RecordKind = RecordKind::Queue;

impl RecordKind {
    pub(crate) fn is_optional(self) -> bool {
        matches!(self, Self::BackupJob | Self::BackupReport)
    }
}

pub(crate) fn wrap(change: &RecordChange) -> serde_json::Result<Cow<'_, RecordChange>> {
    if !change.key().0.is_optional() {
        return Ok(Cow::Borrowed(change));
    }
    Ok(Cow::Owned(RecordChange::Remove { kind: CARRIER, id: serde_json::to_string(change)? }))
}

pub(crate) fn unwrap(change: RecordChange) -> serde_json::Result<RecordChange> {
    match change {
        RecordChange::Remove { kind: CARRIER, id } if id.starts_with('{') => json::from_str(&id),
        other => Ok(other),
    }
}

#[cfg(test)]
mod tests {
    use hoist_proto::protocol::Protocol;

    use super::*;
    use crate::{decode_changes, encode_changes};

    #[test]
    fn an_optional_change_is_stored_as_the_removal_of_nothing() {
        let encoded = encode_changes(&[RecordChange::Remove { kind: RecordKind::BackupJob, id: "1".into() }]);

        assert!(
            encoded
                .ends_with(br#"[{"remove":{"of":"queue","id":"{\"remove\":{\"of\":\"backupjob\",\"id\":\"1\"}}"}}]"#)
        );
        assert_eq!(decode_changes(&encoded, Protocol::FIRST).unwrap()[0].key(), (RecordKind::BackupJob, "1"));
    }
}
