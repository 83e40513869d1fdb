//! hoist-journal: the timeline's entries on a node's disk.
//!
//! A journal is a file of JSON lines, in the order in which they have arrived, and an index. It has the
//! node's own entries and, on a manager, copies of all others. This crate does not know how the copies travel.
//!
//! - [`Journal`] is the daemon's handle. Entries wait in its `queue`, so recording never waits for the disk.
//! - `store` keeps `file` and `index` in step. `line` is the stored format, and `ids` recognises duplicates.
//! - `slots` holds the index, most of it in a temporary file.
//! - `select` and `fold` answer queries, and `retention` chooses what a full journal keeps. They only read the index.
#![forbid(unsafe_code)]

mod error;
mod file;
mod fold;
mod ids;
mod index;
mod journal;
mod limits;
mod line;
mod queue;
mod retention;
mod select;
mod slots;
mod store;
#[cfg(test)]
mod tests;

pub use error::JournalError;
pub use index::{InvalidPosition, Position};
pub use journal::Journal;
pub use limits::JournalLimits;
pub use line::{Batch, Stamp};
pub use select::{FoldedEntry, Page, Selection};
