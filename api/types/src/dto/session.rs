//! The requests of `POST /hoist/v1/run` and `POST /hoist/v1/exec`, and the messages on their connections.

use hoist_proto::spec::{ContainerSpec, PullPolicy};
use serde::{Deserialize, Serialize};

use super::{config::Config, exec::ExecBody, image::ProgressMessage};

/// The body of `POST /hoist/v1/run`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RunRequest {
    pub name: String,
    pub platform: Option<String>,
    pub pull: PullPolicy,
    /// Registry credentials, in the format of `X-Registry-Auth`.
    pub auth: Option<String>,
    pub create: Config,
    /// The container in Hoist's own format, instead of `create`.
    pub spec: Option<ContainerSpec>,
    pub attach: RunAttachStreams,
    pub detach: bool,
    /// The terminal's size, as rows and columns.
    pub console_size: Option<(u16, u16)>,
}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RunAttachStreams {
    pub stdin: bool,
    pub stdout: bool,
    pub stderr: bool,
}

/// The body of `POST /hoist/v1/exec`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ExecSessionRequest {
    pub container: String,
    pub exec: ExecBody,
    pub detach: bool,
    /// The process gets `SIGHUP` if the client disconnects, as after an SSH login, instead of running on.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub hang_up: bool,
    /// The output lasts until processes in the background have closed it too, as with SSH.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub wait_for_output: bool,
    /// Rows and columns.
    pub console_size: Option<(u16, u16)>,
}

/// A message from the daemon to the client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "lowercase")]
pub enum ProcessSessionEvent {
    Pull(Box<ProgressMessage>),
    Created {
        id: String,
        warnings: Vec<String>,
    },
    Started,
    Exit {
        code: i32,
    },
    Error {
        message: String,
        status: u16,
        exit_code: i32,
    },
    /// An event of a later release, which the client ignores.
    #[serde(other)]
    Unknown,
}

/// A message from the client to the daemon.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ProcessSessionCommand {
    /// Resizes the terminal to these rows and columns.
    Resize(u16, u16),
    Signal(String),
}
