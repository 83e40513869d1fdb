//! Cluster networks, for containers that the cluster does not manage itself.

use std::{
    collections::BTreeMap,
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use futures_util::future::BoxFuture;

/// A provider of networks that span machines, implemented by the node's agent.
pub trait ClusterNetworkProvider: fmt::Debug + Send + Sync {
    /// Creates the cluster network on this machine, if users may connect containers to it. Returns false if the cluster
    /// has no such network. The error is a message for users.
    fn provide(&self, network: &str) -> BoxFuture<'_, Result<bool, String>>;

    /// Returns addresses for a container that joins such a network; none if the cluster has already assigned them. The
    /// error is a message for users.
    fn join(&self, asked: NetworkJoinRequest) -> BoxFuture<'_, Result<Vec<IpAddr>, String>>;

    /// Reports that a container has left one such network, or all of them.
    fn leave(&self, container: &str, network: Option<&str>);
}

/// A container that joins a network.
#[derive(Debug, Clone)]
pub struct NetworkJoinRequest {
    /// The network's name.
    pub network: String,
    pub container: String,
    pub labels: BTreeMap<String, String>,
    /// The names under which other containers find this container on the network.
    pub names: Vec<String>,
    pub ipv4: Option<Ipv4Addr>,
    pub ipv6: Option<Ipv6Addr>,
}
