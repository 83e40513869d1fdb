//! This machine's disk usage. Measuring walks many files, so it runs in the background, and only when the page is
//! viewed.

use std::{
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use hoist_api::{client_identity::ClientIdentity, dto::system::DiskUsage, error::ApiError};
use hoist_engine::{ContainerListOptions, FinishedJobs};
use hoist_proto::clock::Timestamp;
use hoist_toolbox::blocking;
use tokio::time::Instant;

use super::containers::short_name;
use crate::{api::url_encode, app::DashboardApp};

/// How long a measurement is cached.
const DISK_USAGE_TTL: Duration = Duration::from_mins(10);

/// A category of disk usage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskUsageKind {
    Images,
    Containers,
    Logs,
    Volumes,
    Cache,
}

impl DiskUsageKind {
    pub const ALL: [Self; 5] = [Self::Images, Self::Containers, Self::Logs, Self::Volumes, Self::Cache];

    /// Returns the category's display name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Images => "Images",
            Self::Containers => "Files written in containers",
            Self::Logs => "Logs",
            Self::Volumes => "Volumes",
            Self::Cache => "Build cache",
        }
    }
}

/// An object that uses disk space.
#[derive(Debug, Clone)]
pub struct DiskUsageItem {
    pub kind: DiskUsageKind,
    pub name: String,
    pub path: String,
    pub size: u64,
    pub is_used: bool,
}

/// The result of a measurement.
#[derive(Debug)]
pub struct DiskUsageReport {
    pub at: Timestamp,
    /// The objects that use disk space, largest first.
    pub items: Vec<DiskUsageItem>,
}

/// The last measurement.
#[derive(Default)]
pub struct DiskUsageCache(Mutex<DiskUsageCacheState>);

#[derive(Default)]
struct DiskUsageCacheState {
    last: Option<Arc<DiskUsageReport>>,
    /// When the last measurement, or the one in progress, began.
    began: Option<Instant>,
}

impl DiskUsageCache {
    fn known(&self) -> MutexGuard<'_, DiskUsageCacheState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the last measurement; `None` until there is one.
    pub fn last(&self) -> Option<Arc<DiskUsageReport>> {
        self.known().last.clone()
    }

    /// Invalidates the cache, so that the next page view measures again.
    pub fn invalidate(&self) {
        self.known().began = None;
    }

    fn begin(&self) -> bool {
        let mut known = self.known();
        let is_due = known.began.is_none_or(|began| began.elapsed() >= DISK_USAGE_TTL);
        if is_due {
            known.began = Some(Instant::now());
        }
        is_due
    }
}

impl DashboardApp {
    /// Measures in the background if the last measurement is old. The page does not wait.
    pub fn measure_disk(&self, peer: &ClientIdentity) {
        if !self.disk.begin() {
            return;
        }
        let (app, peer) = (self.clone(), peer.clone());
        self.state.tasks.spawn(self.closed.clone().run_until_cancelled_owned(async move {
            match measure(&app, peer).await {
                Ok(items) => app.disk.known().last = Some(Arc::new(DiskUsageReport { at: app.state.now(), items })),
                Err(error) => tracing::warn!(%error, "cannot measure disk usage"),
            }
            app.changes.notify();
        }));
    }
}

pub async fn measure(app: &DashboardApp, peer: ClientIdentity) -> Result<Vec<DiskUsageItem>, ApiError> {
    let used: DiskUsage = app.api.get(peer, "/system/df?verbose=1").await?;
    let size = |size: i64| u64::try_from(size).unwrap_or(0);
    let mut items = Vec::new();
    for image in used.image_usage.iter().flat_map(|all| all.items.iter().flatten()) {
        let id = image.id.strip_prefix("sha256:").unwrap_or(&image.id);
        items.push(DiskUsageItem {
            kind: DiskUsageKind::Images,
            name: image.repo_tags.first().cloned().unwrap_or_else(|| id.chars().take(12).collect()),
            path: String::new(),
            // Exclude layers shared with other images, because removing this image would not free them.
            size: size(image.size - image.shared_size.max(0)),
            is_used: image.containers > 0,
        });
    }
    for container in used.container_usage.iter().flat_map(|all| all.items.iter().flatten()) {
        let task = container.labels.get(hoist_proto::label::TASK).map_or("", String::as_str);
        let name = container.names.first().map_or("", |name| name.trim_start_matches('/'));
        items.push(DiskUsageItem {
            kind: DiskUsageKind::Containers,
            name: short_name(name, task).to_owned(),
            path: format!("/containers/{}", container.id.get(..12).unwrap_or(&container.id)),
            size: size(container.size_rw.unwrap_or(0)),
            is_used: container.state == "running",
        });
    }
    for volume in used.volume_usage.iter().flat_map(|all| all.items.iter().flatten()) {
        let usage = volume.usage_data.clone().unwrap_or_default();
        items.push(DiskUsageItem {
            kind: DiskUsageKind::Volumes,
            name: volume.name.clone(),
            path: format!("/volumes/{}", url_encode(&volume.name)),
            size: size(usage.size),
            is_used: usage.ref_count > 0,
        });
    }
    if let Some(cache) = &used.build_cache_usage {
        items.push(DiskUsageItem {
            kind: DiskUsageKind::Cache,
            name: "build results".into(),
            path: String::new(),
            size: size(cache.total_size),
            is_used: cache.active_count > 0,
        });
    }
    items.extend(used.kept_logs.iter().map(|kept| DiskUsageItem {
        kind: DiskUsageKind::Logs,
        name: format!("removed containers of {}", kept.name),
        path: String::new(),
        size: kept.size,
        is_used: false,
    }));
    items.extend(logs(app).await);
    items.retain(|item| item.size > 0);
    items.sort_by_key(|item| std::cmp::Reverse(item.size));
    Ok(items)
}

async fn logs(app: &DashboardApp) -> Vec<DiskUsageItem> {
    let all = ContainerListOptions { all: true, ..ContainerListOptions::default() };
    let log = |container: hoist_engine::Container| {
        let task = container.effective.labels.get(hoist_proto::label::TASK).map_or("", String::as_str);
        let item = DiskUsageItem {
            kind: DiskUsageKind::Logs,
            name: short_name(&container.name, task).to_owned(),
            path: format!("/containers/{}", container.id.short()),
            size: 0,
            is_used: container.state.status.is_up(),
        };
        (container.paths.log, item)
    };
    let logs: Vec<(PathBuf, DiskUsageItem)> = app.state.engine.summaries(all, FinishedJobs::Include, log).await;
    let measured =
        move || logs.into_iter().map(|(path, item)| DiskUsageItem { size: with_rotated(&path), ..item }).collect();
    blocking(measured).await
}

/// Returns the size of a log, including its rotated files.
fn with_rotated(log: &Path) -> u64 {
    let (Some(folder), Some(name)) = (log.parent(), log.file_name()) else { return 0 };
    let files = fs_err::read_dir(folder).into_iter().flatten().flatten();
    let ours = files.filter(|file| file.file_name().as_encoded_bytes().starts_with(name.as_encoded_bytes()));
    ours.filter_map(|file| Some(file.metadata().ok()?.len())).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_size_includes_rotated_files() {
        let folder = tempfile::tempdir().unwrap();
        for (name, size) in [("x.log", 10), ("x.log.1", 20), ("x.log.2.gz", 5), ("other", 100)] {
            fs_err::write(folder.path().join(name), vec![0; size]).unwrap();
        }
        assert_eq!(with_rotated(&folder.path().join("x.log")), 35);
        assert_eq!(with_rotated(Path::new("")), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn disk_measurements_are_rate_limited() {
        let disk = DiskUsageCache::default();
        assert!(disk.begin() && !disk.begin());
        disk.invalidate();
        assert!(disk.begin());
        tokio::time::advance(DISK_USAGE_TTL).await;
        assert!(disk.begin());
    }
}
