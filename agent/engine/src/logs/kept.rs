//! Logs that outlive their containers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hoist_proto::{clock::Timestamp, id::ContainerId};
use hoist_timeline::{Entry, EntryKind, Severity};
use hoist_toolbox::{blocking, supervise};

use crate::log_store::{LogSelection, ServiceLog};
use crate::{Engine, Result, container::ContainerHandle, inner::EngineInner};

/// How often the age of kept logs and the free space are checked. Their size is checked whenever one is added.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

fn describe(handle: &ContainerHandle) -> Option<ServiceLog> {
    let record = handle.record();
    let log = ServiceLog::of(&handle.id, &record.name, record.created, &record.spec.labels)?;

    let cell = handle.cell();
    let exit_code = cell.state.exit_code.filter(|_| !cell.state.status.is_up());
    Some(ServiceLog { tty: record.spec.tty, exit_code, ..log })
}

impl EngineInner {
    /// Keeps the log of a service's container that is being removed. A failure does not prevent the removal.
    pub(crate) async fn add_to_log_history(&self, handle: &ContainerHandle) {
        let Some(mut log) = describe(handle) else { return };
        let now = self.options.clock.now();
        log.removed = Some(now);

        let store = self.log_store.clone();
        let source = handle.paths().log;
        let added = log.clone();
        match blocking(move || store.add(added, &source, now)).await {
            Ok(None) => {}
            // The container's successor does not wait for the disk.
            Ok(Some(description)) => drop(self.tasks.spawn_blocking(move || {
                if let Err(error) = fs_err::File::open(description).and_then(|file| file.sync_all()) {
                    tracing::debug!(%error, "cannot flush the description of a kept log");
                }
            })),
            Err(error) => {
                let subject = format!("container {}", log.container);
                let entry = Entry::new(now, EntryKind::Deletion, subject, "was removed with its log");
                let cause = format!("cannot keep the log: {}", error.kind());
                Entry { project: log.project, ..entry }.with_severity(Severity::Warning).because(cause).record();
            }
        }
    }

    /// Keeps the log history within its limits, until the engine closes.
    pub(crate) async fn sweep_log_history(self: Arc<Self>) {
        let sweeping = supervise("log history", || self.clone().sweep_logs_periodically());
        self.closing.run_until_cancelled(sweeping).await;
    }

    async fn sweep_logs_periodically(self: Arc<Self>) {
        let max_age = self.options.log_history.unwrap_or_default().max_age;
        loop {
            let store = self.log_store.clone();
            let now = self.options.clock.now();
            blocking(move || store.sweep(now)).await;
            tokio::time::sleep(max_age.clamp(Duration::from_secs(1), SWEEP_INTERVAL)).await;
        }
    }

    fn service_logs(&self, selection: &LogSelection) -> Vec<ServiceLog> {
        // In this order, a container that is being removed is in at least one of the two lists.
        let handles = self.registry.loaded();
        let kept = self.log_store.list(selection);
        let mut logs: BTreeMap<ContainerId, ServiceLog> = kept.into_iter().map(|log| (log.id.clone(), log)).collect();

        for handle in handles {
            let Some(mut log) = describe(&handle).filter(|log| selection.matches(log)) else { continue };
            if let Ok(file) = handle.paths().log.metadata() {
                log.bytes = file.len();
                log.written = file.modified().ok().and_then(|time| Timestamp::try_from(time).ok());
            }
            logs.insert(log.id.clone(), log);
        }
        logs.into_values().collect()
    }
}

impl Engine {
    /// Returns the logs of services' containers, whether those exist or were removed.
    #[hoist_toolbox::boxed]
    pub async fn service_logs(&self, selection: LogSelection) -> Vec<ServiceLog> {
        let inner = self.inner.clone();
        blocking(move || inner.service_logs(&selection)).await
    }

    /// Removes logs from the log history, and returns them.
    ///
    /// # Errors
    /// If their files cannot be removed.
    pub async fn remove_kept_logs(
        &self,
        is_chosen: impl Fn(&ServiceLog) -> bool + Send + 'static,
    ) -> Result<Vec<ServiceLog>> {
        let store = self.inner.log_store.clone();
        Ok(blocking(move || store.remove(is_chosen)).await?)
    }

    /// Keeps the log of a stopped container until [`retain_task_logs`](Self::retain_task_logs) removes it, even if the log
    /// history does not take it. [`logs`](Self::logs) finds it by the full id.
    ///
    /// # Errors
    /// `NoSuchContainer`, `Ambiguous`, or if the files cannot be linked.
    #[hoist_toolbox::boxed]
    pub async fn keep_log(&self, name: &str) -> Result<()> {
        let handle = self.inner.registry.find(name)?;
        let store = self.inner.log_store.clone();
        Ok(blocking(move || store.keep_for_task(&handle.id, &handle.paths().log, handle.record().spec.tty)).await?)
    }

    /// Returns whether a removed container had a terminal; `None` if its log was not kept.
    pub fn kept_log_has_tty(&self, id: &str) -> Option<bool> {
        self.inner.log_store.find(id).map(|log| log.tty)
    }

    /// Removes the logs outside the log history whose containers are not listed. Those of the others that `describe` knows
    /// join the history: releases before 0.12 have kept them without a description. This blocks.
    pub fn retain_task_logs(
        &self,
        is_listed: impl Fn(&str) -> bool,
        describe: impl Fn(&ContainerId) -> Option<ServiceLog>,
    ) {
        let store = &self.inner.log_store;
        let mut listed = store.retain_for_tasks(is_listed);
        listed.retain(|id| !self.inner.registry.contains(id));

        for log in listed.iter().filter_map(describe) {
            let removed = Some(self.inner.options.clock.now());
            if let Err(error) = store.adopt(ServiceLog { removed, ..log }) {
                tracing::warn!(%error, "cannot add the log of an old task to the log history");
            }
        }
    }
}
