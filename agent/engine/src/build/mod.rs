//! Builds: connects the builder of `hoist-build` to this engine's images, networks and processes.
//!
//! - `worker`: provides images and layers to the builder. `run`: runs a command in a temporary container that is not
//!   listed. `mounts`: the mounts of such a command. `sweep`: cleans up after builds whose daemon was killed.
//!   `devices`: the devices that a build holds while it runs.
//! - `caches`: external caches, and indexes. `emulate`: which platforms' commands can run here.

mod caches;
mod devices;
mod emulate;
mod mounts;
mod network;
mod run;
mod ssh;
mod sweep;
mod worker;

use std::sync::Arc;

use hoist_build::{Builder, BuilderOptions};

use crate::Result;
use crate::inner::EngineInner;

pub(crate) use sweep::sweep;
pub(crate) use worker::BuildWorker;

/// Opens the builder of an engine.
pub(crate) async fn open(engine: &Arc<EngineInner>) -> Result<Builder<BuildWorker>> {
    let options = BuilderOptions {
        root: engine.options.data_root.join("build"),
        cache_limit: engine.options.build_cache_limit,
        parallel: 0,
    };
    Ok(Builder::open(options, BuildWorker::new(engine)).await?)
}
