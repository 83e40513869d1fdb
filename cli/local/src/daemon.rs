//! `hoist daemon`

use std::error::Error;

use hoist_args::daemon::DaemonFlags;
use hoist_cli_base::{CommandResult, Exit, failure::Failure, printer::Printer};

/// Warnings about a valid configuration.
type ConfigWarnings = Vec<String>;

/// The daemon's functions, which the binary provides so that this crate does not depend on the daemon.
#[derive(Debug, Clone, Copy)]
pub struct DaemonEntryPoints {
    /// Runs the daemon until it is stopped.
    pub run: fn(DaemonFlags) -> Result<(), Box<dyn Error>>,
    /// Only validates the settings.
    pub validate: fn(&DaemonFlags) -> Result<ConfigWarnings, Box<dyn Error>>,
}

/// Runs the daemon in this process until it is stopped.
pub fn run(daemon: DaemonEntryPoints, flags: DaemonFlags, printer: Printer) -> CommandResult {
    if flags.validate {
        for said in (daemon.validate)(&flags).map_err(|error| Failure::from_error(error.as_ref()))? {
            printer.say(said);
        }
        printer.line("configuration OK")?;
        return Ok(Exit::OK);
    }
    if flags.ready_fd.is_some() {
        // Started by a command: leave its session, so that the terminal's signals do not reach the daemon. This fails
        // only for the leader of a process group, which needs no new session.
        let _ = rustix::process::setsid();
    }
    (daemon.run)(flags).map_err(|error| Failure::from_error(error.as_ref()))?;
    Ok(Exit::OK)
}
