//! The tags of a snapshot. They are `KEY=VALUE` or a word, so that users of restic alone can read and select them.

use hoist_proto::{
    clock::Timestamp,
    spec::{
        BackupPart, BackupSet, ClaimOwner, DataKind, PartOwner, SnapshotNote, StateSnapshot, StoredSnapshot,
        TargetContent,
    },
};
use percent_encoding::percent_decode_str;
use serde::Deserialize;

/// The tag of the snapshots with a cluster's state, and the name of their directory.
pub(crate) const STATE_TAG: &str = "cluster";
const SOURCE_KEYS: [(DataKind, &str); 4] = [
    (DataKind::Volume, "volume"),
    (DataKind::AnonymousVolume, "anonymous"),
    (DataKind::Directory, "directory"),
    (DataKind::File, "file"),
];

/// An entry of `restic snapshots --json`.
#[derive(Debug, Deserialize)]
pub(crate) struct ListedSnapshot {
    id: String,
    time: Timestamp,
    #[serde(default)]
    tags: Vec<String>,
}

/// restic splits tags at commas, and trims them.
fn tag(key: &str, value: impl ToString) -> String {
    format!("{key}={}", hoist_toolbox::percent_encode(&value.to_string(), b"-._~/:=*@"))
}

pub(crate) fn of_state(origin: &str) -> Vec<String> {
    vec![STATE_TAG.to_owned(), tag("origin", origin)]
}

/// Returns the tags that releases before 0.7 wrote.
pub(crate) fn without_origin(volume: &str, is_dump: bool) -> Vec<String> {
    [tag("volume", volume)].into_iter().chain(is_dump.then(|| "dump".to_owned())).collect()
}

pub(crate) fn of_note(note: &SnapshotNote) -> Vec<String> {
    let SnapshotNote { set, part, .. } = note;
    let source = SOURCE_KEYS.iter().filter(|(kind, _)| *kind == part.kind).map(|(_, key)| tag(key, &part.source));

    let mut tags: Vec<String> = source.collect();
    tags.extend([tag("origin", &set.origin), tag("set", &set.id), tag("moment", set.moment), tag("parts", set.parts)]);
    tags.push(tag("node", &part.node_name));
    tags.extend(note.bytes.map(|bytes| tag("bytes", bytes)));

    for PartOwner { replica, project, target } in &part.owners {
        tags.push(tag("owner", format!("{}:{replica}:{target}", project.as_deref().unwrap_or_default())));
    }
    tags.extend(note.labels.iter().map(|(key, value)| tag("label", format!("{key}={value}"))));

    let words = [
        ("dump", note.is_dump),
        ("scheduled", set.is_scheduled),
        ("suspect", set.is_suspect),
        ("siblings", part.has_siblings),
    ];
    tags.extend(words.iter().filter(|(_, applies)| *applies).map(|(word, _)| (*word).to_owned()));
    tags
}

pub(crate) fn read(listed: Vec<ListedSnapshot>) -> TargetContent {
    let mut content = TargetContent::default();
    for snapshot in listed {
        if let Some(note) = snapshot.note() {
            content.data.push(StoredSnapshot { id: snapshot.id, note });
        } else if snapshot.has(STATE_TAG) {
            let origin = snapshot.value("origin").unwrap_or_default();
            content.states.push(StateSnapshot { id: snapshot.id, origin, time: snapshot.time });
        }
    }
    content
}

impl ListedSnapshot {
    fn has(&self, word: &str) -> bool {
        self.tags.iter().any(|tag| tag == word)
    }

    fn values(&self, key: &str) -> impl Iterator<Item = String> {
        let encoded = self.tags.iter().filter_map(move |tag| tag.strip_prefix(key)?.strip_prefix('='));
        encoded.map(|value| percent_decode_str(value).decode_utf8_lossy().into_owned())
    }

    fn value<T: std::str::FromStr>(&self, key: &str) -> Option<T> {
        self.values(key).next()?.parse().ok()
    }

    /// Releases before 0.7 wrote only `volume` and `dump`. Each of their snapshots is a set of its own.
    fn note(&self) -> Option<SnapshotNote> {
        let (kind, source) = SOURCE_KEYS.iter().find_map(|(kind, key)| Some((*kind, self.value(key)?)))?;
        let mut owners: Vec<PartOwner> = self.values("owner").filter_map(|text| read_owner(&text)).collect();
        owners.sort();

        let node_name = self.value("node").unwrap_or_default();
        let part = BackupPart { kind, source, owners, node_name, has_siblings: self.has("siblings") };
        let set = BackupSet {
            id: self.value("set").unwrap_or_else(|| self.id.clone()),
            origin: self.value("origin").unwrap_or_default(),
            moment: self.value("moment").unwrap_or(self.time),
            parts: self.value("parts").unwrap_or(1),
            is_scheduled: self.has("scheduled"),
            is_suspect: self.has("suspect"),
        };

        let pair = |text: String| text.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned()));
        let labels = self.values("label").filter_map(pair).collect();
        Some(SnapshotNote { set, part, bytes: self.value("bytes"), is_dump: self.has("dump"), labels })
    }
}

fn read_owner(text: &str) -> Option<PartOwner> {
    let (project, rest) = text.split_once(':')?;
    let (replica, target) = rest.split_once(':')?;
    let (service_name, slot) = replica.rsplit_once('.')?;

    Some(PartOwner {
        replica: ClaimOwner { service_name: service_name.to_owned(), slot: slot.parse().ok()? },
        project: Some(project.to_owned()).filter(|project| !project.is_empty()),
        target: target.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn note_of(tags: &str) -> SnapshotNote {
        let tags = tags.split(',').map(str::to_owned).collect();
        ListedSnapshot { id: "1f".into(), time: Timestamp::UNIX_EPOCH, tags }.note().unwrap()
    }

    /// Users' targets have these tags, so the text must never change.
    #[test]
    fn stored_tags_open_whole() {
        let stored = "directory=/srv/a%2C%20b,origin=0a1b2c3d,set=s1,moment=2026-01-02T03:04:05Z,parts=2,node=w1,bytes=7,\
                      owner=shop:shop_db.v2.3:/a:b,label=note=x=%25,dump,scheduled,suspect,siblings";
        let note = note_of(stored);

        assert_eq!((note.part.source.as_str(), note.part.series().as_str()), ("/srv/a, b", "shop_db.v2:/a:b@3"));
        assert_eq!(of_note(&note).join(","), stored);
    }

    #[test]
    fn a_snapshot_of_an_earlier_release_is_a_complete_set() {
        let note = note_of("volume=shop_data");
        assert_eq!((note.part, note.set.id, note.set.parts), (BackupPart::named_volume("shop_data"), "1f".into(), 1));
    }
}
