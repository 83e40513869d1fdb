//! Operations specific to the unified hierarchy.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use hoist_toolbox::ids::AvailableIds;

use super::{CgroupError, CgroupHierarchy, CgroupPath, layout::NON_CONTAINER_CGROUP, read, write};

/// How often a cgroup's processes are moved out of it, before its controllers are left disabled.
const MAX_EVACUATIONS: u32 = 50;
const EVACUATION_PAUSE: Duration = Duration::from_millis(10);

/// Creates a cgroup and its missing parents with all available controllers, and appends the new directories to `made`.
pub(super) fn create_cgroup(
    hierarchy: &CgroupHierarchy,
    path: &CgroupPath,
    made: &mut Vec<PathBuf>,
) -> Result<(), CgroupError> {
    let mut dir = hierarchy.root().to_owned();
    for part in path.as_str().split('/') {
        enable_controllers(hierarchy, &dir)?;
        dir.push(part);
        match std::fs::create_dir(&dir) {
            Ok(()) => made.push(dir.clone()),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(source) => {
                return Err(CgroupError::Io { what: format!("create cgroup {}", dir.display()), source });
            }
        }
    }
    Ok(())
}

/// Enables all of a cgroup's controllers for its children.
fn enable_controllers(hierarchy: &CgroupHierarchy, dir: &Path) -> Result<(), CgroupError> {
    let (available, enabled) = (read(&dir.join("cgroup.controllers"))?, read(&dir.join("cgroup.subtree_control"))?);
    let missing: Vec<&str> =
        available.split_whitespace().filter(|name| !enabled.split_whitespace().any(|other| other == *name)).collect();
    if missing.is_empty() {
        return Ok(());
    }
    let file = dir.join("cgroup.subtree_control");
    let all: String = missing.iter().map(|name| format!("+{name} ")).collect();
    match write(&file, all.trim_end()) {
        Ok(()) => return Ok(()),
        Err(error) if is_busy(&error) => {
            // Controllers cannot be enabled below a cgroup that has processes. Inside another engine's container, that
            // container's own processes are here; move them into a leaf, as users of that engine do by hand. An ordinary
            // user's daemon is itself in the cgroup that was given to the user.
            let is_users = AvailableIds::are_mapped() && dir == hierarchy.root();
            if is_users || is_namespace_root(dir) {
                // A process that is exiting cannot be moved, and one that forks meanwhile leaves its child behind.
                for _ in 0..MAX_EVACUATIONS {
                    evacuate(dir)?;
                    match write(&file, all.trim_end()) {
                        Err(error) if is_busy(&error) => std::thread::sleep(EVACUATION_PAUSE),
                        _ => break,
                    }
                }
            }
        }
        Err(_) => {}
    }
    // Some controllers cannot be enabled (realtime processes prevent `cpu`), so enable the others one by one.
    for name in missing {
        let _ = write(&file, &format!("+{name}"));
    }
    Ok(())
}

fn is_busy(error: &CgroupError) -> bool {
    matches!(error, CgroupError::Io { source, .. } if source.raw_os_error() == Some(libc::EBUSY))
}

/// Returns whether a directory is the root of this process's cgroup namespace, and the process is in it.
fn is_namespace_root(dir: &Path) -> bool {
    let own = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    own.lines().any(|line| line == "0::/") && dir == Path::new("/sys/fs/cgroup")
}

/// Moves the processes of a cgroup into a leaf below it.
fn evacuate(dir: &Path) -> Result<(), CgroupError> {
    let leaf = dir.join(NON_CONTAINER_CGROUP);
    match std::fs::create_dir(&leaf) {
        Ok(()) => {}
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        Err(source) => {
            return Err(CgroupError::Io { what: format!("create cgroup {}", leaf.display()), source });
        }
    }
    for pid in read(&dir.join("cgroup.procs"))?.lines() {
        // Kernel threads and processes that have exited cannot be moved, and do not matter.
        let _ = write(&leaf.join("cgroup.procs"), pid);
    }
    Ok(())
}

/// Freezes or thaws, and waits until the kernel reports it done.
pub(super) fn set_frozen(dir: &Path, frozen: bool) -> Result<(), CgroupError> {
    let wanted = if frozen { "1" } else { "0" };
    write(&dir.join("cgroup.freeze"), wanted)?;
    let events = dir.join("cgroup.events");
    let mut pause = Duration::from_micros(50);
    for _ in 0..20 {
        let text = read(&events)?;
        let now = text.lines().find_map(|line| line.strip_prefix("frozen ")).map(str::trim);
        if now.is_none_or(|now| now == wanted) {
            return Ok(());
        }
        std::thread::sleep(pause);
        pause = (pause * 2).min(Duration::from_millis(100));
    }
    if frozen {
        write(&dir.join("cgroup.freeze"), "0")?;
    }
    Err(CgroupError::Io {
        what: format!("wait for {} to show frozen {wanted}", events.display()),
        source: io::ErrorKind::TimedOut.into(),
    })
}
