//! Transfers build contexts from a client's disk to a directory on this machine, sending only what has changed.
//!
//! The client walks its directory ([`walk`]) and sends a [`ContextManifest`]: a list of its entries, with a stamp for each
//! file's content. The [`ContextStore`] keeps the last tree received for each directory of a client. It replies which
//! files it lacks, receives them ([`IncomingContext::receive`]), and lends the tree to a build ([`ContextLease`]). Several builds can
//! use a tree at once only if all of them need the same contents; it never changes while a build uses it.

mod store;
#[cfg(test)]
mod tests;
mod tree;

pub use hoist_build_base::context::{
    ContextDiff, ContextEntry, ContextError, ContextManifest, EntryKind, walk, write_files,
};
pub use store::{ContextLease, ContextStore, IncomingContext};
