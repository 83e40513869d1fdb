//! The daemon's directories, which only one daemon at a time can use.

use std::{
    fs::TryLockError,
    io::{Read, Seek, Write},
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
};

use fs_err::os::unix::fs::OpenOptionsExt;

use hoist_toolbox::{CleanUp, instance::instance};

use hoist_runtime::rootless::IDS_FILE;

use super::{DaemonError, DaemonSettings, machine, rootless_daemon};

/// The default directory for sockets and namespaces (`--run-root`).
pub const RUN_ROOT: &str = "/run/hoist";

/// Directories in a data root. They contain environments, logs, volumes and setuid programs from images, so only root
/// may enter them. Containers are not affected, as root has mounted the files that they see.
const PRIVATE_DATA_DIRS: [&str; 14] = [
    "agent",
    "blobs",
    "build",
    "build-contexts",
    "claims",
    "cluster",
    "containers",
    "images",
    "logs",
    "networks",
    "snapshots",
    "timeline",
    "usage",
    "volumes",
];
/// Directories in a run root that only root may enter. The run root itself stays accessible, because the socket's group
/// must reach the socket.
const PRIVATE_RUN_DIRS: [&str; 7] = ["build", "containers", "endpoints", "netns", "peers", "secrets", "states"];
/// Other names that can occur in a data root that contains only Hoist's files.
const OTHER_DATA_ENTRIES: [&str; 7] = ["daemon.lock", "engine-id", IDS_FILE, "lab", "lost+found", "running", "stopped"];

/// The directories of one daemon. The locks are held as long as this value exists, and are released when the process
/// ends.
#[derive(Debug)]
pub struct DaemonRoots {
    pub data: PathBuf,
    pub run: PathBuf,
    /// Distinguishes this daemon's bridges and tables from those of other daemons on the machine; empty for the default
    /// root.
    pub instance: String,
    _locks: [fs_err::File; 2],
    pid_files: Vec<PathBuf>,
}

impl DaemonRoots {
    /// Creates the directories and locks both for this process.
    pub fn claim(settings: &DaemonSettings) -> Result<Self, DaemonError> {
        refuse_foreign(&settings.data_root)?;
        let data = make(&settings.data_root, 0o710)?;
        let run = make(&settings.run_root, if rootless_daemon::is_rootless() { 0o700 } else { 0o755 })?;
        let locks = [lock(&data)?, lock(&run)?];
        // Other directories are cleaned by the code that reads them, or removed with their container or volume.
        for directory in [data.clone(), data.join("agent"), data.join("cluster")] {
            hoist_toolbox::remove_temporaries(&directory);
        }
        close(&data, &run).map_err(DaemonError::Files)?;
        machine::check_file_types(&data)?;
        let mut pid_files = vec![run.join("hoist.pid")];
        pid_files.extend(settings.pidfile.clone());
        for path in &pid_files {
            fs_err::write(path, format!("{}\n", std::process::id())).map_err(DaemonError::Files)?;
        }
        Ok(Self { instance: instance(&data), data, run, _locks: locks, pid_files })
    }
}

impl Drop for DaemonRoots {
    fn drop(&mut self) {
        for path in &self.pid_files {
            fs_err::remove_file(path).or_warn("remove the file with the process id", path);
        }
    }
}

/// Paths by which the data root of another engine is recognised.
const FOREIGN_ENGINE_MARKERS: [(&str, &str); 6] = [
    ("volumes/metadata.db", "Docker"),
    ("network/files", "Docker"),
    ("image/overlay2", "Docker"),
    ("overlay-containers", "Podman"),
    ("libpod", "Podman"),
    ("io.containerd.metadata.v1.bolt", "containerd"),
];

/// Refuses a data root that another engine has used: both would take the other's volumes and containers for their own.
/// One that already has Hoist's data must keep working.
pub fn refuse_foreign(data: &Path) -> Result<(), DaemonError> {
    match FOREIGN_ENGINE_MARKERS.iter().find(|(path, _)| data.join(path).exists()) {
        Some((_, engine)) if !data.join("agent/node-id").exists() => {
            Err(DaemonError::ForeignRoot { root: data.to_owned(), engine })
        }
        _ => Ok(()),
    }
}

fn make(path: &Path, mode: u32) -> Result<PathBuf, DaemonError> {
    if !path.is_dir() {
        fs_err::create_dir_all(path).map_err(DaemonError::Files)?;
        fs_err::set_permissions(path, std::fs::Permissions::from_mode(mode)).map_err(DaemonError::Files)?;
    }
    fs_err::canonicalize(path).map_err(DaemonError::Files)
}

/// Denies other users access to both roots, even if an earlier version allowed it.
fn close(data: &Path, run: &Path) -> std::io::Result<()> {
    // A directory that also contains other files, such as /srv, keeps the mode that its owner chose.
    if is_ours(data)? {
        own(data, 0o710)?;
    }
    let inside =
        PRIVATE_DATA_DIRS.iter().map(|name| data.join(name)).chain(PRIVATE_RUN_DIRS.iter().map(|name| run.join(name)));
    for dir in inside {
        match fs_err::create_dir(&dir) {
            Err(err) if err.kind() != std::io::ErrorKind::AlreadyExists => return Err(err),
            _ => own(&dir, 0o700)?,
        }
    }
    // The output of a daemon that was started by a command.
    match own(&run.join("daemon.log"), 0o600) {
        Err(err) if err.kind() != std::io::ErrorKind::NotFound => Err(err),
        _ => Ok(()),
    }
}

/// Returns whether a data root contains only Hoist's files.
fn is_ours(data: &Path) -> std::io::Result<bool> {
    for entry in fs_err::read_dir(data)? {
        let name = entry?.file_name();
        if !PRIVATE_DATA_DIRS.iter().chain(&OTHER_DATA_ENTRIES).any(|known| name == *known) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Makes root the owner of a file or directory, and sets its mode. Writes only what differs, as the disk may be full.
fn own(path: &Path, mode: u32) -> std::io::Result<()> {
    let look = fs_err::metadata(path)?;
    if (look.uid(), look.gid()) != (0, 0) {
        fs_err::os::unix::fs::chown(path, Some(0), Some(0))?;
    }
    if look.mode() & 0o7777 != mode {
        fs_err::set_permissions(path, std::fs::Permissions::from_mode(mode))?;
    }
    Ok(())
}

fn lock(root: &Path) -> Result<fs_err::File, DaemonError> {
    let path = root.join("daemon.lock");
    let mut options = fs_err::OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false).mode(0o600);
    let mut file = options.open(&path).map_err(DaemonError::Files)?;
    match file.file().try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            let mut text = String::new();
            let _ = file.read_to_string(&mut text);
            return Err(DaemonError::Running { root: root.to_owned(), pid: text.trim().parse().ok() });
        }
        Err(TryLockError::Error(err)) => return Err(DaemonError::Files(err)),
    }
    // Overwrite the old content instead of truncating first: its block stays allocated even if the disk is full.
    let text = format!("{}\n", std::process::id());
    file.rewind().map_err(DaemonError::Files)?;
    file.write_all(text.as_bytes()).map_err(DaemonError::Files)?;
    file.set_len(text.len() as u64).map_err(DaemonError::Files)?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn second_daemon_cannot_claim_the_same_root() {
        let dir = tempfile::tempdir().unwrap();
        let first = lock(dir.path()).unwrap();
        let err = lock(dir.path()).unwrap_err();
        assert_matches!(&err, DaemonError::Running { pid: Some(pid), .. } if *pid == std::process::id() as i32,
            "{err}"
        );
        drop(first);
        lock(dir.path()).unwrap();
    }

    #[test]
    #[ignore = "needs root; tests/run runs it"]
    fn permissions_of_existing_roots_are_tightened() {
        let dir = tempfile::tempdir().unwrap();
        let (data, run) = (dir.path().join("data"), dir.path().join("run"));
        fs_err::create_dir_all(data.join("containers")).unwrap();
        fs_err::create_dir_all(run.join("containers")).unwrap();
        let mode = |path: &Path| fs_err::metadata(path).unwrap().mode() & 0o7777;
        let before = mode(&run);
        close(&data, &run).unwrap();
        assert_eq!((mode(&data), mode(&run)), (0o710, before));
        for dir in [data.join("containers"), data.join("volumes"), run.join("containers")] {
            assert_eq!(mode(&dir), 0o700, "{}", dir.display());
        }
        // The directory now also contains other files.
        fs_err::write(data.join("thesis.txt"), "").unwrap();
        fs_err::set_permissions(&data, std::fs::Permissions::from_mode(0o755)).unwrap();
        close(&data, &run).unwrap();
        assert_eq!(mode(&data), 0o755);
    }
}
