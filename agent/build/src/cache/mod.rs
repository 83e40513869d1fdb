//! The build cache: which step has created which layers, and the digests of files that were read before.
//!
//! It is kept in one database, so that it survives restarts. A step's record names its file tree, and trees share what
//! they have in common: see [`tree`]. Builds do not wait for the disk: see [`write_behind`].

mod collect;
mod files;
mod lease;
mod legacy;
mod listings;
mod schema;
mod store;
mod tree;
mod write_behind;

pub(crate) use collect::select_for_eviction;
pub(crate) use lease::LayerLease;
pub(crate) use listings::ListingStore;
pub(crate) use schema::StepRecord;
pub(crate) use store::{BuildCacheStore, now};
pub(crate) use tree::{CacheRecords, TreeLink};
