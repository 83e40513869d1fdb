//! The directories of a rootless daemon.

use std::{
    io,
    os::unix::fs::{DirBuilderExt, MetadataExt},
    path::{Path, PathBuf},
};

use rustix::process::geteuid;

/// File systems that cannot hold the layers of an overlay file system, by their number in statfs(2).
const UNSUITABLE_FILE_SYSTEMS: [(u32, &str); 15] = [
    (0x0000_6969, "NFS"),
    (0x0bd0_0bd0, "Lustre"),
    (0x4750_4653, "GPFS"),
    (0xaad7_aaea, "PanFS"),
    (0x6573_5546, "FUSE"),
    (0xff53_4d42, "CIFS"),
    (0xfe53_4d42, "SMB"),
    (0x00c3_6400, "CephFS"),
    (0x1983_0326, "BeeGFS"),
    (0x5346_414f, "AFS"),
    (0x6b41_4653, "AFS"),
    (0x0102_1997, "9P"),
    (0x0000_f15f, "eCryptfs"),
    (0x794c_7630, "overlayfs"),
    (0x7375_7245, "Coda"),
];

/// The directory in which a user's daemon keeps images and containers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RootlessDataRoot {
    pub path: PathBuf,
    /// Why the data root is not in the user's home directory, if it is not.
    pub reason: Option<String>,
}

/// Returns the data root of the user's own daemon: below `$XDG_DATA_HOME`, or on a local disk if that directory is on a
/// file system that cannot hold layers.
pub fn data_root() -> RootlessDataRoot {
    let home = |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let base = home("XDG_DATA_HOME").or_else(|| Some(home("HOME")?.join(".local/share")));
    let instead = |reason: String| RootlessDataRoot { path: below(Path::new("/var/tmp"), ""), reason: Some(reason) };
    let Some(base) = base else { return instead("the user has no home directory".to_owned()) };
    match unsuitable(&base) {
        Some(reason) => instead(reason),
        None => RootlessDataRoot { path: base.join("hoist"), reason: None },
    }
}

/// Returns why layers cannot be kept below a directory, which need not exist yet.
fn unsuitable(dir: &Path) -> Option<String> {
    let there = dir.ancestors().find(|dir| dir.exists())?;
    if rustix::fs::access(there, rustix::fs::Access::WRITE_OK).is_err() {
        return Some(format!("{} is not writable", there.display()));
    }
    let kind = rustix::fs::statfs(there).ok()?.f_type as u64 as u32;
    let (_, name) = UNSUITABLE_FILE_SYSTEMS.iter().find(|(number, _)| *number == kind)?;
    Some(format!("{} is on {name}, which cannot hold layers", there.display()))
}

/// Variables in which batch systems put the number of a job.
const JOB_ID_VARIABLES: [&str; 4] = ["SLURM_JOB_ID", "PBS_JOBID", "LSB_JOBID", "FLUX_JOB_ID"];

/// Returns `-` and the batch job's number; nothing outside of jobs.
///
/// A job has its own daemon. One that was started elsewhere has different CPUs, memory and devices, and its containers
/// would outlive the job.
fn job() -> String {
    let id = JOB_ID_VARIABLES.iter().find_map(|name| std::env::var(name).ok().filter(|id| !id.is_empty()));
    let is_plain = |c: &char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_');
    // Socket paths have a short length limit.
    id.map(|id| format!("-{}", id.chars().filter(is_plain).take(16).collect::<String>())).unwrap_or_default()
}

/// Returns whether this process was started in a batch job.
pub fn is_in_job() -> bool {
    !job().is_empty()
}

/// Returns the data root of a batch job's daemon while another daemon uses the usual one: in the job's temporary
/// directory. `None` outside of jobs.
pub fn data_root_of_job() -> Option<PathBuf> {
    let job = Some(job()).filter(|job| !job.is_empty())?;
    let asked = std::env::var_os("TMPDIR").map(PathBuf::from);
    let base = asked.filter(|dir| dir.is_absolute() && dir.is_dir() && unsuitable(dir).is_none());
    Some(below(&base.unwrap_or_else(|| "/var/tmp".into()), &job))
}

/// Returns the run root of the user's own daemon: below `$XDG_RUNTIME_DIR`, or in `/tmp` if there is none, as in batch
/// jobs.
pub fn run_root() -> PathBuf {
    let user = geteuid().as_raw();
    let named = std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from).filter(|path| path.is_absolute());
    // After `su`, the variable names the other user's directory.
    let is_own = |dir: &PathBuf| std::fs::metadata(dir).is_ok_and(|found| found.is_dir() && found.uid() == user);
    let found = named.into_iter().chain([PathBuf::from(format!("/run/user/{user}"))]).find(is_own);
    let job = job();
    found.map_or_else(|| below(Path::new("/tmp"), &job), |dir| dir.join(format!("hoist{job}")))
}

fn below(dir: &Path, job: &str) -> PathBuf {
    dir.join(format!("hoist-{}{job}", geteuid().as_raw()))
}

/// Returns the settings file of the user's own daemon.
pub fn config_file() -> PathBuf {
    let home = |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let base = home("XDG_CONFIG_HOME").or_else(|| Some(home("HOME")?.join(".config")));
    base.unwrap_or_else(|| PathBuf::from("/nonexistent")).join("hoist/daemon.json")
}

/// Creates a directory that only its user can enter, and checks that it belongs to the user: in `/tmp`, anyone could
/// have created it.
///
/// # Errors
/// Fails if the directory cannot be created, or belongs to another user.
pub fn make_private(dir: &Path) -> io::Result<()> {
    std::fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(dir)
        .map_err(|error| io::Error::new(error.kind(), format!("cannot create {}: {error}", dir.display())))?;
    let found = std::fs::symlink_metadata(dir)?;
    if !found.is_dir() || found.uid() != geteuid().as_raw() {
        let why = format!("{} belongs to another user (id {}): remove it", dir.display(), found.uid());
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, why));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "needs root; tests/run runs it"]
    fn directories_are_private() {
        let dir = tempfile::tempdir().unwrap();
        let own = dir.path().join("a/own");
        make_private(&own).unwrap();
        make_private(&own).unwrap();
        assert_eq!(std::fs::metadata(&own).unwrap().mode() & 0o777, 0o700);
        let link = dir.path().join("link");
        std::os::unix::fs::symlink(&own, &link).unwrap();
        assert!(make_private(&link).is_err());
        std::os::unix::fs::chown(&own, Some(7), None).unwrap();
        assert!(make_private(&own).unwrap_err().to_string().contains("another user (id 7)"));
    }

    #[test]
    fn layers_need_a_local_file_system() {
        assert_eq!(unsuitable(Path::new("/var/tmp/not/yet")), None);
        assert!(unsuitable(Path::new("/proc/x")).is_none_or(|reason| reason.contains("is not writable")));
    }
}
