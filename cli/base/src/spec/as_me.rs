//! `--as-me`: runs a container with the caller's user, groups, home and working directory, so that new files belong to
//! the caller.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use hoist_docker::dto::{config::Config, host_config::HostConfig};

use super::{CallerEnvironment, SpecError};
use crate::client::DaemonHost;

/// The settings for running as the caller.
pub struct AsMeSettings {
    /// `UID:GID`
    pub user: String,
    pub groups: Vec<String>,
    /// The home and working directories, which are mounted at the same paths. None is inside another.
    pub directories: Vec<String>,
    pub working_dir: Option<String>,
    /// `HOME`, `USER` and `LOGNAME`, if they are set.
    pub env: Vec<(String, String)>,
}

impl AsMeSettings {
    /// Returns the settings for the caller, with the working directory `here`.
    ///
    /// # Errors
    /// Returns an error if a directory's name cannot be used in a mount.
    pub fn for_caller(around: &CallerEnvironment, here: &Path) -> Result<Self, SpecError> {
        let person = around.caller();
        let home =
            around.var("HOME").filter(|home| home.starts_with('/')).map(|home| around.absolute(Path::new(&home)));
        let mut shown: Vec<PathBuf> = Vec::new();
        for dir in home.into_iter().chain([here.to_owned()]) {
            // Do not mount the host's root directory, or a directory that is inside another mount.
            if dir != Path::new("/") && !shown.iter().any(|other| dir.starts_with(other)) {
                shown.push(dir);
            }
        }
        let mut directories = Vec::new();
        for dir in shown {
            let text = dir.to_string_lossy().into_owned();
            if text.contains([':', ',']) {
                return Err(SpecError::value(
                    "as-me",
                    &text,
                    "cannot mount a directory whose path contains ':' or ','",
                ));
            }
            directories.push(text);
        }
        let var = |name: &str| Some((name.to_owned(), around.var(name)?));
        Ok(Self {
            user: format!("{}:{}", person.uid, person.gid),
            groups: person.groups.iter().map(ToString::to_string).collect(),
            directories,
            working_dir: (here != Path::new("/")).then(|| here.to_string_lossy().into_owned()),
            env: ["HOME", "USER", "LOGNAME"].into_iter().filter_map(var).collect(),
        })
    }
}

/// Returns whether a daemon is the caller's rootless one, in whose containers their groups have no ids and can only be
/// kept. A daemon that is not running yet will be started as theirs.
pub fn is_own_daemon(daemon: &DaemonHost) -> bool {
    let uid = rustix::process::geteuid();
    let DaemonHost::Unix(socket) = daemon else { return false };
    !uid.is_root() && fs_err::metadata(socket).map_or(true, |socket| socket.uid() == uid.as_raw())
}

/// Applies the settings to a container. Other flags take precedence.
///
/// # Errors
/// Returns an error if a directory's name cannot be used in a mount.
pub fn apply(config: &mut Config, host: &mut HostConfig, around: &CallerEnvironment) -> Result<(), SpecError> {
    let me = AsMeSettings::for_caller(around, &around.absolute(Path::new(".")))?;
    config.user = me.user;
    host.group_add.get_or_insert_default().extend(me.groups);
    for dir in &me.directories {
        host.binds.get_or_insert_default().push(format!("{dir}:{dir}"));
    }
    if config.working_dir.is_empty() {
        config.working_dir = me.working_dir.unwrap_or_default();
    }
    let is_set = |name: &str| config.env.iter().any(|variable| variable.split('=').next() == Some(name));
    let own: Vec<_> = me.env.into_iter().filter(|(name, _)| !is_set(name)).collect();
    config.env.extend(own.into_iter().map(|(name, value)| format!("{name}={value}")));
    Ok(())
}
