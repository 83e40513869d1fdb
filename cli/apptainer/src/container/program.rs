//! Determines which program of a container is started.

use std::ffi::OsString;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use super::app;
use crate::failure::{Failure, Result};
use crate::image::metadata::oci_words;
use crate::say;

/// The action for which a container is started.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Action {
    Exec,
    Run,
    /// With the requested shell, if any.
    Shell(Option<PathBuf>),
    Test,
    Start,
}

const RUNSCRIPT: &str = "/.singularity.d/runscript";

impl Action {
    pub fn name(&self) -> &'static str {
        match self {
            Action::Exec => "exec",
            Action::Run => "run",
            Action::Shell(_) => "shell",
            Action::Test => "test",
            Action::Start => "start",
        }
    }

    /// Returns the script that an app has for this action, if it does not start a given program.
    fn script_of_app(&self) -> Option<&'static str> {
        match self {
            Action::Run => Some("runscript"),
            Action::Test => Some("test"),
            Action::Start => Some("startscript"),
            Action::Exec | Action::Shell(_) => None,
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
                return Err(Failure::new(format!("the app {name} has no {script}")).code(1));
            }
            return with(&path, arguments);
        }
        let mut arguments = arguments;
        match self {
            Action::Exec if arguments.is_empty() => {
                Err(Failure::new("exec needs a command after the image").code(Failure::USAGE))
            }
            Action::Exec => {
                let program = arguments.remove(0);
                Ok(Some((program, arguments)))
            }
            Action::Run if is_program(RUNSCRIPT) => {
                if !Path::new("/bin/sh").exists() {
                    return without_shell(arguments).map(Some);
                }
                with(RUNSCRIPT, arguments)
            }
            Action::Run if is_program("/singularity") => with("/singularity", arguments),
            Action::Run => {
                say::info("the image has no runscript: starting /bin/sh");
                with("/bin/sh", arguments)
            }
            Action::Shell(Some(shell)) => Ok(Some((shell.into(), arguments))),
            Action::Shell(None) if is_program("/bin/bash") => {
                // The settings for bash in the home directory rarely suit the image.
                arguments.insert(0, "--norc".into());
                with("/bin/bash", arguments)
            }
            Action::Shell(None) => with("/bin/sh", arguments),
            Action::Test if is_program("/.singularity.d/test") => with("/.singularity.d/test", arguments),
            Action::Test => {
                say::info("the image has no tests");
                Ok(None)
            }
            Action::Start if is_program("/.singularity.d/startscript") => {
                with("/.singularity.d/startscript", arguments)
            }
            Action::Start => {
                say::info("the image has no start script");
                Ok(None)
            }
        }
    }
}

/// Replaces an OCI image's runscript for images without a shell.
fn without_shell(arguments: Vec<OsString>) -> Result<(OsString, Vec<OsString>)> {
    let script = fs_err::read_to_string(RUNSCRIPT)?;
    let (entrypoint, command) = oci_words(&script)
        .ok_or_else(|| Failure::new("the image's runscript needs /bin/sh, but the image does not have it"))?;
    let rest = if arguments.is_empty() { command.into_iter().map(OsString::from).collect() } else { arguments };
    let mut words = entrypoint.into_iter().map(OsString::from).chain(rest);
    let program = words.next().ok_or_else(|| Failure::new("the image has no default command"))?;
    Ok((program, words.collect()))
}
