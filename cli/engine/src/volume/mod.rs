//! Commands for volumes.

pub mod archive;
pub mod backup;
pub mod backup_target;
pub mod create;
pub mod deleted;
pub mod forget;
pub mod inspect;
pub mod ls;
pub mod prune;
pub mod rm;
pub mod transfer;

use hoist_cli_base::{Context, client::path_segment, failure::Failure};
use hoist_docker::dto::volume::VolumeList;
use hoist_toolbox::suggest;

/// Returns a volume's path in the API.
pub fn path(name: &str) -> String {
    format!("/volumes/{}", path_segment(name))
}

/// Adds similar names as a hint if a volume does not exist.
#[hoist_toolbox::boxed(local)]
pub async fn hint(cx: &Context, failure: Failure, name: &str) -> Failure {
    if !failure.is_not_found() {
        return failure;
    }
    let Ok(listed) = cx.client.get("/volumes").answer::<VolumeList>().await else { return failure };
    match suggest::did_you_mean(&suggest::nearest(name, listed.volumes.iter().map(|volume| volume.name.as_str()))) {
        Some(hint) => failure.hint(hint),
        None => failure,
    }
}
