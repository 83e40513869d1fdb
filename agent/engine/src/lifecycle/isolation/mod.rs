//! Keeps jobs apart: what a program takes for private is private to its job, and ends with it.
//!
//! This holds for every container whose spec has [`JobIsolation`](hoist_proto::spec::JobIsolation).

mod node_tmp;
mod processes;
mod scratch;
mod scratch_limit;

pub(super) use node_tmp::NodeTmp;
pub(super) use processes::needs_init;
pub(super) use scratch::prepare as prepare_scratch;

use crate::model::EffectiveConfig;

/// Returns the file name of a container's first program.
fn first_program(config: &EffectiveConfig) -> &str {
    let path = config.entrypoint.first().or(config.command.first());
    path.and_then(|path| path.rsplit('/').next()).unwrap_or_default()
}
