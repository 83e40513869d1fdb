//! A cached list of this machine's containers. After a change, all open tabs reload at the same moment, so the engine
//! builds one list for all of them.

use std::{sync::Arc, time::Duration};

use hoist_engine::{ContainerListOptions, FinishedJobs};
use tokio::{sync::Mutex, time::Instant};

use super::containers::{ContainerRow, local_row};
use crate::app::DashboardApp;

/// How long a list is cached if nothing changes. Changes are detected with a short delay.
const CONTAINER_LIST_TTL: Duration = Duration::from_millis(250);

/// The most recently built container list.
#[derive(Default)]
pub struct ContainerListCache(Mutex<Option<CachedContainerList>>);

struct CachedContainerList {
    at: Instant,
    /// The change counter when the list was built.
    changes: u64,
    list: Arc<Vec<ContainerRow>>,
}

impl DashboardApp {
    /// Returns all containers on this machine, including stopped ones, with their state from the engine.
    pub async fn containers(&self, jobs: FinishedJobs) -> Arc<Vec<ContainerRow>> {
        // A list with many finished jobs must neither stay in memory nor hold up other pages.
        if jobs != FinishedJobs::Omit && self.state.engine.container_counts().finished_jobs > 0 {
            return self.list_containers(jobs).await;
        }

        let mut last = self.listed.0.lock().await;
        let changes = self.changes.count();
        if let Some(known) = &*last
            && known.changes == changes
            && known.at.elapsed() < CONTAINER_LIST_TTL
        {
            return known.list.clone();
        }

        let list = self.list_containers(FinishedJobs::Omit).await;
        *last = Some(CachedContainerList { at: Instant::now(), changes, list: list.clone() });
        list
    }

    async fn list_containers(&self, jobs: FinishedJobs) -> Arc<Vec<ContainerRow>> {
        let now = self.state.now();
        let all = ContainerListOptions { all: true, ..ContainerListOptions::default() };
        // Store compact rows, because the engine's container summaries are ten times larger.
        Arc::new(self.state.engine.summaries(all, jobs, |container| local_row(&container, now)).await)
    }
}
