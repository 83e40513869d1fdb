//! The client's half of sending a build context: [`walk`] lists a directory as a [`ContextManifest`], with a stamp for
//! each file's content, and [`write_files`] sends the files that the daemon lacks.

mod error;
mod manifest;
mod walk;

pub use error::ContextError;
pub use manifest::{ContextDiff, ContextEntry, ContextManifest, EntryKind};
pub use walk::{walk, write_files};
