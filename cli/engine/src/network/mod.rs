//! Commands for networks.

pub mod connect;
pub mod create;
pub mod disconnect;
pub mod inspect;
pub mod ls;
pub mod prune;
pub mod rm;

use hoist_cli_base::{Context, client::path_segment, failure::Failure};
use hoist_docker::dto::network::Network;
use hoist_toolbox::suggest;

/// Returns a network's path in the API.
pub fn path(name: &str) -> String {
    format!("/networks/{}", path_segment(name))
}

/// Adds similar names as a hint if a network does not exist.
#[hoist_toolbox::boxed(local)]
pub async fn hint(cx: &Context, failure: Failure, name: &str) -> Failure {
    // The error may also be about a container.
    if !failure.is_not_found() || cx.client.get(path(name)).done().await.is_ok() {
        return failure;
    }
    let Ok(lines) = cx.client.get("/networks").answer::<Vec<Network>>().await else { return failure };
    match suggest::did_you_mean(&suggest::nearest(name, lines.iter().map(|line| line.name.as_str()))) {
        Some(hint) => failure.hint(hint),
        None => failure,
    }
}
