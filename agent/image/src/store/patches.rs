//! Patches: layers that are stored as their differences from another layer, the base.
//!
//! A patch has the changed files, the directories that lead to them, and whiteouts for the files that only the base has.
//! It is mounted directly above its base, and its archive is that of the two merged. A base is never a patch itself.
//!
//! The name of a patch ends with the name of its base, so that no record is needed to find it. Patches are kept in
//! `p/` rather than `l/`, where a release that does not know them would mount one without its base.

use std::path::PathBuf;

use super::layers::LayerDirs;

const BASE_SEPARATOR: char = '-';

/// Returns the name of a new patch.
pub(super) fn patch_name(own: &str, base: &str) -> String {
    format!("{own}{BASE_SEPARATOR}{base}")
}

/// Returns the part of a layer's name that comes from the counter.
pub(super) fn own_name(name: &str) -> &str {
    name.split_once(BASE_SEPARATOR).map_or(name, |(own, _)| own)
}

/// Returns the name of a layer's base, if the layer is a patch.
pub fn patch_base(name: &str) -> Option<&str> {
    name.split_once(BASE_SEPARATOR).map(|(_, base)| base)
}

/// Returns the names of the directories that make up a layer, the topmost first.
pub(crate) fn layer_parts(name: &str) -> impl DoubleEndedIterator<Item = &str> {
    std::iter::once(name).chain(patch_base(name))
}

/// The directories with the files of one layer.
pub(crate) struct LayerPaths {
    pub own: PathBuf,
    pub base: Option<PathBuf>,
}

impl LayerDirs {
    /// Returns the directories of one layer.
    pub(crate) fn paths(&self, name: &str) -> LayerPaths {
        LayerPaths { own: self.layer(name), base: patch_base(name).map(|base| self.layer(base)) }
    }

    /// Returns the directories to mount for these layers. Both lists begin with the topmost.
    pub(crate) fn stack<'n>(&self, names: impl Iterator<Item = &'n str>) -> Vec<PathBuf> {
        names.flat_map(layer_parts).map(|part| self.layer(part)).collect()
    }
}
