//! Finds the apps of an image, which `--app` selects (SCIF).

use std::path::{Path, PathBuf};

use crate::failure::{ApptainerError, Result};

/// The directories of an image's apps and of their data.
pub(crate) const SCIF_APPS_DIR: &str = "scif/apps";
pub(crate) const SCIF_DATA_DIR: &str = "scif/data";

/// Returns whether a name is valid for an app: a directory name that needs no quoting in a shell.
pub(crate) fn is_valid_app_name(name: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.' | '+');
    !name.is_empty() && !name.starts_with('.') && name.chars().all(is_plain)
}

/// Returns the directory of an app in the container that this process has entered.
pub(super) fn find(name: &str) -> Result<PathBuf> {
    let apps = Path::new("/").join(SCIF_APPS_DIR);
    if is_valid_app_name(name) && apps.join(name).is_dir() {
        return Ok(apps.join(name));
    }
    let entries = std::fs::read_dir(&apps).into_iter().flatten().flatten();
    let mut names: Vec<String> = entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    names.sort();
    let known = if names.is_empty() {
        "it defines no apps".to_owned()
    } else {
        format!("available apps: {}", names.join(", "))
    };
    Err(ApptainerError::new(format!("the image has no app {name:?}: {known}")).code(1))
}
