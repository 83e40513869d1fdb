//! Finds Docker or Podman on this machine.
//!
//! Their files are expected beside Hoist's: `/run/docker.sock` beside `/run/hoist`, and `/var/lib/docker` beside
//! `/var/lib/hoist`. The same holds for the directories of rootless daemons. So a daemon in directories of its own, such
//! as a lab's, never contacts the machine's Docker unless it is told to.

use std::{
    os::unix::fs::{FileTypeExt, MetadataExt},
    path::{Path, PathBuf},
};

use hoist_cli_base::{
    Context,
    client::{Client, ClientError, DaemonHost},
    failure::Failure,
};
use hoist_docker::dto::system::SystemVersionResponse;

const DOCKER: &str = "Docker";
const PODMAN: &str = "Podman";

/// Each engine's name, its socket beside Hoist's run root, and its volumes beside Hoist's data root.
pub const KNOWN_ENGINES: [(&str, &str, &str); 2] =
    [(DOCKER, "docker.sock", "docker/volumes"), (PODMAN, "podman/podman.sock", "containers/storage/volumes")];

/// The engine from which objects are copied.
#[derive(Debug)]
pub struct SourceEngine {
    pub name: &'static str,
    pub socket: PathBuf,
    pub client: Client,
}

impl SourceEngine {
    fn at(name: &'static str, socket: PathBuf) -> Self {
        Self { name, client: Client::new(DaemonHost::Unix(socket.clone())), socket }
    }

    /// Returns the engines whose sockets exist at the usual places, without connecting to them.
    pub fn candidates(context: &Context) -> Vec<Self> {
        let Some(own) = own_socket(context) else { return Vec::new() };
        let Some(directory) = own.parent().and_then(Path::parent) else { return Vec::new() };
        let own = fs_err::metadata(&own).ok().map(|own| (own.dev(), own.ino()));
        // In a directory such as /tmp, anybody could have created the socket.
        let is_trusted = |owner: u32| owner == 0 || owner == rustix::process::geteuid().as_raw();
        let is_other = |path: &Path| {
            fs_err::metadata(path).is_ok_and(|file| {
                file.file_type().is_socket() && is_trusted(file.uid()) && own != Some((file.dev(), file.ino()))
            })
        };
        let all = KNOWN_ENGINES.into_iter().map(|(name, socket, _)| Self::at(name, directory.join(socket)));
        all.filter(|engine| is_other(&engine.socket)).collect()
    }

    /// Connects to the engine at `from`, or to the first one that is found.
    pub async fn connect(context: &Context, from: Option<&str>) -> Result<Self, Failure> {
        if own_socket(context).is_none() {
            return Err(Failure::new(format!("cannot migrate to {}: it is not a local socket", context.client.host()))
                .hint("run hoist migrate on the machine that has the data"));
        }
        if !is_hoist(&context.client).await? {
            return Err(Failure::new(format!("cannot migrate to {}: it is not Hoist", context.client.host()))
                .hint("unset DOCKER_HOST, or select Hoist's socket with -H; --from selects Docker's"));
        }
        let candidates = match from.map(DaemonHost::parse) {
            None => Self::candidates(context),
            Some(Ok(DaemonHost::Unix(socket))) => vec![Self::at(DOCKER, socket)],
            Some(_) => {
                return Err(Failure::usage(format!(
                    "invalid --from {:?}: expected a socket on this machine, such as unix:///run/docker.sock",
                    from.unwrap_or_default()
                )));
            }
        };
        let mut failure = Failure::new("found no socket of Docker or Podman");
        for engine in candidates {
            match is_hoist(&engine.client).await {
                Ok(false) => return engine.identify().await,
                Ok(true) => failure = Failure::new(format!("{} is a socket of Hoist", engine.socket.display())),
                Err(error) => failure = Failure::from_error(&error),
            }
        }
        Err(failure.hint(
            "start Docker (systemctl start docker) or Podman's API (systemctl start podman.socket), or name its socket \
             with --from",
        ))
    }

    async fn identify(self) -> Result<Self, Failure> {
        let version: SystemVersionResponse = self.client.get("/version").answer().await?;
        let is_podman = version.components.iter().any(|component| component.name.contains(PODMAN));
        Ok(Self { name: if is_podman { PODMAN } else { DOCKER }, ..self })
    }

    pub fn is_podman(&self) -> bool {
        self.name == PODMAN
    }

    /// Returns whether only systemd listens on the socket, so that a connection would start Docker and its containers.
    pub fn is_dormant(&self) -> bool {
        let exists = |name: &str| self.socket.with_file_name(name).exists();
        self.name == DOCKER && exists("systemd") && !exists("docker.pid")
    }
}

/// Returns the real path of Hoist's socket, if it is on this machine.
pub fn own_socket(context: &Context) -> Option<PathBuf> {
    let DaemonHost::Unix(path) = context.client.host() else { return None };
    Some(fs_err::canonicalize(path).unwrap_or_else(|_| path.clone()))
}

/// Returns whether a daemon has Hoist's own routes. Its version does not tell, as Hoist reports Docker's.
pub async fn is_hoist(client: &Client) -> Result<bool, ClientError> {
    match client.get("/hoist/v1/network/warnings").done().await {
        Ok(()) => Ok(true),
        Err(ClientError::Refused { status, .. }) => Ok(status != 404),
        Err(error) => Err(error),
    }
}
