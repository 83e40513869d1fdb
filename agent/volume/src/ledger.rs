//! This node's claims on its disk: one file for each owner. They are outside of `volumes/`, so that they are still there
//! when that directory's disk is not.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use hoist_proto::spec::{Claim, ClaimOwner};
use hoist_toolbox::{AtomicWrite, json};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tokio::sync::Notify;

/// The file whose presence shows that the containers of earlier releases have got their claims.
const ADOPTED_FILE: &str = "adopted";
/// Different owners can be written at the same time, so that many replicas share the waits for the disk.
const WRITE_LOCKS: usize = 16;

/// A claim, with what only its node needs in order to recognise the data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LedgerEntry {
    pub(crate) claim: Claim,
    /// By source.
    #[serde(default)]
    pub(crate) marks: BTreeMap<String, DataMark>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct DataMark {
    pub(crate) identity: Option<String>,
    /// Where the file system of a host's path was mounted.
    pub(crate) mount_point: Option<String>,
}

pub(crate) struct Ledger {
    dir: PathBuf,
    state: Mutex<LedgerState>,
    writing: [Mutex<()>; WRITE_LOCKS],
    pub(crate) changed: Notify,
}

#[derive(Default)]
struct LedgerState {
    entries: BTreeMap<ClaimOwner, Arc<LedgerEntry>>,
    /// The owners whose files are outdated, as on a full disk.
    unsaved: BTreeSet<ClaimOwner>,
}

impl Ledger {
    pub(crate) fn open(data_root: &Path) -> Self {
        let dir = data_root.join("claims");
        hoist_toolbox::remove_temporaries(&dir);

        let mut state = LedgerState::default();
        let paths = std::fs::read_dir(&dir).into_iter().flatten().flatten().map(|file| file.path());
        for path in paths.filter(|path| path.extension().is_some_and(|extension| extension == "json")) {
            match fs_err::read(&path).and_then(|bytes| Ok(json::from_slice::<LedgerEntry>(&bytes)?)) {
                Ok(entry) => drop(state.entries.insert(entry.claim.owner.clone(), Arc::new(entry))),
                Err(_) => {
                    hoist_toolbox::damage::report(&path, "its service claims its data again from its container");
                    [dir.join(ADOPTED_FILE), path].iter().for_each(|file| _ = std::fs::remove_file(file));
                }
            }
        }

        Self { dir, state: Mutex::new(state), writing: Default::default(), changed: Notify::new() }
    }

    fn state(&self) -> MutexGuard<'_, LedgerState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn get(&self, owner: &ClaimOwner) -> Option<Arc<LedgerEntry>> {
        self.state().entries.get(owner).cloned()
    }

    pub(crate) fn all(&self) -> Vec<Arc<LedgerEntry>> {
        self.state().entries.values().cloned().collect()
    }

    /// Returns the entries that have a source.
    pub(crate) fn with_source(&self, source: &str) -> Vec<Arc<LedgerEntry>> {
        let has_source = |entry: &&Arc<LedgerEntry>| entry.claim.all_data().any(|data| data.source == source);
        self.state().entries.values().filter(has_source).cloned().collect()
    }

    /// Replaces an owner's entry by a function of it; one without data is removed. Returns the entry that it had.
    ///
    /// A failure to write is only logged, because containers must start and volumes must be removable on a full disk.
    pub(crate) fn change(
        &self,
        owner: &ClaimOwner,
        change: impl FnOnce(Option<&LedgerEntry>) -> Option<LedgerEntry>,
    ) -> Option<Arc<LedgerEntry>> {
        let digest = Sha256::digest(owner.to_string());
        let _in_order =
            self.writing[usize::from(digest[0]) % WRITE_LOCKS].lock().unwrap_or_else(PoisonError::into_inner);

        let before = self.get(owner);
        let mut after = change(before.as_deref()).filter(|entry| !entry.claim.is_empty());
        if let Some(LedgerEntry { claim, marks }) = &mut after {
            marks.retain(|source, _| claim.all_data().any(|data| data.source == *source));
        }
        if after.as_ref() == before.as_deref() && !self.state().unsaved.contains(owner) {
            return before;
        }

        let file = self.dir.join(format!("{}.json", hoist_toolbox::hex(&digest[..16])));
        let saved = self.save(&file, after.as_ref());

        let mut state = self.state();
        match after {
            Some(entry) => state.entries.insert(owner.clone(), Arc::new(entry)),
            None => state.entries.remove(owner),
        };
        match saved {
            Ok(()) => drop(state.unsaved.remove(owner)),
            Err(error) => {
                tracing::warn!(%owner, %error, "cannot save a claim; it is only known until the daemon ends");
                state.unsaved.insert(owner.clone());
            }
        }
        self.changed.notify_one();
        before
    }

    fn save(&self, file: &Path, entry: Option<&LedgerEntry>) -> io::Result<()> {
        let Some(entry) = entry else {
            return match fs_err::remove_file(file) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                removed => removed,
            };
        };

        fs_err::create_dir_all(&self.dir)?;
        AtomicWrite::PRIVATE.write(file, &serde_json::to_vec(entry)?)
    }

    pub(crate) fn has_adopted(&self) -> bool {
        self.dir.join(ADOPTED_FILE).exists()
    }

    pub(crate) fn note_adopted(&self) -> io::Result<()> {
        fs_err::create_dir_all(&self.dir)?;
        fs_err::write(self.dir.join(ADOPTED_FILE), "")
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn frozen_records_open_whole() {
        hoist_frozen::check::<super::LedgerEntry>("claim");
    }
}
