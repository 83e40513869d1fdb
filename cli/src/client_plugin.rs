//! Runs a plugin of Docker's command line: `hoist rollout web` runs `docker-rollout rollout web`.
//!
//! Whether it calls `docker` or uses the API, the plugin must reach the daemon that this command would use, also on a
//! machine that has Docker.

use std::{
    ffi::OsString,
    io::IsTerminal,
    os::unix::{fs::PermissionsExt, process::ExitStatusExt},
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use clap::{CommandFactory, FromArgMatches};
use hoist_cli_base::plugins;
use hoist_toolbox::json;
use rustix::process::{Pid, Signal, kill_process};
use serde::Deserialize;
use tokio::{
    process::Command,
    signal::unix::{SignalKind, signal},
};

use crate::{
    CommandResult, Exit,
    args::{Cli, GlobalFlags},
    client::Client,
    contexts::DEFAULT_CONTEXT,
    failure::Failure,
};

const METADATA_COMMAND: &str = "docker-cli-plugin-metadata";
const METADATA_TIMEOUT: Duration = Duration::from_secs(10);

/// The names under which a plugin finds this binary first in its `PATH`.
const LINK_NAMES: [&str; 2] = ["docker", "docker-compose"];

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct PluginMetadata {
    schema_version: String,
    vendor: String,
}

/// A command line whose command is not built in.
pub struct PluginCall {
    pub global: GlobalFlags,
    name: String,
    /// All words after the program's name, as plugins parse the global flags themselves.
    words: Vec<OsString>,
}

impl PluginCall {
    pub fn parse(args: &[OsString]) -> Option<Self> {
        let mut cli = Cli::command().args_override_self(true).allow_external_subcommands(true);
        let matches = cli.try_get_matches_from_mut(args).ok()?;
        let name = matches.subcommand_name()?;

        let is_valid = name.starts_with(|first: char| first.is_ascii_lowercase())
            && name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit());
        if !is_valid || cli.find_subcommand(name).is_some() {
            return None;
        }

        let global = GlobalFlags::from_arg_matches(&matches).ok()?;
        Some(Self { global, name: name.to_owned(), words: args.get(1..)?.to_vec() })
    }

    pub fn find_program(&self, config_dir: &Path) -> Option<PathBuf> {
        plugins::candidates(config_dir, &self.name).into_iter().find(|path| path.is_file())
    }

    /// Runs the plugin for the daemon of `client`, whose context has the name `context`. Returns its exit code.
    pub async fn run(&self, program: &Path, client: &Client, context: &str, config_dir: &Path) -> CommandResult {
        check_metadata(program).await?;

        // A daemon that a variable names is not started on demand.
        if client.autostart().is_some() && !self.words.iter().any(|word| word == "--help") {
            client.get("/_ping").done().await?;
        }

        let links = link_directory()?;
        let mut path = links.path().as_os_str().to_owned();
        path.push(":");
        path.push(std::env::var_os("PATH").unwrap_or_else(|| "/usr/bin:/bin".into()));

        let mut command = Command::new(program);
        command.args(&self.words).env("PATH", path);
        command.env("DOCKER_CLI_PLUGIN_ORIGINAL_CLI_COMMAND", links.path().join("docker"));
        command.env("DOCKER_CONFIG", std::path::absolute(config_dir)?);

        command.env_remove("HOIST_HOST").env_remove("HOIST_CONTEXT");
        if context == DEFAULT_CONTEXT {
            command.env("DOCKER_HOST", client.host().to_string()).env_remove("DOCKER_CONTEXT");
        } else {
            command.env("DOCKER_CONTEXT", context).env_remove("DOCKER_HOST");
        }
        if self.global.tlsverify {
            command.env("DOCKER_TLS_VERIFY", "1");
        }

        run_forwarding_signals(command).await
    }
}

/// Checks that a program describes itself as a plugin.
async fn check_metadata(program: &Path) -> Result<(), Failure> {
    let invalid = |reason: String| Failure::new(format!("cannot run the plugin {}: {reason}", program.display()));

    let mut command = Command::new(program);
    command.arg(METADATA_COMMAND).stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(METADATA_TIMEOUT, command.output())
        .await
        .map_err(|_| invalid(format!("it did not answer {METADATA_COMMAND} within {} s", METADATA_TIMEOUT.as_secs())))?
        .map_err(|error| {
            invalid(error.to_string()).hint("it must be executable (chmod +x), and made for this machine")
        })?;

    let metadata: PluginMetadata = json::from_slice(&output.stdout).unwrap_or_default();
    if !output.status.success() || metadata.schema_version.is_empty() || metadata.vendor.is_empty() {
        return Err(invalid(format!("its answer to {METADATA_COMMAND} is not JSON with SchemaVersion and Vendor")));
    }
    Ok(())
}

fn link_directory() -> std::io::Result<tempfile::TempDir> {
    // Whatever the umask is, other users must not add programs to a directory in `PATH`.
    let directory =
        tempfile::Builder::new().prefix("hoist-plugin-").permissions(PermissionsExt::from_mode(0o755)).tempdir()?;
    let binary = std::env::current_exe()?;

    for name in LINK_NAMES {
        fs_err::os::unix::fs::symlink(&binary, directory.path().join(name))?;
    }
    Ok(directory)
}

/// Outlives the plugin, which may still call `docker` to clean up after a signal.
async fn run_forwarding_signals(mut command: Command) -> CommandResult {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut child = command.spawn()?;

    let status = loop {
        let received = tokio::select! {
            status = child.wait() => break status?,
            // A terminal sends Ctrl-C to the plugin itself.
            _ = interrupt.recv(), if !std::io::stdin().is_terminal() => Signal::INT,
            _ = terminate.recv() => Signal::TERM,
        };
        if let Some(pid) = child.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            let _ = kill_process(pid, received);
        }
    };

    let code = status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or(0));
    Ok(Exit::container(code.into()))
}
