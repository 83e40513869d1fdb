//! The data on disk: verified blobs, the records of images and layers, and layer directories.
//!
//! `blobs/sha256/<hex>` contains complete blobs, `blobs/partial/` unfinished ones. `images/state.json` lists the images
//! and layers. `snapshots/l/<name>/` contains layers, `snapshots/p/<name>/` layers that are [`patches`],
//! `snapshots/c/<id>/` containers, and `snapshots/held/<name>` marks a layer directory that a build needs, even if no
//! image uses it. Only the records count: a blob or directory that they do not contain is a leftover and never used.

mod directory_hint;
mod durable;
mod held;
mod layers;
mod merge;
mod patches;
mod platforms;
mod state;

pub use directory_hint::spread_subdirectories;
pub(crate) use durable::{MountEpoch, sync_file_system, sync_tree};
pub(crate) use layers::{LayerDirs, NewLayer, chain_ids};
pub(crate) use merge::merge;
pub use patches::patch_base;
pub(crate) use patches::{LayerPaths, layer_parts};
pub(crate) use platforms::IndexOrigin;
pub(crate) use state::{ImageRecord, IndexMember, IndexRecord, LayerRecord, StateFile, StoreRecords};
