//! Gives a job what it inherits from the shell that submitted it: variables, umask and limits.

use std::{
    env,
    ffi::OsString,
    os::unix::{ffi::OsStringExt, fs::MetadataExt},
    path::PathBuf,
};

use super::{sys, variable};

/// The queue's `JobBatch::VARIABLES_FILE` and `JobBatch::NODE_VARIABLES_FILE`. The second one exists if the job runs on
/// the node's own files.
const VARIABLES_FILE: &str = "/var/spool/hoist.variables";
const NODE_VARIABLES_FILE: &str = "/.hoist/variables";
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Applies the shell's umask and soft limits to this process, and so to everything that it starts.
pub fn inherit_limits() {
    // If the job runs as another user, a strict umask would hide its results from the one who submitted it.
    let is_submitter =
        std::fs::metadata("/proc/self").is_ok_and(|own| sys::owner().is_some_and(|(uid, _)| uid == own.uid()));
    if let Some(mask) =
        variable("HOIST_UMASK").filter(|_| is_submitter).and_then(|mask| u32::from_str_radix(&mask, 8).ok())
    {
        sys::set_umask(mask);
    }
    // Pairs of a resource's number and its limit: `3=8388608,4=0`.
    for pair in variable("HOIST_LIMITS").unwrap_or_default().split(',') {
        let parsed = pair.split_once('=').and_then(|(resource, soft)| resource.parse().ok().zip(soft.parse().ok()));
        if let Some((resource, soft)) = parsed {
            sys::set_soft_limit(resource, soft);
        }
    }
}

/// Returns variables that the script gets in addition to the container's: those of the submitting shell, and a path with
/// this program's directory, as that is not always one in which shells search.
pub fn variables() -> Vec<(OsString, OsString)> {
    let of_node = std::fs::read(NODE_VARIABLES_FILE).ok();
    let is_on_node = of_node.is_some();
    let text = of_node.or_else(|| std::fs::read(VARIABLES_FILE).ok()).unwrap_or_default();
    let pairs = text.split(|byte| *byte == 0).filter_map(|pair| {
        let at = pair.iter().position(|byte| *byte == b'=')?;
        Some((OsString::from_vec(pair[..at].to_vec()), OsString::from_vec(pair[at + 1..].to_vec())))
    });
    let defaults = ["TMPDIR", "SLURM_TMPDIR"].map(|name| (name.into(), "/tmp".into()));
    let all: Vec<(OsString, OsString)> = defaults.into_iter().chain(pairs).collect();
    let of_shell = all.iter().find(|(name, _)| name == "PATH").map(|(_, path)| path.clone());
    let path = of_shell.or_else(|| env::var_os("PATH")).unwrap_or_else(|| DEFAULT_PATH.into());
    let mut dirs: Vec<PathBuf> = env::split_paths(&path).collect();
    let own = env::args_os().next().map(PathBuf::from).and_then(|program| Some(program.parent()?.to_owned()));
    match own.filter(|own| own.is_absolute() && !dirs.contains(own)) {
        // The node may have other programs with the same names.
        Some(own) if is_on_node => dirs.insert(0, own),
        Some(own) => dirs.push(own),
        None => {}
    }
    let added = all.into_iter().filter(|(name, _)| env::var_os(name).is_none());
    added.chain([("PATH".into(), env::join_paths(dirs).unwrap_or(path))]).collect()
}
