//! The container lifecycle, from creation to removal.

mod account;
mod checkpoint;
mod create;
mod data;
mod devices;
mod durability;
mod end;
mod fence;
mod files;
mod first_contents;
mod isolation;
mod job;
mod labels;
pub(crate) mod mounts;
pub(crate) mod network;
mod recover;
mod remove;
mod run_as;
mod shutdown;
mod standard_files;
mod start;
mod stop;
mod stopped_files;
mod unlisted;
mod update;

pub(crate) use recover::recover;
pub(crate) use run_as::with_rights_of;
pub(crate) use stopped_files::FileAccess;
