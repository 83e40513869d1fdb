//! Queries that the engine sends to the cluster before it creates, writes or deletes data, or stops a container.

use std::{fmt, path::PathBuf, time::Duration};

use futures_util::future::BoxFuture;
use hoist_proto::spec::{Claim, ContainerSpec, ResourcesInUse};

/// Where else a named volume is.
#[derive(Debug, Clone, Default)]
pub struct VolumeHolders {
    /// The names of the other nodes that have it.
    pub nodes: Vec<String>,
    /// If none has it: the node that had its data last.
    pub lost_with: Option<String>,
}

/// Why a volume is about to be created.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NewVolume {
    /// Something mounts it, so it would be empty.
    Empty,
    /// It gets files from an archive, a directory or the trash, which may replace lost ones.
    Filled,
}

/// What has taken the place of a service's container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Successor {
    /// A task, with its node, in words for users.
    Task(String),
    /// The release to which its stopped service was rolled back.
    EarlierRelease,
}

/// The cluster's knowledge of volumes and images, provided by the node's agent. Errors are messages for users.
pub trait ClusterData: fmt::Debug + Send + Sync {
    fn volume_holders(&self, volume: &str) -> BoxFuture<'_, Result<VolumeHolders, String>>;

    /// Returns what services and jobs need, whether or not they have containers on this machine.
    fn in_use(&self) -> BoxFuture<'_, ResourcesInUse>;

    /// Returns what has taken the place of a service's container, if anything is known to have.
    fn successor_of<'a>(&'a self, id: &'a str, name: &'a str, claimant: &'a Claim) -> BoxFuture<'a, Option<Successor>>;

    /// Takes a container out of its routes until the result is dropped, and waits for its requests, at most for `timeout`.
    fn drain<'a>(&'a self, id: &'a str, timeout: Option<Duration>) -> BoxFuture<'a, Option<Box<dyn Send>>>;

    /// Returns whether another node is known to have an image.
    fn is_on_other_node(&self, image: &str) -> BoxFuture<'_, bool>;

    /// Returns the file on this machine from which a container's secret or config with this index was read.
    fn file_source(&self, container: &ContainerSpec, index: usize) -> Option<PathBuf>;
}
