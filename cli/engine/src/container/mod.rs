//! Commands for containers.

pub mod archive;
pub mod attach;
pub mod commit;
pub mod cp;
pub mod create;
pub mod diff;
pub mod exec;
pub mod export;
pub mod hints;
mod in_job;
pub mod inspect;
pub mod kill;
pub mod logs;
pub mod ls;
pub mod pause;
pub mod port;
mod port_list;
pub mod prune;
pub mod rename;
pub mod restart;
pub mod rm;
pub mod run;
pub mod start;
pub mod stats;
pub mod stop;
pub mod top;
pub mod update;
mod usage;
pub mod wait;

use hoist_cli_base::client::path_segment;

/// Returns the path `/containers/NAME/WHAT`.
pub fn path(name: &str, what: &str) -> String {
    // The API shows names with a leading slash, and some users type it.
    format!("/containers/{}/{what}", path_segment(name.trim_start_matches('/')))
}
