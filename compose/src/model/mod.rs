//! The project as a value: every key of the Compose Specification as a typed field, in the one canonical form to which
//! all short syntaxes are converted.
//!
//! Serde both reads and writes it. The order of fields, the format of sizes, durations and modes, and which empty
//! values are left out are the same as in Docker Compose's `config`. Maps are sorted by name, so that equal projects
//! print equal bytes and have equal hashes.

mod build;
mod container;
mod deploy;
mod develop;
mod docker_hash;
mod extensions;
mod graph;
pub mod hoist_keys;
mod ignored;
mod mounts;
mod network;
mod print;
mod project;
mod resources;
mod scalar;
mod select;
mod service;

pub use build::Build;
pub(crate) use container::split_host;
pub use container::{
    BlkioConfig, CredentialSpec, Dependency, DependencyCondition, DeviceMapping, EnvFile, ExtraHosts, Healthcheck,
    Hook, Logging, PreStart, Provider, ServiceModel, ThrottleDevice, Ulimit, WeightDevice,
};
pub use deploy::{
    Deploy, DeviceRequest, DiscreteResource, GenericResource, Limits, Placement, PlacementPreference, Reservations,
    Resources, RestartPolicy, UpdateConfig,
};
pub use develop::{Develop, DevelopWatchRule, WatchAction};
pub use docker_hash::DockerHash;
pub use extensions::ExtensionFields;
pub use graph::{CycleError, DependencyOrder};
pub use mounts::{BindOptions, FileMount, ImageOptions, Mount, MountKind, TmpfsOptions, VolumeOptions};
pub use network::{Ipam, IpamPool, Network, Port, ServiceNetwork};
pub use print::to_yaml;
pub use project::{Project, UsedVariables};
pub use resources::{Config, Model, Secret, Volume};
pub use scalar::{ByteSize, Duration, FileMode, ScalarError};
pub use select::{DependencySelection, SelectError};
pub use service::{PullPolicy, Service};

/// A map that is sorted by name once a project is loaded.
pub type Map<V> = indexmap::IndexMap<String, V>;

/// Whether a value means the same as a missing key, so that it is not printed.
pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
