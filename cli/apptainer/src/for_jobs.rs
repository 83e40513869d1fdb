//! Image files as the job queue needs them: it runs them with the engine, not with this crate's containers.

use std::path::{Path, PathBuf};

use crate::args::RegistryFlags;
use crate::failure::ApptainerError;
use crate::image::{self, cache::ImageCache, source::ImageSource};
use crate::sif::{SifError, SifImage};

/// Why an image file cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ImageFileError(String);

impl From<ApptainerError> for ImageFileError {
    fn from(error: ApptainerError) -> Self {
        Self(error.message)
    }
}

/// Returns the SHA-256 digest of a file. It is remembered as long as the file does not change.
///
/// # Errors
/// Fails if the file or the caller's cache cannot be read.
pub fn digest(path: &Path) -> Result<String, ImageFileError> {
    let file = fs_err::File::open(path).map_err(ApptainerError::from)?;
    Ok(ImageCache::open()?.digest(&file)?)
}

/// Unpacks a `.sif` or squashfs file to the caller's cache, and returns its root. Returns `None` for other files.
///
/// # Errors
/// Fails if the file is damaged, or the cache is full.
pub fn unpack(path: &Path) -> Result<Option<PathBuf>, ImageFileError> {
    if matches!(SifImage::open(path), Err(SifError::Unknown)) {
        return Ok(None);
    }
    Ok(Some(image::root(&ImageSource::Path(path.to_owned()), &RegistryFlags::default())?))
}
