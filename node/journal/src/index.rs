//! What the index has of each record: enough to filter, fold and evict without reading the file.

use std::{
    fmt,
    hash::{DefaultHasher, Hash, Hasher as _},
    str::FromStr,
};

use hoist_proto::clock::Timestamp;
use hoist_timeline::{EntryKind, Severity};

use crate::{
    file::Extent,
    line::{Record, Stamp},
};

/// An hour in the unit of [`nanos`].
pub const HOUR: i64 = 3600 * 1_000_000_000;
/// The key of a name that is absent.
pub const NO_NAME: u64 = 0;

/// An entry's place in the timeline, which is the same on all nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    pub(crate) time: i64,
    pub(crate) origin: u64,
    pub(crate) sequence: u64,
}

/// A text that is not a [`Position`].
#[derive(Debug, thiserror::Error)]
#[error("expected the value of Next in an earlier response")]
pub struct InvalidPosition;

/// A record in the index. Texts are replaced by their hashes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Slot {
    pub extent: Extent,
    pub stamp: Stamp,
    pub position: Position,
    pub kind: EntryKind,
    pub severity: Severity,
    pub cluster: u64,
    pub project: u64,
    pub node: u64,
    pub user: u64,
    /// Equal for entries that repeat each other.
    pub content: u64,
    /// Equal for names that differ only in numbers or ids, such as `ci-17` and `ci-3fa9`.
    pub project_family: u32,
    pub subject_family: u32,
}

impl Slot {
    pub fn new(record: &Record, extent: Extent) -> Self {
        let entry = &record.entry;
        let project = name_key(entry.project.as_deref());
        let node = name_key(entry.node.as_deref());
        let log = entry.log.as_ref().map(|log| (&log.service, log.revision));
        let sentence = (&entry.subject, &entry.what, &entry.cause, &entry.user);

        Self {
            extent,
            stamp: record.stamp,
            position: Position { time: nanos(entry.time), origin: record.origin, sequence: record.sequence },
            kind: entry.kind,
            severity: entry.severity,
            cluster: name_key(record.cluster.as_deref()),
            project,
            node,
            user: name_key(entry.user.as_deref()),
            content: hash((entry.kind, entry.severity, sentence, project, node, log)),
            project_family: family(entry.project.as_deref().unwrap_or_default()),
            subject_family: family(&entry.subject),
        }
    }

    /// Returns whether a node of this cluster may show the record and pass it on. A standalone node shows all its past.
    pub fn is_visible_in(&self, cluster: u64) -> bool {
        cluster == NO_NAME || self.cluster == NO_NAME || self.cluster == cluster
    }
}

/// Returns the nanoseconds since 1970, or the nearest number that fits.
pub fn nanos(time: Timestamp) -> i64 {
    time.as_second().saturating_mul(1_000_000_000).saturating_add(time.subsec_nanosecond().into())
}

/// The reverse of [`nanos`].
pub fn timestamp(nanos: i64) -> Timestamp {
    Timestamp::from_nanosecond(nanos.into()).unwrap_or_default()
}

pub fn name_key(name: Option<&str>) -> u64 {
    name.map_or(NO_NAME, hash)
}

pub fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

fn family(name: &str) -> u32 {
    let words = name.as_bytes().split(|byte| !byte.is_ascii_alphanumeric());

    let mut hasher = DefaultHasher::new();
    words.filter(|word| !word.iter().any(u8::is_ascii_digit)).for_each(|word| hasher.write(word));
    hasher.finish() as u32
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.time, self.origin, self.sequence)
    }
}

impl FromStr for Position {
    type Err = InvalidPosition;

    fn from_str(text: &str) -> Result<Self, InvalidPosition> {
        let (time, id) = text.split_once('.').ok_or(InvalidPosition)?;
        let (origin, sequence) = id.split_once('.').ok_or(InvalidPosition)?;

        match (time.parse(), origin.parse(), sequence.parse()) {
            (Ok(time), Ok(origin), Ok(sequence)) => Ok(Self { time, origin, sequence }),
            _ => Err(InvalidPosition),
        }
    }
}
