//! Encodes all tables, for the log's snapshots.

use std::{
    collections::HashMap,
    io::{self, Write},
    sync::Arc,
};

use hoist_proto::{
    protocol::Protocol,
    spec::{Task, TaskSpec},
};
use hoist_toolbox::json;
use serde::{Deserialize, Serialize, de::Error as _};
use serde_json::{Error, value::RawValue};

use crate::{AnyRecord, DecodeError, RecordKind, Tables, legacy, packed, shelf::Shelf};

const SNAPSHOT_NOUN: &str = "snapshot";

/// Records are read one at a time, as reading takes a multiple of the memory of their JSON.
#[derive(Deserialize)]
struct RawSnapshot<'a> {
    /// The index of the last write that the snapshot includes.
    index: u64,
    /// All records except tasks.
    #[serde(borrow)]
    objects: Vec<&'a RawValue>,
    /// Those that older managers pass over.
    #[serde(borrow, default)]
    optional: Vec<&'a RawValue>,
    /// The tasks' definitions, without duplicates. The legacy format has none, and its tasks are among the objects.
    #[serde(borrow)]
    specs: Option<Vec<&'a RawValue>>,
    /// The tasks without their definitions, each after the position of its definition in `specs`.
    #[serde(borrow)]
    tasks: Option<Vec<&'a RawValue>>,
}

/// Encodes the tables as they are after the write at `index`: a format version, then compressed JSON.
///
/// # Errors
/// Fails if what is [shelved](crate::Shelved) cannot be read.
pub fn encode_snapshot(tables: &Tables, index: u64) -> io::Result<Vec<u8>> {
    let objects = tables.objects().filter(|object| object.kind() != RecordKind::Task && !object.kind().is_optional());
    let mut places: HashMap<*const TaskSpec, usize> = HashMap::new();
    let mut specs = Vec::new();
    for task in tables.tasks().iter() {
        places.entry(Arc::as_ptr(&task.spec)).or_insert_with(|| {
            specs.push(&*task.spec);
            specs.len() - 1
        });
    }
    let empty = Arc::<TaskSpec>::default();
    let bare = |task: &Arc<Task>| (places[&Arc::as_ptr(&task.spec)], Task { spec: empty.clone(), ..Task::clone(task) });
    packed::pack(|out| {
        write!(out, r#"{{"index":{index}"#)?;
        write_list(out, "objects", objects)?;
        write_list(out, "optional", tables.objects().filter(|object| object.kind().is_optional()))?;
        write_list(out, "specs", specs.into_iter())?;
        write_list(out, "tasks", tables.tasks().iter().map(bare))?;
        out.write_all(b"}")
    })
}

fn write_list(out: &mut dyn Write, name: &str, items: impl Iterator<Item = impl Serialize>) -> io::Result<()> {
    write!(out, r#","{name}":["#)?;
    let mut json = Vec::new();
    for item in items {
        serde_json::to_writer(&mut json, &item)?;
        out.write_all(&json)?;
        json.clear();
        json.push(b',');
    }
    out.write_all(b"]")
}

/// Decodes the output of [`encode_snapshot`], for a binary that supports protocol versions up to `spoken`.
pub(crate) fn decode_snapshot(
    bytes: &[u8],
    spoken: Protocol,
    shelf: Option<Shelf>,
) -> Result<(Tables, u64), DecodeError> {
    let mut tables = Tables::default();
    tables.shelf = shelf;

    let index = decode(bytes, spoken, &mut tables)?;
    match tables.cluster().map(|cluster| cluster.protocol).filter(|needed| *needed > spoken) {
        Some(needed) => Err(DecodeError::Protocol { what: SNAPSHOT_NOUN, needed, spoken }),
        None => Ok((tables, index)),
    }
}

fn decode(bytes: &[u8], spoken: Protocol, tables: &mut Tables) -> Result<u64, DecodeError> {
    let malformed = |source| DecodeError::Malformed { what: SNAPSHOT_NOUN, source };
    if let Some(json) = packed::legacy_json(bytes) {
        return read_first(json, tables).map_err(malformed);
    }
    let json = packed::unpack(bytes, SNAPSHOT_NOUN)?;
    read(&json, tables)
        .map_err(|source| legacy::newer_version_error(SNAPSHOT_NOUN, &json, spoken).unwrap_or(malformed(source)))
}

fn read_first(json: &[u8], tables: &mut Tables) -> serde_json::Result<u64> {
    let snapshot: RawSnapshot<'_> = serde_json::from_slice(json)?;
    for object in snapshot.objects {
        let object = tables.share(legacy::upgrade_record(json::from_str(object.get())?));
        tables.insert(object);
    }
    Ok(snapshot.index)
}

fn read(json: &[u8], tables: &mut Tables) -> serde_json::Result<u64> {
    let snapshot: RawSnapshot<'_> = serde_json::from_slice(json)?;
    for object in snapshot.objects.into_iter().chain(snapshot.optional) {
        let object = tables.share(json::from_str(object.get())?);
        tables.insert(object);
    }
    let mut specs: Vec<Arc<TaskSpec>> = Vec::new();
    for spec in snapshot.specs.ok_or_else(|| Error::missing_field("specs"))? {
        specs.push(json::from_str(spec.get())?);
    }
    for task in snapshot.tasks.ok_or_else(|| Error::missing_field("tasks"))? {
        let (place, mut task): (usize, Task) = json::from_str(task.get())?;
        let missing = || Error::custom(format!("task {} has no definition", task.id));
        task.spec = specs.get(place).ok_or_else(missing)?.clone();
        let task = tables.share(AnyRecord::Task(Arc::new(task)));
        tables.insert(task);
    }
    Ok(snapshot.index)
}
