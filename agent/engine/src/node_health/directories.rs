//! Examines the directories that jobs need, without hanging on them.
//!
//! A deleted directory and one whose file system is not mounted look the same. So the node remembers, across reboots,
//! what was mounted on the way to those that it has found. Only root's directories count, which no user can change.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use hoist_proto::spec::{DirectoryRole, DirectoryState, JobDirectory, MountChange};
use hoist_toolbox::{AtomicWrite, shared_fs::is_on_shared_file_system};
use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags};
use rustix::io::Errno;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);
const MOUNTS_FILE: &str = "job-mounts.json";
const MAX_KNOWN_DIRECTORIES: usize = 256;

/// The paths on which a thread is stuck. They get no second one.
static HANGING: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
static MOUNTS_FILE_LOCK: Mutex<()> = Mutex::new(());

/// Directories; a mount point has the type of its file system, and its inode.
type Mounts = BTreeMap<PathBuf, Option<(i64, u64)>>;

fn hanging() -> MutexGuard<'static, BTreeSet<String>> {
    HANGING.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns what this machine has at a directory's path.
#[hoist_toolbox::boxed]
pub async fn examine_directory(data_root: &Path, directory: &JobDirectory) -> DirectoryState {
    if hanging().contains(&directory.path) {
        return DirectoryState::Unresponsive;
    }

    // A stuck thread of the runtime's pool would keep the daemon from exiting.
    let (sender, mut answer) = tokio::sync::oneshot::channel();
    let file = data_root.join(MOUNTS_FILE);
    let own = directory.clone();
    let spawned = std::thread::Builder::new().spawn(move || {
        let _ = sender.send(examine(&file, &own));
        hanging().remove(&own.path);
    });
    if spawned.is_err() {
        return DirectoryState::Closed;
    }

    if let Ok(state) = tokio::time::timeout(ANSWER_TIMEOUT, &mut answer).await {
        return state.unwrap_or(DirectoryState::Closed);
    }

    // With the lock, the thread either has answered, or removes the path later.
    let mut hanging = hanging();
    answer.try_recv().unwrap_or_else(|_| {
        hanging.insert(directory.path.clone());
        DirectoryState::Unresponsive
    })
}

fn examine(file: &Path, directory: &JobDirectory) -> DirectoryState {
    let path = Path::new(&directory.path);

    // With the slash, an automounter mounts the directory.
    let inode = match rustix::fs::stat(path.join("")) {
        Ok(found) => found.st_ino,
        Err(Errno::NOENT) => {
            let is_below_empty = path.ancestors().find(|dir| dir.exists()).is_some_and(is_like_mount_point);
            return DirectoryState::Missing { mount: change(&read(file), &mounts_above(path)), is_below_empty };
        }
        Err(Errno::IO | Errno::STALE | Errno::NOTCONN | Errno::TIMEDOUT | Errno::HOSTDOWN | Errno::SHUTDOWN) => {
            return DirectoryState::Unresponsive;
        }
        Err(_) => return DirectoryState::Closed,
    };

    let is_on_network = is_on_shared_file_system(path);
    let mounts = mounts_above(path);
    if is_on_network || !is_like_mount_point(path) {
        remember(file, mounts);
    } else if directory.role != DirectoryRole::Work {
        return DirectoryState::Empty { mount: change(&read(file), &mounts) };
    }
    DirectoryState::Present { inode, is_on_network }
}

fn is_like_mount_point(dir: &Path) -> bool {
    dir.metadata().is_ok_and(|found| found.uid() == 0) && dir.read_dir().is_ok_and(|mut all| all.next().is_none())
}

fn mounts_above(path: &Path) -> Mounts {
    let describe = |dir: &Path| {
        let found = rustix::fs::statx(CWD, dir, AtFlags::empty(), StatxFlags::UID | StatxFlags::INO).ok()?;
        let is_mounted = found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT);
        let mount = if is_mounted { Some((rustix::fs::statfs(dir).ok()?.f_type, found.stx_ino)) } else { None };
        (found.stx_uid == 0).then(|| (dir.to_owned(), mount))
    };

    let dirs: Vec<&Path> = path.ancestors().collect();
    dirs.into_iter().rev().skip(1).map_while(describe).collect()
}

fn change(known: &Mounts, now: &Mounts) -> MountChange {
    let changed = now.iter().filter(|(dir, mount)| known.get(*dir).is_some_and(|before| before != *mount));
    let changes = changed.map(|(_, mount)| mount.map_or(MountChange::Unmounted, |_| MountChange::Replaced));
    changes.max().unwrap_or(MountChange::None)
}

fn read(file: &Path) -> Mounts {
    std::fs::read(file).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default()
}

fn remember(file: &Path, mounts: Mounts) {
    let _lock = MOUNTS_FILE_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
    let mut known = read(file);
    if mounts.iter().all(|(dir, mount)| known.get(dir) == Some(mount)) {
        return;
    }

    if known.len() > MAX_KNOWN_DIRECTORIES {
        let mounted = known.into_iter().filter(|(_, mount)| mount.is_some());
        known = mounted.take(MAX_KNOWN_DIRECTORIES / 2).collect();
    }
    known.extend(mounts);

    // A busy disk must not make the directory appear to hang.
    let bytes = serde_json::to_vec(&known).unwrap_or_default();
    if let Err(error) = AtomicWrite::PRIVATE.durable(false).write(file, &bytes) {
        tracing::warn!(%error, "cannot record which file systems jobs use");
    }
}
