//! External caches, with which machines share the results of their builds.
//!
//! A step's key describes what it does and reads, but nothing about the machine, so it is valid on every machine. A
//! [`document`] lists steps by key with their layers, and [`import`] finds steps in the documents of other machines.
//! Their layers are fetched in `solve/import.rs`, and `export/cache.rs` writes a cache.

mod document;
mod import;
mod location;

pub(crate) use document::{
    CACHE_CONFIG_MEDIA_TYPE, CacheConfigDocument, CacheConfigLayer, CacheLayerAnnotations, ExportedStep, ExportedSteps,
    INLINE_CACHE_FIELD,
};
pub(crate) use import::ImportedCaches;
pub(crate) use location::{CacheExportTarget, CacheExportTargets, sources, targets};
