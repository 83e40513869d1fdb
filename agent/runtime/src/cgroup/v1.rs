//! Operations specific to v1 hierarchies.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::{CgroupError, CgroupHierarchy, CgroupPath, read, write};

/// Creates a cgroup and its missing parents, and appends the new directories to `made`.
pub(super) fn create_cgroup(
    hierarchy: &CgroupHierarchy,
    path: &CgroupPath,
    made: &mut Vec<PathBuf>,
) -> Result<(), CgroupError> {
    let full = hierarchy.directory(path);
    let mut dir = hierarchy.root().to_owned();
    let parts: Vec<&str> = path.as_str().split('/').collect();
    // The parent usually exists.
    if parts.len() > 1 {
        let there = match std::fs::create_dir(&full) {
            Ok(()) => {
                made.push(full.clone());
                true
            }
            Err(error) => error.kind() == io::ErrorKind::AlreadyExists,
        };
        if there {
            return if hierarchy.has("cpuset") { inherit_cpuset(&full, hierarchy.root()) } else { Ok(()) };
        }
    }
    for part in parts {
        dir.push(part);
        match std::fs::create_dir(&dir) {
            Ok(()) => made.push(dir.clone()),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(source) => {
                return Err(CgroupError::Io { what: format!("create cgroup {}", dir.display()), source });
            }
        }
        if hierarchy.has("cpuset") {
            inherit_cpuset(&dir, hierarchy.root())?;
        }
    }
    Ok(())
}

/// Copies the parent's CPUs and memory nodes: a new v1 cpuset has none, and accepts no process until it does.
fn inherit_cpuset(dir: &Path, root: &Path) -> Result<(), CgroupError> {
    let Some(parent) = dir.parent() else {
        return Ok(());
    };
    for file in ["cpuset.cpus", "cpuset.mems"] {
        if !read(&dir.join(file))?.trim().is_empty() {
            continue;
        }
        let mut given = read(&parent.join(file))?;
        if given.trim().is_empty() && parent != root {
            // A concurrent container start has just created the parent, and has not initialised its cpuset yet.
            inherit_cpuset(parent, root)?;
            given = read(&parent.join(file))?;
        }
        write(&dir.join(file), given.trim())?;
    }
    Ok(())
}

/// Thaws the processes of all cgroups below.
pub(super) fn thaw_below(dir: &Path) -> Result<(), CgroupError> {
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        let below = entry.path();
        // A cgroup that is removed in the meantime has no processes to thaw.
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) && below.join("freezer.state").exists() {
            set_frozen(&below, false)?;
            thaw_below(&below)?;
        }
    }
    Ok(())
}

/// Freezes or thaws, and waits until the kernel reports it done.
pub(super) fn set_frozen(dir: &Path, frozen: bool) -> Result<(), CgroupError> {
    let (file, wanted) = (dir.join("freezer.state"), if frozen { "FROZEN" } else { "THAWED" });
    write(&file, wanted)?;
    let mut pause = Duration::from_micros(50);
    for _ in 0..20 {
        if read(&file)?.trim() == wanted {
            return Ok(());
        }
        std::thread::sleep(pause);
        pause = (pause * 2).min(Duration::from_millis(100));
        // A process that was being created while the others froze needs a second request.
        write(&file, wanted)?;
    }
    if frozen {
        // Thaw the cgroup again, because a partly frozen cgroup is worse than a running one.
        write(&file, "THAWED")?;
    }
    Err(CgroupError::Io {
        what: format!("wait for {} to be {wanted}", file.display()),
        source: io::ErrorKind::TimedOut.into(),
    })
}
