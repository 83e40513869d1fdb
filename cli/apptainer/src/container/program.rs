//! Determines which program of a container is started.

use std::ffi::OsString;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use super::app;
use crate::console;
use crate::failure::{ApptainerError, Result};
use crate::image::metadata::parse_oci_runscript;

/// The action for which a container is started.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ContainerAction {
    Exec,
    Run,
    /// Starts a shell: the requested one, if any.
    Shell(Option<PathBuf>),
    Test,
    Start,
}

const RUNSCRIPT: &str = "/.singularity.d/runscript";

impl ContainerAction {
    pub fn name(&self) -> &'static str {
        match self {
            ContainerAction::Exec => "exec",
            ContainerAction::Run => "run",
            ContainerAction::Shell(_) => "shell",
            ContainerAction::Test => "test",
            ContainerAction::Start => "start",
        }
    }

    /// Returns the script that an app has for this action, if it does not start a given program.
    fn script_of_app(&self) -> Option<&'static str> {
        match self {
            ContainerAction::Run => Some("runscript"),
            ContainerAction::Test => Some("test"),
            ContainerAction::Start => Some("startscript"),
            ContainerAction::Exec | ContainerAction::Shell(_) => None,
        }
    }

    /// Returns the program and its arguments; `None` if there is nothing to do. The container's root must have been
    /// entered. `app` selects one of the image's apps.
    pub fn program(&self, arguments: Vec<OsString>, app: Option<&str>) -> Result<Option<(OsString, Vec<OsString>)>> {
        let is_program = |path: &str| {
            std::fs::metadata(path).is_ok_and(|found| found.is_file() && found.permissions().mode() & 0o111 != 0)
        };
        let with = |program: &str, arguments| Ok(Some((program.into(), arguments)));
        if let (Some(name), Some(script)) = (app, self.script_of_app()) {
            let path = app::find(name)?.join("scif").join(script).display().to_string();
            if !is_program(&path) {
                return Err(ApptainerError::new(format!("the app {name} has no {script}")).code(1));
            }
            return with(&path, arguments);
        }
        let mut arguments = arguments;
        match self {
            ContainerAction::Exec if arguments.is_empty() => {
                Err(ApptainerError::new("exec needs a command after the image").code(ApptainerError::USAGE))
            }
            ContainerAction::Exec => {
                let program = arguments.remove(0);
                Ok(Some((program, arguments)))
            }
            ContainerAction::Run if is_program(RUNSCRIPT) => {
                if !Path::new("/bin/sh").exists() {
                    return without_shell(arguments).map(Some);
                }
                with(RUNSCRIPT, arguments)
            }
            ContainerAction::Run if is_program("/singularity") => with("/singularity", arguments),
            ContainerAction::Run => {
                console::info("the image has no runscript: starting /bin/sh");
                with("/bin/sh", arguments)
            }
            ContainerAction::Shell(Some(shell)) => Ok(Some((shell.into(), arguments))),
            ContainerAction::Shell(None) if is_program("/bin/bash") => {
                // The settings for bash in the home directory rarely suit the image.
                arguments.insert(0, "--norc".into());
                with("/bin/bash", arguments)
            }
            ContainerAction::Shell(None) => with("/bin/sh", arguments),
            ContainerAction::Test if is_program("/.singularity.d/test") => with("/.singularity.d/test", arguments),
            ContainerAction::Test => {
                console::info("the image has no tests");
                Ok(None)
            }
            ContainerAction::Start if is_program("/.singularity.d/startscript") => {
                with("/.singularity.d/startscript", arguments)
            }
            ContainerAction::Start => {
                console::info("the image has no start script");
                Ok(None)
            }
        }
    }
}

/// Replaces an OCI image's runscript for images without a shell.
fn without_shell(arguments: Vec<OsString>) -> Result<(OsString, Vec<OsString>)> {
    let script = fs_err::read_to_string(RUNSCRIPT)?;
    let (entrypoint, command) = parse_oci_runscript(&script)
        .ok_or_else(|| ApptainerError::new("the image's runscript needs /bin/sh, but the image does not have it"))?;
    let rest = if arguments.is_empty() { command.into_iter().map(OsString::from).collect() } else { arguments };
    let mut words = entrypoint.into_iter().map(OsString::from).chain(rest);
    let program = words.next().ok_or_else(|| ApptainerError::new("the image has no default command"))?;
    Ok((program, words.collect()))
}
