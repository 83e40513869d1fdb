//! File trees: contexts and mounted layers. Finds, hashes and copies the sources of a `COPY`, always below an open
//! directory that symbolic links cannot escape.

mod copy;
mod descent;
mod hash;
mod listing;
mod mode;
mod patch;
mod pattern;
mod root;
mod select;
mod share;
mod users;

pub(crate) use copy::{CopyDestination, copy, make_dirs, write_file, write_inline};
pub(crate) use descent::DirWalker;
pub(crate) use hash::{FileDigests, NoDigests, content_digests, digest};
pub(crate) use listing::CopyListing;
pub(crate) use mode::ModeChange;
pub(crate) use patch::{CopyPatch, can_be_patched};
pub(crate) use root::{ConfinedRoot, names};
pub(crate) use select::{FileSelection, SelectOptions, select, subtree};
pub(crate) use share::share;
pub(crate) use users::find_owner;
