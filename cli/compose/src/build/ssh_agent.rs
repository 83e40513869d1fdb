//! SSH agents for `RUN --mount=type=ssh`. Steps only ever get an agent's socket, so key files need an agent of their own.

use std::{collections::BTreeMap, os::unix::fs::FileTypeExt, path::PathBuf, process::Stdio};

use hoist_cli_base::failure::Failure;
use tokio::{
    io::AsyncReadExt,
    process::{Child, Command},
};

/// Reports that the agent is listening, and stops it when its input closes, which also happens if Hoist is killed.
const AGENT_SCRIPT: &str = r#"echo; read -r line; kill "$SSH_AGENT_PID""#;

/// An `ssh-agent` that runs until this is dropped.
pub struct TemporaryAgent {
    directory: tempfile::TempDir,
    _script: Child,
}

/// Replaces the paths of each `--ssh` flag with the absolute path of a socket. Returns the agents started for that.
pub async fn resolve_sockets(flags: &mut BTreeMap<String, String>) -> Result<Vec<TemporaryAgent>, Failure> {
    let mut agents = Vec::new();
    for paths in flags.values_mut() {
        let socket = if fs_err::metadata(&*paths).is_ok_and(|found| found.file_type().is_socket()) {
            fs_err::canonicalize(&*paths)?
        } else {
            let keys = paths.split(',').map(fs_err::File::open).collect::<Result<Vec<_>, _>>()?;
            let agent = TemporaryAgent::start().await?;
            for key in keys {
                agent.add(key).await?;
            }
            let socket = agent.socket();
            agents.push(agent);
            socket
        };
        *paths = socket.to_string_lossy().into_owned();
    }
    Ok(agents)
}

impl TemporaryAgent {
    const SOCKET_NAME: &str = "agent";

    async fn start() -> Result<Self, Failure> {
        let failed = |error| {
            Failure::new(format!("cannot start ssh-agent for the key files of --ssh: {error}"))
                .hint("install OpenSSH's client")
        };
        let directory = tempfile::Builder::new().prefix("hoist-ssh-").tempdir()?;
        let mut command = Command::new("ssh-agent");
        command.arg("-a").arg(directory.path().join(Self::SOCKET_NAME)).args(["sh", "-c", AGENT_SCRIPT]);
        let mut script = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().map_err(failed)?;
        if let Some(output) = &mut script.stdout {
            output.read_u8().await.map_err(failed)?;
        }
        Ok(Self { directory, _script: script })
    }

    fn socket(&self) -> PathBuf {
        self.directory.path().join(Self::SOCKET_NAME)
    }

    async fn add(&self, key: fs_err::File) -> Result<(), Failure> {
        let (file, path) = key.into_parts();
        // Given a path, ssh-add would refuse a key that others can read, which Docker accepts.
        let added = Command::new("ssh-add").arg("-").env("SSH_AUTH_SOCK", self.socket()).stdin(file).output().await?;
        if added.status.success() {
            return Ok(());
        }
        let reason = String::from_utf8_lossy(&added.stderr);
        Err(Failure::new(format!("cannot load the SSH key {}: {}", path.display(), reason.trim()))
            .hint("--ssh takes private keys, or the socket of an SSH agent"))
    }
}
