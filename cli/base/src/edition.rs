//! The two editions of the binary: with the daemon, or the client alone.
//!
//! What needs Linux is behind [`Machine`], which only the full edition has. So both run the same command line, and the
//! client behaves on Linux as it does on other systems.

use std::{
    ffi::OsString,
    fmt,
    net::SocketAddr,
    path::{Path, PathBuf},
};

use hoist_args::{GlobalFlags, UnshareArgs, daemon::DaemonFlags, lab::LabCommand};

use crate::{CommandResult, client::Client, contexts::ContextStore, failure::Failure, printer::Printer};

#[derive(Debug, Clone, Copy)]
pub enum Edition {
    Full(&'static dyn Machine),
    /// Only uses daemons that run already, usually on other machines.
    Client,
}

impl Edition {
    /// Returns the machine, for something that needs it. `what` begins the sentence of the error.
    ///
    /// # Errors
    /// In the client, says where to do it instead.
    pub fn machine(self, what: &str) -> Result<&'static dyn Machine, Failure> {
        match self {
            Self::Full(machine) => Ok(machine),
            Self::Client => {
                Err(Failure::new(format!("{what} needs the full Hoist on Linux, and this is only its client"))
                    .hint("run the command on a Linux machine that has Hoist, such as after ssh USER@HOST"))
            }
        }
    }

    /// Returns a client for the daemon in the run root. The full edition starts that daemon if necessary.
    pub fn local_daemon(self, global: &GlobalFlags, for_queue: bool) -> Client {
        match self {
            Self::Full(machine) => machine.daemon(global, for_queue),
            Self::Client => Client::without_context(&global.run_root),
        }
    }
}

/// What the full edition can do on the machine that it runs on.
pub trait Machine: fmt::Debug + Sync {
    fn run(&self, command: MachineCommand, global: &GlobalFlags, printer: Printer) -> CommandResult;

    /// Runs a command with a parser of its own on its words. No other thread may exist yet.
    fn run_words(&self, program: EmbeddedProgram, words: Vec<OsString>) -> CommandResult;

    /// Returns a client that starts the caller's daemon if none answers.
    fn daemon(&self, global: &GlobalFlags, for_queue: bool) -> Client;

    /// Returns a client for the rootless daemon of the caller, if they have ever had one.
    fn rootless_daemon(&self) -> Option<Client>;

    /// Returns the SHA-256 digest of a file. It is remembered as long as the file does not change.
    fn image_file_digest(&self, path: &Path) -> Result<String, Failure>;

    /// Unpacks a `.sif` or squashfs file to the caller's cache, and returns its root. Returns `None` for other files.
    fn unpack_sif(&self, path: &Path) -> Result<Option<PathBuf>, Failure>;

    /// Returns whether a TCP connection comes from this user, from the one who has run `sudo`, or from root. Blocks.
    fn is_own_connection(&self, client: SocketAddr, server: SocketAddr) -> bool;
}

/// A command that works on this machine itself, and not through a daemon.
#[derive(Debug)]
pub enum MachineCommand {
    Daemon(Box<DaemonFlags>),
    Lab { command: LabCommand, contexts: ContextStore },
    Check { daemon: Option<Box<Client>>, format: Option<String>, is_strict: bool },
    Unshare(UnshareArgs),
}

impl MachineCommand {
    pub fn name(&self) -> &'static str {
        match self {
            Self::Daemon(_) => "hoist daemon",
            Self::Lab { .. } => "hoist lab",
            Self::Check { .. } => "hoist system check",
            Self::Unshare(_) => "hoist unshare",
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub enum EmbeddedProgram {
    Oci,
    Apptainer,
}

impl EmbeddedProgram {
    pub fn name(self) -> &'static str {
        match self {
            Self::Oci => "hoist oci",
            Self::Apptainer => "hoist apptainer",
        }
    }
}
