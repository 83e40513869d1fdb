//! What fills this machine's disk. Measuring walks through many files, so it happens in the background, and only when
//! somebody looks at the page.

use std::{
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use hoist_api::{dto::system::DiskUsage, error::ApiError, peer::Peer};
use hoist_engine::ListOptions;
use hoist_proto::clock::Timestamp;
use hoist_toolbox::blocking;
use tokio::time::Instant;

use super::containers::short_name;
use crate::{api::part, app::App};

/// How long a measurement is good.
const FRESH: Duration = Duration::from_secs(600);

/// A kind of things that need space.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Images,
    Containers,
    Logs,
    Volumes,
    Cache,
}

impl Kind {
    pub const ALL: [Self; 5] = [Self::Images, Self::Containers, Self::Logs, Self::Volumes, Self::Cache];

    /// Returns the word for all of them.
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

/// Something that needs space.
#[derive(Debug, Clone)]
pub struct Item {
    pub kind: Kind,
    pub name: String,
    pub path: String,
    pub size: u64,
    pub is_used: bool,
}

/// The result of a measurement.
#[derive(Debug)]
pub struct Measured {
    pub at: Timestamp,
    /// The largest first.
    pub items: Vec<Item>,
}

/// The last measurement.
#[derive(Default)]
pub struct Disk(Mutex<Known>);

#[derive(Default)]
struct Known {
    last: Option<Arc<Measured>>,
    /// When it began, or the one that is on its way.
    began: Option<Instant>,
}

impl Disk {
    fn known(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the last measurement; `None` until there is one.
    pub fn last(&self) -> Option<Arc<Measured>> {
        self.known().last.clone()
    }

    /// Makes the next look measure again.
    pub fn forget(&self) {
        self.known().began = None;
    }

    fn begin(&self) -> bool {
        let mut known = self.known();
        let is_due = known.began.is_none_or(|began| began.elapsed() >= FRESH);
        if is_due {
            known.began = Some(Instant::now());
        }
        is_due
    }
}

impl App {
    /// Measures in the background if the last measurement is old. The page does not wait.
    pub fn measure_disk(&self, peer: &Peer) {
        if !self.disk.begin() {
            return;
        }
        let (app, peer) = (self.clone(), peer.clone());
        self.state.tasks.spawn(self.closed.clone().run_until_cancelled_owned(async move {
            match measure(&app, peer).await {
                Ok(items) => app.disk.known().last = Some(Arc::new(Measured { at: app.state.now(), items })),
                Err(error) => tracing::warn!(%error, "cannot measure what fills the disk"),
            }
            app.changes.tell();
        }));
    }
}

async fn measure(app: &App, peer: Peer) -> Result<Vec<Item>, ApiError> {
    let used: DiskUsage = app.api.get(peer, "/system/df?verbose=1").await?;
    let size = |size: i64| u64::try_from(size).unwrap_or(0);
    let mut items = Vec::new();
    for image in used.image_usage.iter().flat_map(|all| all.items.iter().flatten()) {
        let id = image.id.strip_prefix("sha256:").unwrap_or(&image.id);
        items.push(Item {
            kind: Kind::Images,
            name: image.repo_tags.first().cloned().unwrap_or_else(|| id.chars().take(12).collect()),
            path: String::new(),
            // Layers that other images have, too, would not be freed with it.
            size: size(image.size - image.shared_size.max(0)),
            is_used: image.containers > 0,
        });
    }
    for container in used.container_usage.iter().flat_map(|all| all.items.iter().flatten()) {
        let task = container.labels.get(hoist_proto::label::TASK).map_or("", String::as_str);
        let name = container.names.first().map_or("", |name| name.trim_start_matches('/'));
        items.push(Item {
            kind: Kind::Containers,
            name: short_name(name, task).to_owned(),
            path: format!("/containers/{}", container.id.get(..12).unwrap_or(&container.id)),
            size: size(container.size_rw.unwrap_or(0)),
            is_used: container.state == "running",
        });
    }
    for volume in used.volume_usage.iter().flat_map(|all| all.items.iter().flatten()) {
        let usage = volume.usage_data.clone().unwrap_or_default();
        items.push(Item {
            kind: Kind::Volumes,
            name: volume.name.clone(),
            path: format!("/volumes/{}", part(&volume.name)),
            size: size(usage.size),
            is_used: usage.ref_count > 0,
        });
    }
    if let Some(cache) = &used.build_cache_usage {
        items.push(Item {
            kind: Kind::Cache,
            name: "results of builds".into(),
            path: String::new(),
            size: size(cache.total_size),
            is_used: cache.active_count > 0,
        });
    }
    items.extend(logs(app).await);
    items.retain(|item| item.size > 0);
    items.sort_by_key(|item| std::cmp::Reverse(item.size));
    Ok(items)
}

async fn logs(app: &App) -> Vec<Item> {
    let all = ListOptions { all: true, ..ListOptions::default() };
    let log = |container: hoist_engine::Container| {
        let task = container.effective.labels.get(hoist_proto::label::TASK).map_or("", String::as_str);
        let item = Item {
            kind: Kind::Logs,
            name: short_name(&container.name, task).to_owned(),
            path: format!("/containers/{}", container.id.short()),
            size: 0,
            is_used: container.state.status.is_up(),
        };
        (container.paths.log, item)
    };
    let logs: Vec<(PathBuf, Item)> = app.state.engine.summaries(all, log).await;
    let measured = move || logs.into_iter().map(|(path, item)| Item { size: with_rotated(&path), ..item }).collect();
    blocking(measured).await
}

/// Returns the size of a log with the files that were rotated away.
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
    fn logs_count_with_what_was_rotated() {
        let folder = tempfile::tempdir().unwrap();
        for (name, size) in [("x.log", 10), ("x.log.1", 20), ("x.log.2.gz", 5), ("other", 100)] {
            fs_err::write(folder.path().join(name), vec![0; size]).unwrap();
        }
        assert_eq!(with_rotated(&folder.path().join("x.log")), 35);
        assert_eq!(with_rotated(Path::new("")), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn disks_are_measured_seldom() {
        let disk = Disk::default();
        assert!(disk.begin() && !disk.begin());
        disk.forget();
        assert!(disk.begin());
        tokio::time::advance(FRESH).await;
        assert!(disk.begin());
    }
}
