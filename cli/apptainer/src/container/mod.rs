//! Runs containers, which are programs with another root directory that replace this process.
//!
//! [`ContainerLaunchPlan`] determines from flags and variables what the container sees. [`run`] then enters the
//! namespaces, builds the root and executes the program in place of this process, so that streams, signals and the exit
//! code need no forwarding. This binary keeps running only with a separate PID namespace: as the container's first
//! process, and as its parent outside.

pub(crate) mod account;
pub(crate) mod app;
mod binds;
mod environment;
mod gpu;
pub(crate) mod mount_points;
pub(crate) mod namespace;
pub(crate) mod plan;
mod program;
mod root;
mod root_emulation;
pub(crate) mod script;
pub(crate) mod supervise;

use std::ffi::{OsStr, OsString};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::console;
use crate::failure::{ApptainerError, ErrorContext, Result};
pub(crate) use environment::EnvironmentRequest;
pub(crate) use plan::ContainerLaunchPlan;
pub(crate) use program::ContainerAction;

/// Tells a child that it is the first process of a container, and where the image is.
pub(crate) const CONTAINER_ROOT_ENV: &str = "HOIST_APPTAINER_ROOT";

/// Returns the image's directory if this process was started as the first one of a container.
pub(crate) fn inherited_root() -> Option<PathBuf> {
    std::env::var_os(CONTAINER_ROOT_ENV).map(PathBuf::from)
}

/// Returns a command that re-executes this binary in a container that has just been entered, with an image whose
/// directory is known.
pub(crate) fn reexec_command(line: &[OsString], image: &Path) -> Result<Command> {
    let mut command = own_program()?;
    command.args(line).env(CONTAINER_ROOT_ENV, image);
    Ok(command)
}

/// Returns a command for this binary, with the arguments up to `apptainer`.
pub(crate) fn own_program() -> Result<Command> {
    let program = std::env::current_exe().doing(|| "cannot locate the current executable".into())?;
    let mut command = Command::new(program);
    command.arg0("hoist").arg("apptainer");
    Ok(command)
}

/// Runs the container. `line` is the whole command line, for processes that re-execute this binary.
pub(crate) fn run(plan: ContainerLaunchPlan, line: &[OsString]) -> Result<u8> {
    if inherited_root().is_some() {
        namespace::enter_mounts()?;
        let no_init = plan.no_init;
        return match plan.enter()? {
            Some(mut program) if no_init => {
                let error = program.exec();
                Err(not_started(&program, &error))
            }
            Some(mut program) => {
                let child = supervise::start(&mut program).map_err(|error| not_started(&program, &error))?;
                supervise::supervise(&child)
            }
            None => Ok(0),
        };
    }
    namespace::enter(plan.separate, plan.as_root)?;
    if plan.separate.pid {
        namespace::keep_capabilities()?;
        let mut first = reexec_command(line, &plan.image)?;
        let child = supervise::start(&mut first).doing(|| "cannot start the container".into())?;
        return supervise::supervise(&child);
    }
    match plan.enter()? {
        Some(mut program) => {
            let error = program.exec();
            Err(not_started(&program, &error))
        }
        None => Ok(0),
    }
}

/// Explains why a program in a container cannot be started, with the exit code that a shell would use.
pub(crate) fn not_started(program: &Command, error: &std::io::Error) -> ApptainerError {
    let name = program.get_program();
    let shown = name.to_string_lossy();
    match error.kind() {
        std::io::ErrorKind::NotFound if Path::new(name).is_file() => {
            ApptainerError::new(format!("cannot run {shown}: its interpreter does not exist in the container"))
                .code(127)
        }
        std::io::ErrorKind::NotFound if shown.contains('/') => {
            ApptainerError::new(format!("{shown}: no such file or directory in the container")).code(127)
        }
        std::io::ErrorKind::NotFound => {
            ApptainerError::new(format!("{shown:?}: executable file not found in $PATH")).code(127)
        }
        _ => ApptainerError::new(format!("cannot run {shown}: {error}")).code(126),
    }
}

/// Changes to the directory in which the program starts.
pub(crate) fn change_directory(asked: Option<&Path>, host: &Path, home: &Path) -> Result<PathBuf> {
    if let Some(directory) = asked {
        let directory = Path::new("/").join(directory);
        std::env::set_current_dir(&directory).doing(|| format!("cannot start in {}", directory.display()))?;
        return Ok(directory);
    }
    let usual = [host, home, Path::new("/")];
    let found = usual.into_iter().find(|directory| std::env::set_current_dir(directory).is_ok());
    Ok(found.unwrap_or(Path::new("/")).to_owned())
}

/// Returns the working directory as the caller's shell shows it, which may be through links.
pub(crate) fn working_directory() -> PathBuf {
    use std::os::unix::fs::MetadataExt;
    let place = |path: &OsStr| std::fs::metadata(path).ok().map(|found| (found.dev(), found.ino()));
    let shown =
        std::env::var_os("PWD").filter(|path| Path::new(path).is_absolute() && place(path) == place(OsStr::new(".")));
    shown.map(PathBuf::from).or_else(|| std::env::current_dir().ok()).unwrap_or_else(|| {
        console::verbose("the working directory no longer exists");
        "/".into()
    })
}

/// Returns the program to start in the container that this process has entered, or `None` if the image has none for
/// this action. The directories are the requested one, if any, and the caller's.
pub(crate) fn program_in(
    variables: EnvironmentRequest,
    action: &ContainerAction,
    arguments: Vec<OsString>,
    (asked, host): (Option<&Path>, &Path),
    as_root: bool,
) -> Result<Option<Command>> {
    namespace::drop_capabilities()?;
    if as_root {
        root_emulation::install_fakeroot_filter().doing(|| "cannot install a system call filter".into())?;
    }
    let directory = change_directory(asked, host, &variables.home)?;
    let app = variables.app.clone();
    let variables = variables.compose()?;
    let Some((program, arguments)) = action.program(arguments, app.as_deref())? else { return Ok(None) };
    let mut command = Command::new(program);
    command.args(arguments).env_clear().envs(variables).env("PWD", directory);
    Ok(Some(command))
}
