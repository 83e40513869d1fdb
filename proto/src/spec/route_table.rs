//! What the leader and the proxies of the nodes tell each other.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use serde::{Deserialize, Serialize};

use super::{Route, SecretText};
use crate::id::NodeId;

/// Everything that a proxy serves.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteTable {
    /// Rises with every change.
    pub version: u64,
    pub services: Vec<RoutedService>,
    /// By host.
    pub certificates: BTreeMap<String, ServedCertificate>,
    /// The contents of the secrets of `basic_auth`, by id.
    pub passwords: BTreeMap<String, SecretText>,
    /// The answers to an ACME authority's HTTP challenges, by token.
    pub challenges: BTreeMap<String, String>,
    /// The services that have no task, and for which a request waits at some proxy.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub awaited: BTreeSet<String>,
    /// The services that a user has stopped. Their routes keep their rules, and requests do not wait for them.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub stopped: BTreeSet<String>,
    /// The hosts that are to have HTTPS, but have no certificate yet. They take no credentials over HTTP meanwhile.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub awaiting_certificate: BTreeSet<String>,
    /// The hosts in maintenance. A wildcard stands for the requests that its routes take.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub maintenance: BTreeSet<String>,
    /// The contents of the configs of `error_pages`, by id.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub pages: BTreeMap<String, String>,
    /// The contents of the secrets of `verify`, by id.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub authorities: BTreeMap<String, SecretText>,
    /// The nodes that the managers take to be down.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub lost_nodes: BTreeSet<NodeId>,
}

impl RouteTable {
    /// Without routes, a proxy only runs to answer the challenge for the registry's certificate.
    pub fn needs_proxy(&self) -> bool {
        !self.services.is_empty() || !self.challenges.is_empty()
    }
}

/// A service, or a container that has the label of a route.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RoutedService {
    pub name: String,
    pub routes: Vec<Route>,
    /// The tasks that are ready for requests.
    pub backends: Vec<RouteBackend>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteBackend {
    /// The id of the task or container.
    pub id: String,
    pub node: NodeId,
    pub container: Option<String>,
    /// `None` if the task is not on the routing mesh. Its own node then finds the address of its container.
    pub address: Option<IpAddr>,
    /// What takes the place of the first route's port, for a task from before that has changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServedCertificate {
    /// The chain and the key.
    pub pem: SecretText,
    /// Whether requests over plain HTTP are redirected. Clients may not trust the local authority.
    pub redirects: bool,
}

/// The state of a node's proxy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProxyReport {
    /// The version of the table that it serves, or fails to serve.
    pub version: u64,
    pub error: Option<String>,
    pub http_port: u16,
    pub https_port: u16,
    /// The tasks that have left the table and still have requests.
    pub draining: BTreeSet<String>,
    /// The services for which requests wait, because they have no task.
    pub awaited: BTreeSet<String>,
    /// By the name of the service.
    pub load: BTreeMap<String, ServiceLoad>,
    /// The node's own containers with routes, which only this node serves.
    pub containers: Vec<RoutedService>,
}

/// The requests to a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceLoad {
    /// Requests and streams in progress, including those that wait for a task.
    pub open: u64,
    /// All requests so far.
    pub total: u64,
    /// Why a request has failed within the last minute.
    pub error: Option<String>,
}
