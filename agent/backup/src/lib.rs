//! hoist-backup: a node's part of backups, restores and drills. The leader decides what is done.
//!
//! - `steps` answers the leader, and `session` keeps what one job has on this node. `older_leader` answers one before 0.7.
//! - `copy`, `writers` and `dump` capture data, `download` brings it back, and `drill` tries it out.
//! - `upload` stores a copy, and `baseline` remembers its files, so that the next backup only reads what has changed.
//! - `restic` runs that program, which encrypts and deduplicates; `repository` has its commands, and `tags` what a snapshot
//!   says about itself.

#![forbid(unsafe_code)]

mod baseline;
mod copy;
mod download;
mod drill;
mod dump;
mod error;
mod older_leader;
mod repository;
mod restic;
mod session;
mod steps;
mod tags;
mod upload;
mod writers;

pub use error::BackupError;
pub use restic::is_installed;
pub use steps::NodeBackups;
