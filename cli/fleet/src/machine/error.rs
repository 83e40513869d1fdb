//! Why something could not be done on a machine.

use std::{io, time::Duration};

#[derive(Debug, thiserror::Error)]
pub(crate) enum MachineError {
    #[error("cannot run ssh: {0}; install OpenSSH's client")]
    NoSsh(io::Error),
    #[error(
        "its host key has changed, so this may be another machine; if it was reinstalled, remove the old key with \
         \"ssh-keygen -R HOST\""
    )]
    HostKeyChanged,
    #[error("its host key is not known: log in once with ssh, and compare the fingerprint")]
    HostKeyUnknown,
    #[error("cannot log in: {}", last_lines(.0))]
    Login(String),
    #[error("the connection was lost ({}); repeat the command to continue", last_lines(.0))]
    Disconnected(String),
    #[error("it has not answered for {} s; repeat the command to continue", .0.as_secs())]
    Silent(Duration),
    #[error("user {0} is not root, and sudo is not installed: log in as root, or install sudo")]
    NoSudo(String),
    #[error("sudo needs the password of user {0}: run this on a terminal, or use --sudo-password-stdin")]
    NoPassword(String),
    #[error("sudo refuses user {user} or the password: {}", last_lines(.said))]
    SudoRefused { user: String, said: String },
    #[error("cannot {action}: {said}")]
    Failed { action: String, said: String },
    /// The machine's daemon has refused a request.
    #[error("{message}")]
    Refused { status: u16, message: String },
    #[error("cannot understand what it has sent: {0}")]
    Unreadable(String),
    #[error("cannot send a value that contains a line break")]
    LineBreak,
    /// A file on this side.
    #[error(transparent)]
    Local(#[from] io::Error),
}

impl MachineError {
    /// Interprets what ssh has printed.
    pub(super) fn from_failed_login(said: String) -> Self {
        if said.contains("REMOTE HOST IDENTIFICATION HAS CHANGED") {
            Self::HostKeyChanged
        } else if said.contains("Host key verification failed") {
            Self::HostKeyUnknown
        } else {
            Self::Login(said)
        }
    }
}

/// The reason is at the end, after banners and warnings.
fn last_lines(said: &str) -> String {
    let lines: Vec<&str> = said.lines().filter(|line| !line.is_empty()).collect();
    if lines.is_empty() { "no reason was given".to_owned() } else { lines[lines.len().saturating_sub(3)..].join("; ") }
}
