//! Reads specifications, as JSON or YAML according to the file's extension.

use std::path::Path;

use hoist_toolbox::{json::JsonDocument, nesting, text_file};

use super::{CdiSpec, check};
use crate::{DeviceError, Result};

/// Reads and checks one file.
///
/// # Errors
/// [`DeviceError::Cdi`] with the file and the key.
pub fn read(path: &Path) -> Result<CdiSpec> {
    let text = text_file::read_at(path).map_err(|error| DeviceError::Cdi {
        path: path.to_owned(),
        key: ".".into(),
        reason: error.to_string(),
    })?;
    parse(path, &text)
}

/// Checks the text of a file.
///
/// # Errors
/// See [`read`].
pub fn parse(path: &Path, text: &str) -> Result<CdiSpec> {
    let fail = |key: String, reason: String| DeviceError::Cdi { path: path.to_owned(), key, reason };
    let spec: CdiSpec = if path.extension().is_some_and(|ending| ending == "json") {
        let document = JsonDocument::parse(text.as_bytes()).map_err(|error| fail(".".into(), error.to_string()))?;
        let key = || Some(document.path()).filter(|path| !path.is_empty()).unwrap_or_else(|| ".".into());
        document.read_bare().map_err(|error| fail(key(), error.to_string()))?
    } else {
        nesting::check_yaml(text).map_err(|error| fail(".".into(), error.to_string()))?;
        serde_path_to_error::deserialize(serde_yaml::Deserializer::from_str(text))
            .map_err(|error| fail(error.path().to_string(), error.inner().to_string()))?
    };
    check::check(&spec).map_err(|(key, reason)| fail(key, reason))?;
    Ok(spec)
}
