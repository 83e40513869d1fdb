//! The errors of the daemon's client.

use std::{io, path::PathBuf};

/// An error in a request to the daemon, or the daemon's own error message.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// `-H` or `HOIST_HOST` is not a valid address.
    #[error("invalid host {host:?}: {reason}")]
    Host { host: String, reason: String },
    /// A file for TLS cannot be used.
    #[error("TLS: {}: {reason}", path.display())]
    Tls { path: PathBuf, reason: String },
    /// No connection could be opened.
    #[error("cannot connect to the daemon at {host}")]
    Connect {
        host: String,
        #[source]
        source: io::Error,
    },
    /// The server has no certificate of the authority that the token names.
    #[error("{host} is not the cluster of this token, which was therefore not sent")]
    OtherCluster {
        host: String,
        #[source]
        source: io::Error,
    },
    /// The binary is only the client, and nothing names a daemon.
    #[error("no daemon is chosen, and this is only the client of Hoist, which has none of its own")]
    NoContext,
    /// The daemon could not be started; contains its own message.
    #[error("the daemon did not start: {reason}")]
    Start { reason: String, log: PathBuf },
    /// Only root can start the machine's daemon, and the user's own would not have their jobs or containers.
    #[error("the daemon of {} is not running", hoist_toolbox::host_name())]
    MachineDaemonStopped { own_run_root: PathBuf },
    /// The daemon's unit could not be started; contains systemctl's message.
    #[error("the daemon's unit did not start: {reason}")]
    UnitStart { reason: String },
    /// A TLS server ends a plain request with an alert, or just closes the connection.
    #[error("{host} does not answer plain HTTP requests; it probably requires TLS")]
    SpeaksTls { host: String },
    /// `ssh`, or the other machine's shell, has already printed the reason.
    #[error(
        "{host} did not answer: ssh failed, its daemon is unavailable, or neither hoist nor docker is installed there"
    )]
    NoAnswerOverSsh { host: String },
    /// The daemon's socket accepts connections, but nothing answers.
    #[error("the daemon at {host} does not answer")]
    Silent { host: String },
    /// The connection broke during a request.
    #[error("the connection to the daemon was lost")]
    Broken(#[source] hyper::Error),
    /// The daemon closed the connection before its response was complete.
    #[error("the daemon closed the connection before its response was complete")]
    Closed,
    /// The response does not match the API.
    #[error("cannot parse the daemon's response to {what}")]
    Answer {
        what: String,
        #[source]
        source: serde_json::Error,
    },
    /// The daemon has rejected the request; contains its message.
    #[error("{message}")]
    Refused { status: u16, message: String },
}

impl ClientError {
    /// Returns the HTTP status if the daemon has rejected the request.
    pub fn status(&self) -> Option<u16> {
        match self {
            Self::Refused { status, .. } => Some(*status),
            _ => None,
        }
    }

    /// Returns suggestions for the user.
    pub fn hints(&self) -> Vec<String> {
        match self {
            Self::Connect { source, .. } if source.kind() == io::ErrorKind::PermissionDenied => {
                vec![
                    "run this as root, or join the group that may use the socket (hoist or docker)".to_owned(),
                    "an admin can give you a role in a project: see hoist access --help".to_owned(),
                    "the job queue may be open to all users: see hoist job --help".to_owned(),
                ]
            }
            Self::Connect { source, .. }
                if matches!(source.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused) =>
            {
                let mut hints = vec![
                    "is the daemon running? a daemon specified with -H, HOIST_HOST or DOCKER_HOST is not started automatically"
                        .to_owned(),
                ];
                if std::env::var_os("HOIST_TOKEN").is_some() {
                    hints.push(
                        "HOIST_TOKEN ends with the endpoint: check that it is whole, or set HOIST_HOST".to_owned(),
                    );
                }
                hints
            }
            Self::OtherCluster { .. } => vec![
                "the address must lead to the endpoint of the access rules, and no proxy on the way may end TLS"
                    .to_owned(),
                "if the cluster has been created anew, it needs a new token: hoist token create".to_owned(),
            ],
            Self::NoContext => vec![
                "for a machine that has Hoist: hoist context create lab --docker host=ssh://USER@HOST".to_owned(),
                "for one that has not: hoist node add --init lab --from RELEASE ssh://USER@HOST".to_owned(),
                "then choose it: hoist context use lab".to_owned(),
            ],
            Self::SpeaksTls { .. } => vec!["use --tlsverify, with --tlscacert, --tlscert and --tlskey".to_owned()],
            Self::MachineDaemonStopped { own_run_root } => vec![
                "try again in a moment, or ask root to start it".to_owned(),
                format!("for a daemon of your own on that machine, set HOIST_RUN_ROOT={}", own_run_root.display()),
            ],
            Self::UnitStart { .. } => vec!["see its log: journalctl -u hoist".to_owned()],
            Self::Silent { .. } => {
                vec![
                    "see \"systemctl status hoist\" and its log: journalctl -u hoist".to_owned(),
                    "a daemon that a command has started logs to daemon.log beside its socket".to_owned(),
                ]
            }
            Self::Start { log, .. } => vec![format!("see its log: {}", log.display())],
            _ => Vec::new(),
        }
    }
}
