//! The records, log entries and snapshots of earlier releases can still be read.

use hoist_frozen::{check, samples};
use hoist_proto::{protocol::Protocol, spec};
use serde_json::json;

use crate::{RecordChange, RecordKind, snapshot::decode_snapshot};

#[test]
fn frozen_records_of_every_kind_open_whole() {
    for kind in samples::<RecordKind>() {
        let check_kind = match kind {
            RecordKind::Cluster => check::<spec::Cluster>,
            RecordKind::Node => check::<spec::Node>,
            RecordKind::Service => check::<spec::Service>,
            RecordKind::Task => check::<spec::Task>,
            RecordKind::Network => check::<spec::ClusterNetwork>,
            RecordKind::Volume => check::<spec::ClusterVolume>,
            RecordKind::Secret => check::<spec::Secret>,
            RecordKind::Config => check::<spec::Config>,
            RecordKind::Job => check::<spec::Job>,
            RecordKind::Queue => check::<spec::Queue>,
            RecordKind::Attachment => check::<spec::Attachment>,
            RecordKind::Revision => check::<spec::Revision>,
            RecordKind::Automation => check::<spec::Automation>,
            RecordKind::Certificate => check::<spec::Certificate>,
            RecordKind::Claim => check::<spec::ClusterClaim>,
            RecordKind::BackupJob => check::<spec::BackupJob>,
            RecordKind::BackupReport => check::<spec::BackupReport>,
            RecordKind::Access => check::<spec::Access>,
            RecordKind::Token => check::<spec::Token>,
            RecordKind::Manifest => check::<spec::PushedManifest>,
            RecordKind::ArchivedAttempt => check::<crate::ArchivedAttempt>,
        };
        check_kind(&format!("cluster-{kind}"));
    }
}

#[test]
fn frozen_log_entries_open_whole() {
    check::<RecordChange>("log-entry");
}

#[test]
fn frozen_snapshot_layout_opens() {
    let service = samples::<spec::Service>().remove(0);
    let task = samples::<spec::Task>().remove(0);
    let snapshot = json!({
        "index": 7,
        "objects": [{"kind": "service", "record": service}],
        "specs": [{"container": {"image": "shared"}}],
        "tasks": [[0, task]],
    });
    let compressed = zstd::encode_all(snapshot.to_string().as_bytes(), 1).unwrap();

    let (tables, index) = decode_snapshot(&[&[3], compressed.as_slice()].concat(), Protocol::NEWEST, None).unwrap();

    assert_eq!(index, 7);
    assert_eq!(**tables.services().get(&service.id).unwrap(), service);
    assert_eq!(tables.tasks().get(&task.id).unwrap().spec.container.image, "shared");
}
