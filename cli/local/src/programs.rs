//! The OCI runtime and Apptainer's commands, which parse their own arguments.

use std::{
    ffi::{OsStr, OsString},
    path::Path,
    process::ExitCode,
};

use hoist_cli_base::{Exit, edition::EmbeddedProgram};

/// The name under which the binary acts only as an OCI runtime. It is meant for links, as Podman and containerd accept
/// only a path, without arguments.
const OCI_RUNTIME_NAME: &str = "hoist-oci";

/// Runs one of the programs if the binary was started under its name.
pub fn run_if_linked(mut args: impl Iterator<Item = OsString>) -> Option<ExitCode> {
    let program = args.next()?;
    let program = Path::new(&program).file_name()?;
    if program == OsStr::new(OCI_RUNTIME_NAME) {
        return Some(run(EmbeddedProgram::Oci, args).into());
    }

    let (_, command) = hoist_apptainer::PROGRAM_NAMES.iter().find(|(name, _)| program == OsStr::new(name))?;
    Some(run(EmbeddedProgram::Apptainer, command.iter().map(OsString::from).chain(args)).into())
}

/// Runs a program. `words` begins with its first option or command.
pub fn run(program: EmbeddedProgram, words: impl Iterator<Item = OsString>) -> Exit {
    match program {
        EmbeddedProgram::Oci => Exit((hoist_runtime::cli::main(words) & 0xff) as u8),
        EmbeddedProgram::Apptainer => Exit(hoist_apptainer::main(words)),
    }
}
