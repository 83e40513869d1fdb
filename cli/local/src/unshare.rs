//! `hoist unshare`

use std::{ffi::OsString, io::ErrorKind, os::unix::process::CommandExt, path::Path, process::Command};

use hoist_args::UnshareArgs;
use hoist_cli_base::{CommandResult, client::UNIT_RUN_ROOT, failure::Failure};
use hoist_runtime::rootless::{self, IdMappingMode};
use hoist_toolbox::{instance::DEFAULT_DATA_ROOT, user_roots};

/// Replaces this process by a command in the user namespace of the user's containers. Must be called before other
/// threads exist.
pub fn run(args: UnshareArgs, data_root: &Path, run_root: &Path) -> CommandResult {
    if rustix::process::geteuid().is_root() {
        return Err(Failure::new("unshare is for ordinary users: root can already modify all files"));
    }
    let is_usual = |root: &Path, usual: &str| root == Path::new(usual);
    let data_root =
        if is_usual(data_root, DEFAULT_DATA_ROOT) { user_roots::data_root().path } else { data_root.to_owned() };
    let run_root = if is_usual(run_root, UNIT_RUN_ROOT) { user_roots::run_root() } else { run_root.to_owned() };
    let mut words = args.words.into_iter();
    let shell = || std::env::var_os("SHELL").unwrap_or_else(|| OsString::from("/bin/sh"));
    let program = words.next().unwrap_or_else(shell);
    // Entering another mount namespace resets the working directory to its root.
    let directory = std::env::current_dir();
    rootless::enter(&run_root, IdMappingMode::of_data_root(&data_root)).map_err(|error| Failure::from_error(&error))?;
    let mut command = Command::new(&program);
    command.args(words);
    if let Ok(directory) = directory {
        command.current_dir(directory);
    }
    let error = command.exec();
    let code = if error.kind() == ErrorKind::NotFound { 127 } else { 126 };
    Err(Failure::new(format!("cannot run {}: {error}", program.display())).code(code))
}
