//! Build cache maintenance: listing, pruning and background trimming.

use std::collections::HashSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::Builder;
use crate::cache::{now, select_for_eviction};
use crate::solve::blocking;
use crate::{BuildBackend, BuildError, CacheEntry, PruneOptions, PruneReport};

/// Docker's record type for cache mounts.
const CACHE_MOUNT_TYPE: &str = "exec.cachemount";
/// After a trim, the next one is delayed by this multiple of its duration. Trimming thus takes at most about 1/20 of a
/// busy builder's time.
const TRIM_PAUSE_FACTOR: u32 = 20;

/// When the cache is trimmed, and to which size.
pub(super) struct CacheMaintenance {
    /// The size in bytes to which the cache is trimmed after a build.
    cache_limit: u64,
    /// Held while entries are chosen and removed.
    collecting: tokio::sync::Mutex<()>,
    schedule: Mutex<TrimSchedule>,
    /// The scheduled and running trim tasks. They keep the cache's database open, and thus locked.
    runs: TaskTracker,
    closing: CancellationToken,
}

/// The schedule for trimming the cache. Each run reads all records, so the pause after it grows with its duration.
struct TrimSchedule {
    is_planned: bool,
    not_before: Instant,
}

impl CacheMaintenance {
    pub(super) fn new(cache_limit: u64) -> Self {
        let schedule = Mutex::new(TrimSchedule { is_planned: false, not_before: Instant::now() });
        let (runs, closing) = (TaskTracker::new(), CancellationToken::new());
        Self { cache_limit, collecting: tokio::sync::Mutex::new(()), schedule, runs, closing }
    }

    fn schedule(&self) -> MutexGuard<'_, TrimSchedule> {
        self.schedule.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<W: BuildBackend> Builder<W> {
    /// Removes records whose layers are missing, which are useless, and layers without a record, which interrupted
    /// builds left behind.
    pub(super) async fn reconcile(&self) -> Result<(), BuildError> {
        let kept: HashSet<String> = self.shared.worker.kept()?.into_iter().collect();
        let records = self.shared.cache.all()?;
        let broken: Vec<String> = records.broken(|layer| kept.contains(layer)).into_iter().map(str::to_owned).collect();
        if !broken.is_empty() {
            self.shared.cache.delete_records(&broken)?;
        }
        self.sweep().await.map(drop)
    }

    /// Releases the layers that have no record and are not used by any build; returns the number of bytes freed.
    async fn sweep(&self) -> Result<u64, BuildError> {
        // A build leases a new layer until it has recorded it, so the leases are checked before the records. It leases a
        // cached layer while that still has its record, so they are checked afterwards too.
        let mut loose = self.shared.worker.kept()?;
        loose.retain(|layer| !self.shared.cache.is_in_use(layer));
        let known = self.shared.cache.layers()?;
        loose.retain(|layer| !known.contains(layer) && !self.shared.cache.is_in_use(layer));

        let mut freed = 0;
        if !loose.is_empty() {
            self.shared.cache.delete_layer_digests(&loose);
            freed = self.shared.worker.release(loose).await?;
        }

        self.remove_unused_listings()?;
        Ok(freed)
    }

    /// Removes the listings of layers that are neither kept nor the base of a kept one. The next daemon may give their
    /// names to other layers.
    fn remove_unused_listings(&self) -> Result<(), BuildError> {
        // A layer is kept before its listing is written, so the listings are read first.
        let listed = self.shared.listings.layers()?;
        let kept = self.shared.worker.kept()?;
        let used: HashSet<&str> =
            kept.iter().map(|layer| self.shared.worker.patch_base(layer).unwrap_or(layer)).collect();

        listed
            .iter()
            .filter(|layer| !used.contains(layer.as_str()))
            .try_for_each(|layer| self.shared.listings.remove(layer))
    }

    /// Trims the cache to its limit in the background.
    pub(super) fn schedule_trim(&self) {
        let builder = self.clone();
        let not_before = {
            let mut schedule = self.upkeep.schedule();
            if std::mem::replace(&mut schedule.is_planned, true) {
                return;
            }
            schedule.not_before
        };
        self.upkeep.runs.spawn(async move {
            let pause = tokio::time::sleep_until(not_before.into());
            if builder.upkeep.closing.run_until_cancelled(pause).await.is_none() {
                return;
            }
            // This run may miss the results of a build that ends from now on, so that build must be able to plan
            // another run.
            builder.upkeep.schedule().is_planned = false;
            let began = Instant::now();
            if let Err(error) = builder.tidy().await {
                tracing::warn!(error = %error.message(), "cannot trim the build cache");
            }
            builder.upkeep.schedule().not_before = Instant::now() + began.elapsed() * TRIM_PAUSE_FACTOR;
        });
    }

    /// Cancels the planned trimming of the cache and waits for one in progress, so that dropping the builder unlocks
    /// the cache. The next builder trims it after its first build.
    #[hoist_toolbox::boxed]
    pub async fn close(&self) {
        self.upkeep.closing.cancel();
        self.upkeep.runs.close();
        self.upkeep.runs.wait().await;
    }

    async fn tidy(&self) -> Result<(), BuildError> {
        let Ok(_one_at_a_time) = self.upkeep.collecting.try_lock() else { return Ok(()) };
        let shared = Arc::clone(&self.shared);
        let options = PruneOptions { keep: Some(self.upkeep.cache_limit), ..PruneOptions::default() };
        let doomed = blocking(move || {
            let records = shared.cache.all()?;
            Ok(select_for_eviction(&records, &options, &|layer| shared.cache.is_in_use(layer), now()))
        })
        .await?;
        if !doomed.is_empty() {
            self.shared.cache.delete_records(&doomed)?;
        }
        self.sweep().await.map(drop)
    }

    /// Returns the entries of the cache.
    ///
    /// # Errors
    /// When the cache's records cannot be read.
    #[hoist_toolbox::boxed]
    pub async fn cache(&self) -> Result<Vec<CacheEntry>, BuildError> {
        let shared = Arc::clone(&self.shared);
        blocking(move || {
            let records = shared.cache.all()?;
            let of_images = shared.worker.in_images();
            let in_use = records.with_layer(|layer| shared.cache.is_in_use(layer));
            let mut entries: Vec<CacheEntry> = records
                .steps
                .iter()
                .map(|(key, record)| CacheEntry {
                    id: key.clone(),
                    in_use: in_use.contains(key.as_str()),
                    parents: record.parents.clone(),
                    kind: record.kind.clone(),
                    description: record.description.clone(),
                    size: record.size,
                    created_at: record.created_at,
                    last_used_at: record.last_used_at,
                    usage_count: record.uses,
                    shared: record.own.as_ref().is_some_and(|own| of_images.contains(own)),
                })
                .collect();
            entries.extend(shared.mounts.list().into_iter().map(|(id, path, size, modified)| CacheEntry {
                id,
                parents: Vec::new(),
                kind: CACHE_MOUNT_TYPE.into(),
                description: format!("cache mount {}", path.display()),
                size,
                created_at: modified,
                last_used_at: modified,
                usage_count: 0,
                shared: false,
                in_use: shared.mounts.is_in_use(&path),
            }));
            Ok(entries)
        })
        .await
    }

    /// Removes the cache entries that match the options.
    ///
    /// # Errors
    /// When the cache's records cannot be changed.
    #[hoist_toolbox::boxed]
    pub async fn prune(&self, options: PruneOptions) -> Result<PruneReport, BuildError> {
        let _one_at_a_time = self.upkeep.collecting.lock().await;
        let (shared, root) = (Arc::clone(&self.shared), Arc::clone(&self.root));
        let (removed, mut reclaimed) = blocking(move || {
            let records = shared.cache.all()?;
            let disk = rustix::fs::statvfs(&*root);
            let disk = disk.map_err(|error| BuildError::io("check the disk space of", &root, error))?;
            let total = records.steps.values().map(|record| record.size).sum();
            let keep = options.allowed_bytes(total, disk.f_bavail.saturating_mul(disk.f_frsize));
            let options = PruneOptions { keep, ..options };
            let mut doomed = select_for_eviction(&records, &options, &|layer| shared.cache.is_in_use(layer), now());
            if !options.all && options.ids.is_empty() && options.keep.is_none() {
                // As in Docker, entries whose layers belong to an image are kept: removing them would free no space.
                let of_images = shared.worker.in_images();
                let with_images = records.with_layer(|layer| of_images.contains(layer));
                doomed.retain(|key| !with_images.contains(key.as_str()));
            }
            let mut removed = shared.cache.delete_records(&doomed)?;
            let mut reclaimed = 0;
            for (id, path, size, modified) in shared.mounts.list() {
                let old = options.unused_for.is_none_or(|age| now() - modified >= age.cast_signed());
                let meant = (options.ids.is_empty() || options.ids.contains(&id))
                    && (options.kinds.is_empty() || options.kinds.iter().any(|kind| kind == CACHE_MOUNT_TYPE));
                let is_requested = options.all || !options.ids.is_empty() || !options.kinds.is_empty();
                if old && meant && is_requested && shared.mounts.remove(&path)? {
                    removed.push(id);
                    reclaimed += size;
                }
            }
            Ok((removed, reclaimed))
        })
        .await?;
        reclaimed += self.sweep().await?;
        Ok(PruneReport { removed, reclaimed })
    }
}
