//! The listings of layers that later copies can be patches on, each in a file with its layer's name. They are not synced:
//! without its listing, a layer is only not patched.

use std::ffi::OsString;
use std::path::PathBuf;

use hoist_toolbox::CleanUp;

use crate::BuildError;
use crate::tree::CopyListing;

pub(crate) struct ListingStore {
    dir: PathBuf,
}

impl ListingStore {
    pub(crate) fn open(dir: PathBuf) -> Result<Self, BuildError> {
        fs_err::create_dir_all(&dir).map_err(|error| BuildError::io("create", &dir, error))?;
        Ok(Self { dir })
    }

    /// Returns `None` if the listing is missing or damaged.
    pub(crate) fn get(&self, layer: &str) -> Option<CopyListing> {
        CopyListing::from_bytes(&fs_err::read(self.dir.join(layer)).ok()?)
    }

    pub(crate) fn put(&self, layer: &str, listing: &CopyListing) {
        fs_err::write(self.dir.join(layer), listing.to_bytes()).or_warn("store the listing of a layer", layer);
    }

    /// Returns the layers that have listings.
    pub(crate) fn layers(&self) -> Result<Vec<String>, BuildError> {
        let entries = fs_err::read_dir(&self.dir).map_err(|error| BuildError::io("list", &self.dir, error))?;
        let names = entries.flatten().map(|entry| entry.file_name());

        Ok(names.flat_map(OsString::into_string).collect())
    }

    pub(crate) fn remove(&self, layer: &str) -> Result<(), BuildError> {
        let path = self.dir.join(layer);
        fs_err::remove_file(&path).map_err(|error| BuildError::io("remove", &path, error))
    }
}
