//! `--use-api-socket`: gives a container the daemon's socket and the user's registry logins, at Docker's paths.

use std::io::Cursor;

use hoist_args::create::CreateFlags;
use hoist_cli_base::{Context, client::reader_body, credentials, failure::Failure};
use hoist_docker::dto::config::Config;

use crate::container::path;

/// The daemon replaces this source by its own socket.
const SOCKET_MOUNT: &str = "type=bind,source=/var/run/docker.sock,target=/var/run/docker.sock";
const CONFIG_VARIABLE: &str = "DOCKER_CONFIG=/run/secrets/docker";
const CONFIG_FILE: &str = "run/secrets/docker/config.json";

/// Replaces the flag by the mount that it implies.
pub(super) fn expand_flag(flags: &CreateFlags) -> CreateFlags {
    let mut flags = flags.clone();
    if std::mem::take(&mut flags.security.use_api_socket) {
        flags.storage.mount.push(SOCKET_MOUNT.to_owned());
    }
    flags
}

/// The `config.json` for a container. It is copied into it, because `inspect` would show a variable.
pub struct Logins(String);

impl Logins {
    /// Reads the logins and tells the container where they will be, unless it has its own or there are none.
    pub fn prepare(cx: &Context, flags: &CreateFlags, config: &mut Config) -> Result<Option<Self>, Failure> {
        if !flags.security.use_api_socket || config.env.iter().any(|variable| variable.starts_with("DOCKER_CONFIG=")) {
            return Ok(None);
        }

        let text = credentials::all(cx)?;
        let parsed: serde_json::Value = hoist_toolbox::json::from_str(&text)?;
        if parsed["auths"].as_object().is_none_or(serde_json::Map::is_empty) {
            return Ok(None);
        }

        config.env.push(CONFIG_VARIABLE.to_owned());
        Ok(Some(Self(text)))
    }

    /// Copies the file into a new container, for its user alone. Removes the container if that fails.
    pub(super) async fn copy_into(self, cx: &Context, id: &str) -> Result<(), Failure> {
        let mut header = tar::Header::new_gnu();
        header.set_size(self.0.len() as u64);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        let mut archive = tar::Builder::new(Vec::new());
        archive.append_data(&mut header, CONFIG_FILE, self.0.as_bytes())?;
        let body = reader_body(Cursor::new(archive.into_inner()?));

        let request = cx.client.put(path(id, "archive")).query("path", "/").flag("copyUIDGID", true);
        let Err(error) = request.stream(body, "application/x-tar").done().await else { return Ok(()) };

        cx.client.delete(format!("/containers/{id}")).flag("v", true).done().await?;
        Err(Failure::new(format!("cannot copy the registry logins into the container: {error}"))
            .hint("to give it only the socket, use --volume /var/run/docker.sock:/var/run/docker.sock"))
    }
}
