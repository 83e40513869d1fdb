//! `use_api_socket: true`: gives a service the daemon's socket and the user's registry credentials, at the paths that
//! Docker Compose uses. The credentials are a secret of the project, so they are never stored unencrypted.

use std::path::Path;

use hoist_cli_base::{Context, client::Host, credentials, failure::Failure};
use hoist_compose::model::{BindOptions, FileMount, Mount, MountKind, Project, Secret};

/// Where clients in the container look for the socket.
const SOCKET: &str = "/var/run/docker.sock";
/// The socket of a daemon on another machine, which is there with the usual settings.
const USUAL: &str = "/run/hoist/hoist.sock";
const CONFIG_DIR: &str = "/run/secrets/docker";
const SECRET: &str = "api-socket-credentials";

/// Replaces the key with what it stands for.
///
/// # Errors
/// Returns an error if the credentials cannot be read.
pub fn apply(cx: &Context, project: &mut Project) -> Result<(), Failure> {
    if !project.services.values().any(|service| service.use_api_socket) {
        return Ok(());
    }
    let source = match cx.client.host() {
        Host::Unix(path) => std::path::absolute(path)?,
        Host::Tcp(_) | Host::Ssh(_) => Path::new(USUAL).to_owned(),
    };
    for service in project.services.values_mut().filter(|service| service.use_api_socket) {
        service.use_api_socket = false;
        service.volumes.push(Mount {
            kind: MountKind::Bind,
            source: Some(source.display().to_string()),
            target: SOCKET.to_owned(),
            bind: Some(BindOptions { create_host_path: false, ..BindOptions::default() }),
            ..Mount::default()
        });
        // The file's own setting says where the credentials are.
        if service.environment.contains_key("DOCKER_CONFIG") {
            continue;
        }
        service.environment.insert("DOCKER_CONFIG".to_owned(), Some(CONFIG_DIR.to_owned()));
        let target = Some(format!("{CONFIG_DIR}/config.json"));
        service.secrets.push(FileMount { source: SECRET.to_owned(), target, ..FileMount::default() });
        if !project.secrets.contains_key(SECRET) {
            let name = format!("{}_{SECRET}", project.name);
            let content = Some(credentials::all(cx)?);
            project.secrets.insert(SECRET.to_owned(), Secret { name, content, ..Secret::default() });
        }
    }
    Ok(())
}
