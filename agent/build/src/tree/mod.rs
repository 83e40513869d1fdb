//! File trees: contexts and mounted layers. Finds the sources of a `COPY`, hashes and copies them, always below an open
//! directory that no link leads out of.

mod copy;
mod descent;
mod hash;
mod mode;
mod pattern;
mod root;
mod select;
mod share;
mod users;

pub(crate) use copy::{CopyDestination, copy, make_dirs, write_file, write_inline};
pub(crate) use descent::DirWalker;
pub(crate) use hash::{FileDigests, NoDigests, digest};
pub(crate) use mode::ModeChange;
pub(crate) use root::{ConfinedRoot, cleaned, names};
pub(crate) use select::{FileSelection, SelectOptions, select, subtree};
pub(crate) use share::share;
pub(crate) use users::find_owner;
