//! Points programs to the job's scratch space, which the node provides and limits.

use std::{
    env,
    ffi::{OsStr, OsString},
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::Path,
};

/// The node sends this signal to end a job that has exceeded its scratch space.
pub const EXCEEDED_SIGNAL: i32 = 63;
pub const EXCEEDED_NOTICE: &str =
    "hoist-batch: error: the job's temporary files exceed its scratch space; request more with --tmp or --scratch";

const USUAL_DIR: &str = "/tmp";
/// Exists if `/tmp` is shared with other jobs, or outlives this one.
const FALLBACK_DIR: &str = "/.hoist/tmp";
/// Used if something is mounted in `/tmp`, which `rm -rf $TMPDIR/*` must not reach.
const INNER_DIR: &str = "/tmp/hoist-job";
const TMP_MODE: u32 = 0o1777;
const VARIABLES: [&str; 2] = ["TMPDIR", "SLURM_TMPDIR"];

/// Returns whether a variable of the submitting shell is left out, because all of its jobs would share that directory.
pub fn is_replaced(name: &OsStr) -> bool {
    VARIABLES.iter().any(|own| name == *own)
}

/// Returns whether a directory is one of the names of scratch space, which can differ between a job's nodes.
pub fn is_default(dir: &OsStr) -> bool {
    [USUAL_DIR, FALLBACK_DIR, INNER_DIR].iter().any(|own| Path::new(dir) == Path::new(own))
}

fn own_dir() -> &'static str {
    if Path::new(FALLBACK_DIR).is_dir() {
        FALLBACK_DIR
    } else if has_mounts_in_tmp() && create_inner_dir() {
        INNER_DIR
    } else {
        USUAL_DIR
    }
}

fn has_mounts_in_tmp() -> bool {
    let table = fs::read("/proc/self/mounts").unwrap_or_default();
    let table = String::from_utf8_lossy(&table);

    table.lines().filter_map(|line| line.split(' ').nth(1)).any(|target| target.starts_with("/tmp/"))
}

/// Returns whether the directory is this user's. Until all managers are upgraded, `/tmp` may be the node's.
fn create_inner_dir() -> bool {
    if fs::create_dir(INNER_DIR).is_ok() {
        return fs::set_permissions(INNER_DIR, PermissionsExt::from_mode(TMP_MODE)).is_ok();
    }

    let owner = |dir: &str| fs::symlink_metadata(dir).ok().filter(fs::Metadata::is_dir).map(|meta| meta.uid());
    owner(INNER_DIR).is_some_and(|uid| owner("/proc/self/") == Some(uid))
}

/// Returns the variables that name the scratch space, but keeps another directory that the job or its partition has set.
pub fn variables() -> Vec<(OsString, OsString)> {
    let scratch = own_dir();

    let value = |name: &str| {
        let Some(given) = env::var_os(name).filter(|dir| !is_default(dir)) else {
            return scratch.into();
        };
        if [USUAL_DIR, "/var/tmp"].iter().any(|own| Path::new(&given).starts_with(own)) {
            // The job does not see the node's directory of this name. Its programs report it if this fails.
            let _ = fs::create_dir_all(&given);
        }
        given
    };
    VARIABLES.iter().map(|name| (name.into(), value(name))).collect()
}
