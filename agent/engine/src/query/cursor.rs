//! Lists containers one at a time, as those of finished jobs are read from the disk.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use hoist_network::NetworkConnections;
use hoist_proto::{clock::Timestamp, id::ContainerId};
use hoist_toolbox::blocking;

use super::ContainerView;
use crate::container::{ContainerHandle, Shelf};
use crate::engine::Engine;
use crate::inner::EngineInner;
use crate::model::{Container, ContainerListOptions, ContainerStatus};
use crate::{EngineError, Result};

/// Which exited containers of jobs a list includes, of which a node may have many. Sessions do not count as jobs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FinishedJobs {
    Include,
    Omit,
    ExitedSince(Instant),
}

impl FinishedJobs {
    fn includes(self, exited: Option<Instant>) -> bool {
        match self {
            Self::Include => true,
            Self::Omit => false,
            Self::ExitedSince(since) => exited.is_some_and(|exited| exited >= since),
        }
    }
}

struct ListEntry {
    id: ContainerId,
    created: Timestamp,
    /// `None` if the container was shelved when the list was made.
    loaded: Option<Box<(Arc<ContainerHandle>, ContainerView)>>,
}

/// A list of containers, newest first.
pub struct ContainerCursor {
    engine: Arc<EngineInner>,
    labels: Vec<String>,
    entries: std::vec::IntoIter<ListEntry>,
    connections: HashMap<String, NetworkConnections>,
}

impl ContainerCursor {
    /// Returns the next container. One whose record is unreadable is left out.
    #[hoist_toolbox::boxed]
    pub async fn next(&mut self) -> Option<Container> {
        loop {
            let entry = self.entries.next()?;
            if let Some(loaded) = entry.loaded {
                let (handle, seen) = *loaded;
                let connections = self.connections.remove(entry.id.as_str()).unwrap_or_default();
                return Some(self.engine.describe(&handle, seen, connections));
            }

            let engine = self.engine.clone();
            match blocking(move || engine.registry.find(entry.id.as_str())).await {
                Ok(handle) if has_labels(&handle, &self.labels) => return Some(self.engine.inspect(&handle).await),
                Ok(_) | Err(EngineError::NoSuchContainer(_)) => {}
                Err(error) => tracing::warn!(%error, "a container is not listed"),
            }
        }
    }
}

fn has_labels(handle: &ContainerHandle, labels: &[String]) -> bool {
    let record = handle.record();
    labels.iter().all(|label| record.effective.has_label(label))
}

fn shelved_entries(shelf: &Shelf, options: &ContainerListOptions, jobs: FinishedJobs) -> Vec<ListEntry> {
    if !options.all || jobs == FinishedJobs::Omit {
        return Vec::new();
    }
    let chosen = shelf.select(&options.labels, |one| jobs.includes(one.exited));
    chosen.into_iter().map(|(id, one)| ListEntry { id, created: one.created, loaded: None }).collect()
}

/// Returns a container's current view if the list includes it.
fn listed_view(handle: &ContainerHandle, options: &ContainerListOptions, jobs: FinishedJobs) -> Option<ContainerView> {
    let cell = handle.cell();
    let is_omitted = cell.is_finished_job() && !jobs.includes(cell.exited);
    let is_alive = cell.state.status.is_up() || cell.state.status == ContainerStatus::Restarting;
    let is_listed = (options.all || is_alive) && !is_omitted;

    let has_labels = || options.labels.iter().all(|label| cell.record.effective.has_label(label));
    (is_listed && has_labels()).then(|| ContainerView::of(&cell))
}

impl Engine {
    /// Lists containers. Callers that run regularly omit finished jobs.
    #[hoist_toolbox::boxed]
    pub async fn containers(&self, options: ContainerListOptions, jobs: FinishedJobs) -> ContainerCursor {
        let engine = self.inner.clone();
        let (loaded, mut entries) = engine.registry.loaded_and_shelved(|shelf| shelved_entries(shelf, &options, jobs));

        let mut running = Vec::new();
        for handle in loaded {
            let Some(seen) = listed_view(&handle, &options, jobs) else { continue };
            if seen.state.status.is_up() {
                running.push(handle.id.to_string());
            }
            let id = handle.id.clone();
            entries.push(ListEntry { id, created: seen.record.created, loaded: Some(Box::new((handle, seen))) });
        }
        entries.sort_by(|a, b| (Reverse(a.created), &a.id).cmp(&(Reverse(b.created), &b.id)));

        let connections = engine.connections(running).await;
        ContainerCursor { engine, labels: options.labels, entries: entries.into_iter(), connections }
    }

    /// Returns the details of several containers, newest first. With `all`, this reads those of finished jobs that the
    /// labels do not rule out.
    ///
    /// # Errors
    /// This function currently never fails.
    #[hoist_toolbox::boxed]
    pub async fn list(&self, options: ContainerListOptions) -> Result<Vec<Container>> {
        Ok(self.summaries(options, FinishedJobs::Include, |container| container).await)
    }

    /// Maps each container through a function, newest first. Container details are large, so only one is in memory at a
    /// time.
    pub async fn summaries<T: Send>(
        &self,
        options: ContainerListOptions,
        jobs: FinishedJobs,
        summary: impl Fn(Container) -> T + Send + Sync,
    ) -> Vec<T> {
        let mut cursor = self.containers(options, jobs).await;
        let mut summaries = Vec::new();
        while let Some(container) = cursor.next().await {
            summaries.push(summary(container));
        }
        summaries
    }
}
