//! Commands for registries.

pub mod login;
pub mod logout;
pub mod search;

use hoist_cli_base::credentials::DOCKER_HUB_KEY;

/// Returns the name under which a registry's credentials are stored.
fn server(text: Option<&str>) -> String {
    match text {
        None | Some("" | "docker.io" | "index.docker.io" | "registry-1.docker.io") => DOCKER_HUB_KEY.to_owned(),
        Some(text) if text.starts_with(DOCKER_HUB_KEY) => DOCKER_HUB_KEY.to_owned(),
        Some(text) => {
            let bare = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://")).unwrap_or(text);
            bare.split('/').next().unwrap_or(bare).to_owned()
        }
    }
}
