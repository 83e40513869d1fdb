//! hoist-frozen: tests that records which earlier releases stored can still be read. Only tests use this crate.
//!
//! `tests/data/stored/format-N/KIND.jsonl` has one record per line, with every field and variant that the kind had in
//! that format. [`check`] enforces two rules:
//!
//! 1. Every value of a frozen record is still there after the record has been read and written. Reading alone proves
//!    little, because most fields have a default, and so a renamed one is dropped without an error.
//! 2. Every field and variant of today's type is in a frozen record, so that the first rule protects it from now on.
//!    With `HOIST_FREEZE=1`, the missing ones are appended to the newest format's file. No line is ever rewritten.
#![forbid(unsafe_code)]

mod sample;
#[cfg(test)]
mod tests;
mod values;

use std::{
    collections::BTreeSet,
    io::{self, Write},
    path::{Path, PathBuf},
};

use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

pub use sample::samples;
use values::{remove_known, values_of};

/// The format that this release writes.
pub const NEWEST_FORMAT: u32 = 4;

const STORED_DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/data/stored");

#[derive(Debug, thiserror::Error)]
enum CheckError {
    #[error(transparent)]
    File(#[from] io::Error),
    #[error("a stored record cannot be read: {0}")]
    Unreadable(#[from] serde_json::Error),
    #[error("stored values are lost when the record is read; keep their names with #[serde(rename)]: {0:#?}")]
    Lost(Vec<String>),
    #[error("no frozen record has these values; add them by running this test with HOIST_FREEZE=1: {0:#?}")]
    NotFrozen(Vec<String>),
}

/// Checks a type against the frozen records of its kind.
///
/// # Panics
/// Panics if one of the crate's two rules is broken.
#[track_caller]
pub fn check<T: Serialize + DeserializeOwned>(kind: &str) {
    let mut frozen = BTreeSet::new();
    for format in 1..=NEWEST_FORMAT {
        match open_file::<T>(&file_of(kind, format)) {
            Ok(values) => frozen.extend(values),
            Err(error) => panic!("{kind} of format {format}: {error}"),
        }
    }

    let complete = if std::env::var_os("HOIST_FREEZE").is_some_and(|value| value == "1") {
        freeze::<T>(&file_of(kind, NEWEST_FORMAT), frozen)
    } else {
        check_all_frozen::<T>(&frozen)
    };
    if let Err(error) = complete {
        panic!("{kind}: {error}");
    }
}

fn file_of(kind: &str, format: u32) -> PathBuf {
    Path::new(STORED_DIRECTORY).join(format!("format-{format}/{kind}.jsonl"))
}

/// Opens the records of a file, and returns their values. A format has no file for a kind that came later.
fn open_file<T: Serialize + DeserializeOwned>(file: &Path) -> Result<BTreeSet<String>, CheckError> {
    let mut values = BTreeSet::new();
    if file.exists() {
        for line in fs_err::read_to_string(file)?.lines() {
            values.extend(open_record::<T>(line)?);
        }
    }
    Ok(values)
}

/// Returns the values of a record, if reading and writing it keeps them all.
fn open_record<T: Serialize + DeserializeOwned>(line: &str) -> Result<BTreeSet<String>, CheckError> {
    let record: Value = serde_json::from_str(line)?;
    let stored = values_of(&record);
    let kept = values_of(&serde_json::to_value(T::deserialize(record)?)?);

    let lost: Vec<String> = stored.difference(&kept).cloned().collect();
    if lost.is_empty() { Ok(stored) } else { Err(CheckError::Lost(lost)) }
}

fn check_all_frozen<T: Serialize + DeserializeOwned>(frozen: &BTreeSet<String>) -> Result<(), CheckError> {
    let mut current = BTreeSet::new();
    for sample in samples::<T>() {
        current.extend(values_of(&serde_json::to_value(sample)?));
    }

    let missing: Vec<String> = current.difference(frozen).cloned().collect();
    if missing.is_empty() { Ok(()) } else { Err(CheckError::NotFrozen(missing)) }
}

/// Appends records with the values that are not frozen yet. A file begins with a whole record.
fn freeze<T: Serialize + DeserializeOwned>(file: &Path, mut frozen: BTreeSet<String>) -> Result<(), CheckError> {
    for sample in samples::<T>() {
        let mut record = serde_json::to_value(sample)?;
        if file.exists() {
            if values_of(&record).is_subset(&frozen) {
                continue;
            }
            remove_known(&mut record, "", &frozen, &|record| T::deserialize(record.clone()).is_ok());
        }

        frozen.extend(open_record::<T>(&record.to_string())?);
        writeln!(fs_err::OpenOptions::new().create(true).append(true).open(file)?, "{record}")?;
    }
    Ok(())
}
