//! Containers as users know them: created from an image, started, attached to, monitored, removed.
//!
//! The only entry point is [`Engine`]. It converts a [`ContainerSpec`](hoist_proto::spec::ContainerSpec) and an image
//! to an OCI spec, has a supervisor of `hoist-runtime` run it, and stores the container's state on disk. It restarts
//! containers, checks their health, records how they end and publishes events.
//!
//! It does not pull images (see [`Engine::images`]), and it does not know about services or clusters.
//!
//! Start reading at `engine.rs` (the public API) and `inner.rs` (the parts), then `container/` (one container's record
//! and state) and `lifecycle/` (create, start, stop, remove).
#![forbid(unsafe_code)]

mod apparmor;
mod attach;
mod build;
mod cluster;
mod cluster_networks;
mod commit;
mod container;
mod copy;
mod defaults;
mod engine;
mod error;
mod events;
mod exec;
mod file_mounts;
mod files;
mod incidents;
mod inner;
mod interned;
mod io;
mod job_files;
mod job_signals;
mod lifecycle;
mod links;
mod log_store;
mod logging;
mod logs;
mod metrics;
mod model;
mod monitor;
pub mod node_health;
mod observe;
mod query;
mod record;
mod rootfs;
mod run_dir;
mod runtimes;
mod secrets;
mod selinux;
mod spec;
mod streams;

pub use cluster::{ClusterData, NewVolume, Successor, VolumeHolders};
pub use cluster_networks::{ClusterNetworkProvider, NetworkJoinRequest};
pub use container::friendly_name;
pub use defaults::ContainerDefaults;
pub use engine::Engine;
pub use engine::census::ContainerCounts;
pub use engine::usage::{ContainerUsage, RunUsage};
pub use engine::{FrozenContainers, run_thaw_helper_if_invoked};
pub use error::{EngineError, ErrorKind};
pub use events::{Event, EventActor, EventBus, EventSubscription};
pub use inner::EngineOptions;
pub use job_signals::JobSignalTarget;
pub use links::ContainerLink;
pub use log_store::{LogHistoryLimits, LogSelection, ServiceLog};
pub use logs::{LogMatches, LogMerge, LogPosition, LogSearch, LogSlice, SliceEvent};
pub use metrics::{BUCKET_BOUNDS, ContainerAction, EngineMetrics, Histogram};
pub use model::*;
pub use monitor::address_for_proxy;
pub use query::{ContainerCursor, FinishedJobs};
pub use runtimes::{OciRuntime, OciRuntimes};
pub use spec::{MASKED_PATHS, READ_ONLY_PATHS};
pub use streams::{AttachedStreams, ContainerStdin, LogEntry, LogStream, OutputChunk, ProcessOutput, StreamKind};

/// The result type of this crate's functions.
pub type Result<T, E = EngineError> = std::result::Result<T, E>;
