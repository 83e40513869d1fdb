//! Points programs to the job's scratch space, which the node provides and limits.

use std::{
    env,
    ffi::{OsStr, OsString},
    path::Path,
};

/// The node sends this signal to end a job that has exceeded its scratch space.
pub const EXCEEDED_SIGNAL: i32 = 63;
pub const EXCEEDED_NOTICE: &str =
    "hoist-batch: error: the job's temporary files exceed its scratch space; request more with --tmp or --scratch";

const USUAL_DIR: &str = "/tmp";
/// Exists if `/tmp` is shared with other jobs, or outlives this one.
const FALLBACK_DIR: &str = "/.hoist/tmp";
const VARIABLES: [&str; 2] = ["TMPDIR", "SLURM_TMPDIR"];

/// Returns whether a variable of the submitting shell is left out, because all of its jobs would share that directory.
pub fn is_replaced(name: &OsStr) -> bool {
    VARIABLES.iter().any(|own| name == *own)
}

/// Returns the variables that name the scratch space, but keeps another directory that the job or its partition has set.
pub fn variables() -> Vec<(OsString, OsString)> {
    let scratch = if Path::new(FALLBACK_DIR).is_dir() { FALLBACK_DIR } else { USUAL_DIR };

    let value = |name: &str| {
        let Some(given) = env::var_os(name).filter(|dir| Path::new(dir) != Path::new(USUAL_DIR)) else {
            return scratch.into();
        };
        if [USUAL_DIR, "/var/tmp"].iter().any(|own| Path::new(&given).starts_with(own)) {
            // The job does not see the node's directory of this name. Its programs report it if this fails.
            let _ = std::fs::create_dir_all(&given);
        }
        given
    };
    VARIABLES.iter().map(|name| (name.into(), value(name))).collect()
}
