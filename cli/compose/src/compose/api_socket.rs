//! `use_api_socket: true`: gives a service the daemon's socket and the user's registry credentials, at the paths that
//! Docker Compose uses. The credentials are a secret of the project, so they are never stored unencrypted.

use std::path::Path;

use hoist_cli_base::{Context, client::DaemonHost, credentials, failure::Failure};
use hoist_compose::model::{BindOptions, FileMount, Mount, MountKind, Project, Secret};

/// Where clients in the container look for the socket.
const CONTAINER_SOCKET_PATH: &str = "/var/run/docker.sock";
/// The default socket path, which is assumed for a daemon on another machine.
const DEFAULT_DAEMON_SOCKET: &str = "/run/hoist/hoist.sock";
const CONTAINER_CONFIG_DIR: &str = "/run/secrets/docker";
const CREDENTIALS_SECRET_NAME: &str = "api-socket-credentials";

/// Expands `use_api_socket` to the settings that it implies.
///
/// # Errors
/// Returns an error if the credentials cannot be read.
pub fn apply(cx: &Context, project: &mut Project) -> Result<(), Failure> {
    if !project.services.values().any(|service| service.use_api_socket) {
        return Ok(());
    }
    let source = match cx.client.host() {
        DaemonHost::Unix(path) => std::path::absolute(path)?,
        DaemonHost::Tcp(_) | DaemonHost::Ssh(_) => Path::new(DEFAULT_DAEMON_SOCKET).to_owned(),
    };
    for service in project.services.values_mut().filter(|service| service.use_api_socket) {
        service.use_api_socket = false;
        service.volumes.push(Mount {
            kind: MountKind::Bind,
            source: Some(source.display().to_string()),
            target: CONTAINER_SOCKET_PATH.to_owned(),
            bind: Some(BindOptions { create_host_path: false, ..BindOptions::default() }),
            ..Mount::default()
        });
        // If the service sets `DOCKER_CONFIG`, that value determines the location of the credentials.
        if service.environment.contains_key("DOCKER_CONFIG") {
            continue;
        }
        service.environment.insert("DOCKER_CONFIG".to_owned(), Some(CONTAINER_CONFIG_DIR.to_owned()));
        let target = Some(format!("{CONTAINER_CONFIG_DIR}/config.json"));
        service.secrets.push(FileMount { source: CREDENTIALS_SECRET_NAME.to_owned(), target, ..FileMount::default() });
        if !project.secrets.contains_key(CREDENTIALS_SECRET_NAME) {
            let name = format!("{}_{CREDENTIALS_SECRET_NAME}", project.name);
            let content = Some(credentials::all(cx)?);
            project.secrets.insert(CREDENTIALS_SECRET_NAME.to_owned(), Secret { name, content, ..Secret::default() });
        }
    }
    Ok(())
}
