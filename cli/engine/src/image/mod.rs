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

use hoist_cli_base::{client::path_segment, failure::Failure};
use hoist_image::Platform;

/// Returns the path `/images/NAME/WHAT`.
pub fn path(name: &str, what: &str) -> String {
    format!("/images/{}/{what}", path_segment(name))
}

/// Converts `OS[/ARCH[/VARIANT]]` to the JSON that the API expects.
///
/// # Errors
/// Returns an error if the text is not a valid platform.
pub fn platform_json(text: &str) -> Result<String, Failure> {
    let platform: Platform = text.parse().map_err(|error: hoist_image::PlatformError| Failure::from_error(&error))?;
    Ok(serde_json::to_string(&platform)?)
}
