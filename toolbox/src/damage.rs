//! The files that this process has found damaged, so that users hear of them without reading its log.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
};

static REPORTS: Mutex<BTreeMap<PathBuf, String>> = Mutex::new(BTreeMap::new());

/// Reports a file. `remedy` says what has been done about it, or what a user has to do.
pub fn report(file: &Path, remedy: &str) {
    let text = format!("{} was found damaged: {remedy}", file.display());
    tracing::error!("{text}");
    REPORTS.lock().unwrap_or_else(PoisonError::into_inner).insert(file.to_owned(), text);
}

/// Returns a sentence for each file.
pub fn reports() -> Vec<String> {
    REPORTS.lock().unwrap_or_else(PoisonError::into_inner).values().cloned().collect()
}
