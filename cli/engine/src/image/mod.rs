//! Commands for images.

pub mod history;
pub mod import;
pub mod inspect;
pub mod load;
pub mod ls;
pub mod name;
pub mod prune;
pub mod pull;
pub mod push;
pub mod rm;
pub mod save;
pub mod tag;
mod tree;

use hoist_cli_base::{Context, client::path_segment, failure::Failure};
use hoist_oci::Platform;

/// Returns the path `/images/NAME/WHAT`.
pub fn path(name: &str, what: &str) -> String {
    format!("/images/{}/{what}", path_segment(name))
}

/// Converts `OS[/ARCH[/VARIANT]]` to the JSON that the API expects.
///
/// # Errors
/// Returns an error if the text is not a valid platform.
pub fn platform_json(text: &str) -> Result<String, Failure> {
    let platform: Platform = text.parse().map_err(|error: hoist_oci::PlatformError| Failure::from_error(&error))?;
    Ok(serde_json::to_string(&platform)?)
}

/// Returns whether the daemon reports that it does not have an image, or not for this platform.
pub(crate) async fn is_missing(cx: &Context, name: &str, platform: Option<&str>) -> bool {
    let platform = platform.and_then(|platform| platform_json(platform).ok());
    let inspected = cx.client.get(path(name, "json")).query_opt("platform", platform).done().await;
    inspected.is_err_and(|error| error.status() == Some(404))
}
