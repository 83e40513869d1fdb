//! The context in which commands run, and their exit codes.

use std::process::ExitCode;

use super::{client::Client, edition::Edition, failure::Failure, printer::Printer};

/// The context in which a command runs.
#[derive(Debug, Clone)]
pub struct Context {
    pub edition: Edition,
    pub printer: Printer,
    pub client: Client,
    /// The name of the current context, as in `hoist context ls`.
    pub name: String,
    /// The directory of the client's configuration (`config.json`), with registry credentials and default formats.
    pub config_dir: std::path::PathBuf,
    /// The environment variables with proxies for containers and builds.
    pub proxies: Vec<(String, String)>,
}

/// The exit code of a command that ran without an error of its own, which may be that of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Exit(pub u8);

impl Exit {
    pub const OK: Self = Self(0);
    pub const FAILED: Self = Self(1);

    /// Converts a container's exit code to the eight bits available to a process.
    pub fn container(code: i64) -> Self {
        Self((code & 0xff) as u8)
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.0)
    }
}

pub type CommandResult = Result<Exit, Failure>;
