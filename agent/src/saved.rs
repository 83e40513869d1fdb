//! Saves the node's assignments and their secrets to files, from which the next agent continues.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use hoist_proto::id::{ConfigId, SecretId};
use hoist_proto::spec::{Config, Secret, Task};
use hoist_toolbox::json;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{records::SavedAssignments, worker::Worker};

const ASSIGNMENTS_FORMAT_VERSION: u32 = 1;
/// How long to wait for further changes before writing. The dispatcher and the engine still know them if they are lost.
const SAVE_DEBOUNCE: Duration = Duration::from_millis(30);
/// The whole file is written each time. Waiting this many times as long as the last write took keeps its cost a small
/// part of the node's work, however many tasks there are.
const SAVE_DELAY_FACTOR: u32 = 20;
/// The maximum delay before writing; after a power failure, the dispatcher resends the changes that were not written.
const MAX_SAVE_DEBOUNCE: Duration = Duration::from_secs(2);
/// How soon a failed write is retried.
const SAVE_RETRY_DELAY: Duration = Duration::from_secs(5);

/// The secrets of the node's tasks, and the configs that their templates may include.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SavedSecrets {
    pub(crate) secrets: BTreeMap<SecretId, Secret>,
    pub(crate) configs: BTreeMap<ConfigId, Config>,
}

/// The write that will have all that is assigned now.
#[derive(Default)]
pub(crate) struct NextSave {
    ended: Mutex<CancellationToken>,
    is_awaited: Notify,
}

impl NextSave {
    /// Returns a token that is cancelled when it has ended, also in failure: a full disk must not stop all tasks.
    pub(crate) fn ended(&self) -> CancellationToken {
        self.ended.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn begin(&self) -> DropGuard {
        std::mem::take(&mut *self.ended.lock().unwrap_or_else(PoisonError::into_inner)).drop_guard()
    }
}

impl Worker {
    /// Has the assignments written without the usual delay.
    pub(crate) fn save_now(&self) {
        self.inner.next_save.is_awaited.notify_one();
        self.note_change();
    }

    /// Reads the saved assignments. An unreadable file counts as empty, because the dispatcher sends everything again.
    pub(crate) async fn read_file(&self) -> SavedAssignments {
        let bytes = match self.inner.machine.load().await {
            Ok(Some(bytes)) => bytes,
            Ok(None) => return SavedAssignments::default(),
            Err(error) => {
                tracing::warn!(%error, "cannot read the node's saved assignments");
                return SavedAssignments::default();
            }
        };
        match json::from_slice::<SavedAssignments>(&bytes) {
            Ok(mut assigned) if assigned.format == ASSIGNMENTS_FORMAT_VERSION => {
                assigned.tasks.values_mut().for_each(Task::migrate_legacy_name);
                assigned
            }
            Ok(assigned) => {
                tracing::warn!(format = assigned.format, "ignoring saved assignments: unknown format version");
                SavedAssignments::default()
            }
            Err(error) => {
                tracing::warn!(%error, "ignoring saved assignments: the file is damaged");
                SavedAssignments::default()
            }
        }
    }

    /// Reads the saved secrets. Without them, tasks that need any start once a manager has sent them again.
    pub(crate) async fn read_secrets(&self) -> SavedSecrets {
        let loaded = self.inner.machine.load_secrets().await;
        let parsed = loaded.and_then(|bytes| Ok(bytes.map(|bytes| json::from_slice(&bytes)).transpose()?));
        // The error may quote a secret, so only its kind is logged.
        parsed
            .unwrap_or_else(|error| {
                tracing::warn!(kind = %error.kind(), "cannot read the saved secrets");
                None
            })
            .unwrap_or_default()
    }

    /// Saves or removes the secrets if they have changed; returns whether this succeeded.
    async fn write_secrets(&self) -> bool {
        let (ids, bytes) = {
            let known = self.inner.records.lock_state();
            let Some(may_save) = known.may_save_secrets else { return true };
            let is_needed = may_save && !known.secrets.is_empty();
            // Comparing ids is enough, because the content of a secret or config never changes.
            let ids =
                known.secrets.keys().map(ToString::to_string).chain(known.configs.keys().map(ToString::to_string));
            let ids: Vec<String> = ids.filter(|_| is_needed).collect();
            if known.saved_secrets.as_ref() == Some(&ids) {
                return true;
            }
            let saved =
                is_needed.then(|| SavedSecrets { secrets: known.secrets.clone(), configs: known.configs.clone() });
            (ids, saved.map(|saved| serde_json::to_vec(&saved).expect("records have string keys")))
        };
        match self.inner.machine.save_secrets(bytes).await {
            Ok(()) => {
                self.inner.records.lock_state().saved_secrets = Some(ids);
                true
            }
            Err(error) => {
                tracing::error!(%error, "cannot save the secrets of the node's tasks");
                false
            }
        }
    }

    /// Keeps the file up to date; runs until cancelled.
    pub(crate) async fn run_save_loop(&self) {
        let mut settle = SAVE_DEBOUNCE;
        loop {
            tokio::select! {
                biased;
                () = self.inner.cancel.cancelled() => break,
                () = self.inner.changed.notified() => {}
            }
            // Debounce the writes: a starting task changes the file about five times within a few milliseconds, and
            // each write competes for the disk, for example with the log of a manager on the same machine.
            tokio::select! {
                biased;
                () = self.inner.cancel.cancelled() => break,
                () = self.inner.next_save.is_awaited.notified() => {}
                () = tokio::time::sleep(settle) => {}
            }
            let began = tokio::time::Instant::now();
            while !self.write_file().await {
                // The disk may be full. Keep retrying: with a stale file, the next agent would start tasks that have
                // already finished.
                tokio::select! {
                    biased;
                    () = self.inner.cancel.cancelled() => break,
                    () = tokio::time::sleep(SAVE_RETRY_DELAY) => {}
                }
            }
            settle = (began.elapsed() * SAVE_DELAY_FACTOR).clamp(SAVE_DEBOUNCE, MAX_SAVE_DEBOUNCE);
        }
        self.write_file().await;
    }

    /// Writes the current assignments; returns whether this succeeded.
    async fn write_file(&self) -> bool {
        let _ended = self.inner.next_save.begin();
        let has_secrets = self.write_secrets().await;
        let bytes = {
            let mut known = self.inner.records.lock_state();
            known.assigned.format = ASSIGNMENTS_FORMAT_VERSION;
            for (id, task) in &mut known.assigned.tasks {
                if let Some(status) = self.inner.reports.get(id) {
                    task.status = status;
                }
            }
            // Credentials never reach the disk; the dispatcher sends them again.
            let mut kept = known.assigned.clone();
            // Copy only the specs that have credentials: with thousands of tasks, copies of all would be too slow.
            for task in kept.tasks.values_mut().filter(|task| task.spec.registry_auth.is_some()) {
                Arc::make_mut(&mut task.spec).registry_auth = None;
            }
            serde_json::to_vec(&kept).expect("serializing records to JSON cannot fail")
        };
        let written = self.inner.machine.save(bytes).await;
        written.inspect_err(|error| tracing::error!(%error, "cannot save the node's assignments")).is_ok()
            && has_secrets
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn frozen_records_open_whole() {
        hoist_frozen::check::<super::SavedAssignments>("agent-assignments");
        hoist_frozen::check::<super::SavedSecrets>("agent-secrets");
    }
}
