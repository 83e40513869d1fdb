//! The control plane's API for clients.
//!
//! [`ControlApi`] is the entry point. A request about a project is first converted to records (`hoist-convert`). The
//! difference from the current state is planned by a pure function, whose result can be printed; it is written in one
//! transaction, and watched until it has succeeded or failed.

mod access;
mod adoption;
mod api;
mod archived;
mod automatic;
mod backups;
mod checkpoints;
mod cluster;
mod confine;
mod counts;
mod crons;
mod current_tasks;
mod data;
mod data_notices;
mod devices;
mod error;
mod file_versions;
mod files;
mod image_keeper;
mod image_queries;
mod image_waits;
mod jobs;
mod limits;
mod maintenance;
mod mover;
mod moves;
mod networks;
mod node_health;
mod nodes;
mod notifications;
mod operations;
pub(crate) mod plan;
mod query;
mod registry;
mod replaced_copies;
mod replacement_check;
mod routes;
mod services;
mod sessions;
mod split_networks;
mod standalone;
mod volumes;
mod watch;

pub use access::TokenRefusal;
pub use api::{ControlApi, EventStream};
pub(crate) use cluster::begin_generation;
pub use cluster::{ClusterJoinTokens, OpenedCluster};
pub use confine::{GpuTurn, StartPermission};
pub use counts::RecordCounts;
pub use error::ControlError;
pub use files::{FileChange, StoredFile};
pub use image_keeper::CopyShortage;
pub use image_queries::ImageInUse;
pub use jobs::{CallerRecording, SendAllowance};
pub use node_health::NodeHealthRules;
pub use notifications::test_message::ChannelTest;
pub use registry::PushedRemoval;
pub use sessions::{SessionStep, StartingSession};

pub use limits::MAX_CLUSTER_TASKS;
pub use services::{RegistryAuthFrom, ServiceChange};

pub use crate::{
    images::{FoundContainer, ImageSource, NamedImage, NoImages, RequiredImage, VolumeSource},
    jobs::MAX_TASKS_PER_JOB,
    users::{UserDirectory, UserLookupError, UserLookupResult},
};

pub use crate::{
    deletion_orders::DeletionOrder,
    routes::{CertificateNeeds, RouteSnapshot},
    tasks::{SlotContainer, SlotHolders},
};
pub use backups::{BackupNodes, BackupOptions, BackupStatus, BackupStatuses, RequestedJobs};
pub use mover::{CopyPass, VolumeNodes, VolumeWorkError};
