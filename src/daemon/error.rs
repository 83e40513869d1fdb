//! Errors that keep the daemon from running.

use std::{io, path::PathBuf};

/// Why the daemon did not start, or stopped.
#[derive(Debug, thiserror::Error)]
pub enum DaemonError {
    /// Another daemon holds one of the directories.
    #[error("another daemon{} is using {root}", pid.map(|pid| format!(" (pid {pid})")).unwrap_or_default())]
    Running { root: PathBuf, pid: Option<i32> },
    /// Another container engine has used the data root.
    #[error("the data root {} belongs to {engine}: set data-root to another directory, or remove that setting", root.display())]
    ForeignRoot { root: PathBuf, engine: &'static str },
    /// A daemon that should have handed over did not exit.
    #[error("cannot take over from the auto-started daemon (pid {pid}): {reason}")]
    Handover { pid: i32, reason: String },
    /// The machine cannot run containers.
    #[error("{0}")]
    Machine(String),
    /// An ordinary user cannot run a daemon on this machine.
    #[error(transparent)]
    Rootless(#[from] hoist_runtime::rootless::RootlessError),
    /// A `--host` that the daemon cannot listen on.
    #[error("cannot listen on {host:?}: {reason}")]
    Host { host: String, reason: String },
    /// The group of `--group` does not exist.
    #[error("group {0:?} does not exist")]
    Group(String),
    /// A setting with an invalid value.
    #[error("invalid value {value:?} for --{setting}: {reason}")]
    Setting { setting: &'static str, value: String, reason: String },
    /// A flag with an invalid value.
    #[error(transparent)]
    Flag(#[from] hoist_cli::InvalidDaemonFlag),
    /// The flags are invalid, and there is no settings file.
    #[error("{0}")]
    Flags(String),
    /// The settings file is invalid.
    #[error("settings file {}: {reason}", path.display())]
    File { path: PathBuf, reason: String },
    /// A setting that is given both as a flag and in the file.
    #[error(
        "settings file {}: the following directives are specified both as a flag and in the configuration file: {what}",
        path.display()
    )]
    Twice { path: PathBuf, what: String },
    /// The certificates or keys for TCP are invalid.
    #[error("TLS: {0}")]
    Tls(String),
    /// An inherited file descriptor is missing.
    #[error("expected an inherited file descriptor {0}")]
    Descriptor(i32, #[source] io::Error),
    /// An error with a file or directory, which the cause names.
    #[error("cannot access the daemon's files")]
    Files(#[source] io::Error),
    /// An error with threads or signals.
    #[error("cannot set up the daemon's threads or signals")]
    Runtime(#[source] io::Error),
    /// A part of the daemon failed.
    #[error("{part}")]
    Part {
        part: &'static str,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
}

impl DaemonError {
    /// Wraps the failure of one component; the text says what failed, such as `cannot open the image store`.
    pub fn part<E: std::error::Error + Send + Sync + 'static>(part: &'static str) -> impl FnOnce(E) -> Self {
        move |source| Self::Part { part, source: Box::new(source) }
    }

    /// Returns the error with all its causes in one line.
    pub fn chain(&self) -> String {
        hoist_toolbox::chain(self)
    }
}
