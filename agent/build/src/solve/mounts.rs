//! Cache mounts: directories that persist between builds, shared as each mount requests.

use std::collections::HashMap;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use hoist_toolbox::hex;
use hoist_toolbox::rooted_path;
use sha2::{Digest, Sha256};
use tokio::sync::{OnceCell, OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock};

use super::{GraphSolver, blocking};
use crate::dockerfile::CacheSharing;
use crate::graph::{FileOrigin, MountKind, NodeId, StepNode, StepOp};
use crate::tree::{ConfinedRoot, CopyDestination, FileSelection, copy, subtree};
use crate::{BuildBackend, BuildError, BuildEvent};

/// The cache mounts of one builder, below `<root>/mounts/<id's digest>/<number>`.
pub(crate) struct CacheMounts {
    root: PathBuf,
    locks: Mutex<HashMap<PathBuf, Arc<RwLock<()>>>>,
    uses: Mutex<HashMap<String, Weak<CacheMountUse>>>,
}

/// Shared by the running builds that have mounted a cache. The first of them decides what it starts with.
pub(super) type CacheMountUse = OnceCell<InitialContents>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum InitialContents {
    Kept,
    Emptied,
}

/// A cache mount that a command is using.
pub(super) struct LockedCacheMount {
    pub path: PathBuf,
    _guard: CacheMountGuard,
}

enum CacheMountGuard {
    Shared(#[allow(dead_code)] OwnedRwLockReadGuard<()>),
    Own(#[allow(dead_code)] OwnedRwLockWriteGuard<()>),
}

impl CacheMounts {
    pub(crate) fn new(root: PathBuf) -> Self {
        Self { root, locks: Mutex::default(), uses: Mutex::default() }
    }

    fn begin_use(&self, id: &str) -> Arc<CacheMountUse> {
        let mut uses = self.uses.lock().unwrap_or_else(PoisonError::into_inner);
        uses.retain(|_, usage| usage.strong_count() > 0);

        let usage = uses.get(id).and_then(Weak::upgrade).unwrap_or_default();
        uses.insert(id.to_owned(), Arc::downgrade(&usage));
        usage
    }

    /// Removes all directories of a cache.
    fn empty(&self, id: &str) -> Result<(), BuildError> {
        for entry in fs_err::read_dir(self.place(id)).into_iter().flatten().flatten() {
            self.remove(&entry.path())?;
        }
        Ok(())
    }

    fn place(&self, id: &str) -> PathBuf {
        self.root.join(hex(&Sha256::digest(id.as_bytes())))
    }

    fn lock(&self, path: &Path) -> Arc<RwLock<()>> {
        Arc::clone(self.locks.lock().unwrap_or_else(PoisonError::into_inner).entry(path.to_owned()).or_default())
    }

    /// Finds a directory for a mount and locks it according to its sharing mode.
    async fn take(&self, id: &str, sharing: CacheSharing) -> LockedCacheMount {
        let dir = self.place(id);
        match sharing {
            CacheSharing::Shared => {
                let path = dir.join("0");
                let guard = CacheMountGuard::Shared(self.lock(&path).read_owned().await);
                LockedCacheMount { path, _guard: guard }
            }
            CacheSharing::Locked => {
                let path = dir.join("0");
                let guard = CacheMountGuard::Own(self.lock(&path).write_owned().await);
                LockedCacheMount { path, _guard: guard }
            }
            CacheSharing::Private => {
                let mut number = 0u64;
                loop {
                    let path = dir.join(number.to_string());
                    if let Ok(guard) = self.lock(&path).try_write_owned() {
                        return LockedCacheMount { path, _guard: CacheMountGuard::Own(guard) };
                    }
                    number += 1;
                }
            }
        }
    }

    /// Returns all directories with their sizes in bytes and the times of their last change.
    pub(crate) fn list(&self) -> Vec<(String, PathBuf, u64, i64)> {
        let entries = |dir: &Path| fs_err::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
        let mut found = Vec::new();
        for dir in entries(&self.root).flat_map(|dir| entries(&dir).collect::<Vec<_>>()).filter(|path| path.is_dir()) {
            let size = super::output::finalize_layer(&dir, None).ok().flatten().unwrap_or(0);
            let modified = fs_err::metadata(&dir).ok().and_then(|meta| meta.modified().ok());
            let modified = modified.and_then(|time| time.duration_since(std::time::UNIX_EPOCH).ok());
            let name = dir.strip_prefix(&self.root).unwrap_or(&dir).display().to_string().replace('/', "-");
            found.push((name, dir, size, modified.map_or(0, |time| time.as_secs().cast_signed())));
        }
        found
    }

    /// Removes a directory unless a command is using it, in which case it returns false.
    pub(crate) fn remove(&self, path: &Path) -> Result<bool, BuildError> {
        let Ok(_guard) = self.lock(path).try_write_owned() else { return Ok(false) };
        fs_err::remove_dir_all(path).map_err(|error| BuildError::io("remove", path, error))?;
        Ok(true)
    }

    pub(crate) fn is_in_use(&self, path: &Path) -> bool {
        self.lock(path).try_write_owned().is_err()
    }
}

impl<W: BuildBackend> GraphSolver<W> {
    /// Locks all cache mounts of a command, always in the same order to avoid deadlocks.
    pub(super) async fn lock_mounts(self: &Arc<Self>, node: &StepNode) -> Result<Vec<LockedCacheMount>, BuildError> {
        let StepOp::Run(run) = &node.op else { return Ok(Vec::new()) };
        let mut wanted: Vec<(usize, &MountKind)> = run
            .mounts
            .iter()
            .map(|mount| &mount.kind)
            .filter(|kind| matches!(kind, MountKind::Cache { .. }))
            .enumerate()
            .collect();
        wanted.sort_by_key(|(_, kind)| match kind {
            MountKind::Cache { id, .. } => id.clone(),
            _ => String::new(),
        });
        let mut locked: Vec<(usize, LockedCacheMount)> = Vec::new();
        for (at, kind) in wanted {
            let MountKind::Cache { id, from, source, sharing, mode, uid, gid, .. } = kind else { continue };
            self.prepare_mount(id, node).await?;

            // A command that mounts a cache at two places must not wait for itself.
            let own =
                locked.iter().any(|(_, other)| other.path.parent() == Some(self.shared.mounts.place(id).as_path()));
            let sharing = if own && *sharing == CacheSharing::Locked { CacheSharing::Private } else { *sharing };
            let taken = tokio::select! {
                taken = self.shared.mounts.take(id, sharing) => taken,
                () = self.cancel.cancelled() => return Err(BuildError::Canceled),
            };
            if !taken.path.exists() {
                self.fill(&taken.path, from.as_ref(), source, (*mode, *uid, *gid)).await?;
            }
            locked.push((at, taken));
        }
        locked.sort_by_key(|(at, _)| *at);
        Ok(locked.into_iter().map(|(_, locked)| locked).collect())
    }

    /// Empties a cache before its first use, if `--no-cache` applies to a step that mounts it. A cache that another
    /// running build has used is kept, as that build's later steps may need what its earlier ones have stored.
    async fn prepare_mount(&self, id: &str, node: &StepNode) -> Result<(), BuildError> {
        let usage = self.shared.mounts.begin_use(id);
        let earlier =
            self.mount_uses.lock().unwrap_or_else(PoisonError::into_inner).insert(id.to_owned(), Arc::clone(&usage));
        let must_empty = self.graph.nodes.iter().any(|node| node.fresh && mounts_cache(node, id));

        let prepare = || async move {
            if !must_empty {
                return Ok(InitialContents::Kept);
            }
            let shared = Arc::clone(&self.shared);
            let id = id.to_owned();
            blocking(move || shared.mounts.empty(&id)).await.map(|()| InitialContents::Emptied)
        };
        let contents = *usage.get_or_try_init(prepare).await?;

        if must_empty && contents == InitialContents::Kept && earlier.is_none() {
            let message = format!("the cache mount {id} was not emptied, because another build is using it");
            self.tell(BuildEvent::Warning { message, span: Some(node.span) });
        }
        Ok(())
    }

    /// Creates a cache mount's directory with its initial contents. It becomes visible once it is complete.
    async fn fill(
        self: &Arc<Self>,
        path: &Path,
        from: Option<&FileOrigin>,
        source: &str,
        (mode, uid, gid): (u32, u32, u32),
    ) -> Result<(), BuildError> {
        let parent = path.parent().unwrap_or(path).to_owned();
        let fail = |error| BuildError::io("create", path, error);
        fs_err::create_dir_all(&parent).map_err(fail)?;
        let new = tempfile::Builder::new().prefix(".new-").tempdir_in(&parent).map_err(fail)?;
        if let Some(from) = from
            && *from != FileOrigin::Tree(None::<NodeId>)
        {
            let (root, ignore, context) = self.open(from).await?;
            let (place, source, cancel) = (new.path().to_owned(), source.to_owned(), self.cancel.clone());
            blocking(move || {
                let items = subtree(&root, &rooted_path::relative(&source), ignore.as_ref())?;
                let tree = ConfinedRoot::at(&place).map_err(|error| BuildError::io("open", &place, error))?;
                let to = CopyDestination {
                    path: PathBuf::from("/"),
                    directory: true,
                    whole: true,
                    xattrs: !context,
                    ..CopyDestination::default()
                };
                let selection = FileSelection { items, sources: 1, ..FileSelection::default() };
                copy(&root, &selection, &tree, &to, &|| cancel.is_cancelled())
            })
            .await?;
        }
        std::os::unix::fs::chown(new.path(), Some(uid), Some(gid)).map_err(fail)?;
        fs_err::set_permissions(new.path(), std::fs::Permissions::from_mode(mode)).map_err(fail)?;
        match fs_err::rename(new.path(), path) {
            Ok(()) => {
                let _ = new.keep();
                Ok(())
            }
            // Another command that shares the mount has created the directory first.
            Err(_) if path.exists() => Ok(()),
            Err(error) => Err(fail(error)),
        }
    }
}

fn mounts_cache(node: &StepNode, cache: &str) -> bool {
    let StepOp::Run(run) = &node.op else { return false };
    run.mounts.iter().any(|mount| matches!(&mount.kind, MountKind::Cache { id, .. } if id == cache))
}
