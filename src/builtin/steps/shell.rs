//! Gives a job what it inherits from the shell that submitted it: variables, umask and limits.

use std::{
    collections::BTreeMap,
    env,
    ffi::OsString,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    process::Command,
};

use super::{login, mpi, scratch, sys, variable};

/// `srun --jobid` passes the variables of its shell with this prefix.
const CALLER_VARIABLE_PREFIX: &str = "HOIST_CALLER_";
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

/// Enters the shell's directory, unless the image or the job has chosen one.
pub fn begin_in(dir: &Path) {
    let is_chosen = env::current_dir().is_ok_and(|current| current != Path::new("/"));
    if is_chosen && !is_on_node() {
        return;
    }
    // An image only has the directories that could be mounted.
    if let Err(error) = env::set_current_dir(dir)
        && is_on_node()
    {
        let current = env::current_dir().unwrap_or_default();
        eprintln!("hoist-batch: cannot enter {}: {error}; starting in {}", dir.display(), current.display());
    }
}

fn is_on_node() -> bool {
    Path::new(NODE_VARIABLES_FILE).exists()
}

/// Returns the message for `--container-remap-root`, unless the job runs as root anyway.
pub fn remap_root_warning() -> Option<&'static str> {
    let message = "warning: ignoring --container-remap-root: this job does not run as root; install software when you \
                   build its image";
    std::fs::metadata("/proc/self").is_ok_and(|own| own.uid() != 0).then_some(message)
}

/// The shell whose variables a command gets.
#[derive(Clone, Copy)]
pub enum VariableSource {
    Submitter,
    /// That of `srun --jobid`.
    Caller,
}

impl VariableSource {
    fn read(self) -> BTreeMap<OsString, OsString> {
        if let Self::Caller = self {
            let unmarked = |name: OsString| Some(name.to_str()?.strip_prefix(CALLER_VARIABLE_PREFIX)?.into());
            return env::vars_os().filter_map(|(name, value)| Some((unmarked(name)?, value))).collect();
        }

        let text = std::fs::read(NODE_VARIABLES_FILE).or_else(|_| std::fs::read(VARIABLES_FILE)).unwrap_or_default();
        let exported = text.split(|byte| *byte == 0).filter_map(login::split_variable);
        let wants_login = is_on_node() && variable("SLURM_GET_USER_ENV").is_some();
        wants_login.then(login::variables).into_iter().flatten().chain(exported).collect()
    }
}

/// Sets all variables of a command that enters the job. The container's take precedence over the shell's, except for
/// the path.
pub fn set_environment(command: &mut Command, source: VariableSource) {
    let mut of_shell = source.read();
    of_shell.retain(|name, _| !scratch::is_replaced(name));
    let path = of_shell.remove(&OsString::from("PATH")).or_else(|| env::var_os("PATH"));
    let of_container = env::vars_os().filter(|(name, _)| !name.to_string_lossy().starts_with(CALLER_VARIABLE_PREFIX));

    command.env_clear().envs(of_shell).envs(of_container).envs(scratch::variables());
    command.env("PATH", with_own_dir(path.unwrap_or_else(|| DEFAULT_PATH.into())));
    command.envs(env::current_dir().map(|dir| ("PWD", dir)));
    mpi::interfaces::apply(command, true);
}

/// Adds this program's directory to a path, as that is not always one in which shells search.
fn with_own_dir(path: OsString) -> OsString {
    let mut dirs: Vec<PathBuf> = env::split_paths(&path).collect();
    let own = env::args_os().next().map(PathBuf::from).and_then(|program| Some(program.parent()?.to_owned()));
    match own.filter(|own| own.is_absolute() && !dirs.contains(own)) {
        // The node may have other programs with the same names.
        Some(own) if is_on_node() => dirs.insert(0, own),
        Some(own) => dirs.push(own),
        None => {}
    }
    env::join_paths(dirs).unwrap_or(path)
}
