//! Continues the name service while no daemon is running: another process answers queries with the names that the
//! daemon knew last.
//!
//! That process binds its own sockets beside those of the daemon, and redirects port 53 to them ([`socket`]). The next
//! daemon does the same, so that no query is refused in between.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use serde::{Deserialize, Serialize};

use super::directory::{DnsDirectory, DnsRecords, NameChange};
use super::saved_services::SavedServices;
use super::scope::ResolverScope;
use super::server::{DnsServer, DnsServerState};
use super::socket;
use crate::error::Error;
use crate::model::{DnsConfig, OverlayPeer};
use crate::netns;
use crate::options::DnsOptions;
use crate::store::NetworkStore;

/// The name servers of this process, by their addresses in memory.
static RUNNING_SERVERS: Mutex<BTreeMap<usize, Arc<DnsServerState>>> = Mutex::new(BTreeMap::new());

/// A snapshot of the daemon's DNS records, and the containers that query them.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct DnsSnapshot {
    resolv_conf: std::path::PathBuf,
    servers: Vec<std::net::IpAddr>,
    state: DnsRecords,
    clients: Vec<DnsClientConfig>,
}

#[derive(Debug, Serialize, Deserialize)]
struct DnsClientConfig {
    container: String,
    dns: DnsConfig,
    outside: bool,
    /// The path of the container's network namespace, which is valid as long as the daemon runs.
    namespace: String,
}

/// Registers a name server that was started.
pub(super) fn register(server: &Arc<DnsServerState>) {
    RUNNING_SERVERS.lock().unwrap_or_else(PoisonError::into_inner).insert(Arc::as_ptr(server).addr(), server.clone());
}

/// Forgets a name server that has stopped.
pub(super) fn unregister(server: &Arc<DnsServerState>) {
    RUNNING_SERVERS.lock().unwrap_or_else(PoisonError::into_inner).remove(&Arc::as_ptr(server).addr());
}

impl DnsSnapshot {
    /// Returns an empty list of names; all queries are forwarded.
    #[must_use]
    pub fn none(options: &DnsOptions) -> Self {
        Self { resolv_conf: options.resolv_conf.clone(), servers: options.servers.clone(), ..Self::default() }
    }

    /// Adds the containers and services that a killed daemon has left in its run root. The containers of other machines
    /// are not recorded there.
    ///
    /// # Errors
    /// If the run root cannot be read.
    pub fn with_saved_containers(self, run_root: &Path) -> Result<Self, Error> {
        let store = NetworkStore::from_run_root(run_root);
        let directory = DnsDirectory::with(self.options(), self.state);
        let mut clients = self.clients;
        let mut networks = BTreeMap::new();
        for record in store.load_records()? {
            let named: Vec<_> = record.endpoints.iter().filter(|endpoint| endpoint.interface.is_some()).collect();
            named.iter().for_each(|endpoint| directory.join(endpoint));
            networks.extend(named.iter().map(|endpoint| (endpoint.network.clone(), endpoint.network_name.clone())));
            directory.set_healthy(&record.container, !record.unhealthy);
            if record.sandbox && !named.is_empty() {
                clients.push(DnsClientConfig {
                    outside: record.endpoints.iter().any(|one| one.gateway4.is_some() || one.gateway6.is_some()),
                    namespace: store.namespace(&record.container).display().to_string(),
                    container: record.container,
                    dns: record.dns,
                });
            }
        }

        for (id, name) in &networks {
            let services = SavedServices::of(run_root, id).load();
            let names: Vec<_> = services.iter().map(OverlayPeer::of_service).map(NameChange::Add).collect();
            directory.change_peers(id, name, &names);
        }
        Ok(Self { state: directory.copy(), clients, ..Self::none(&directory.options) })
    }

    /// Returns whether no container uses the name service.
    #[must_use]
    pub fn is_unused(&self) -> bool {
        self.clients.is_empty()
    }

    fn options(&self) -> DnsOptions {
        DnsOptions { resolv_conf: self.resolv_conf.clone(), servers: self.servers.clone() }
    }

    /// Returns the names that the containers of this process's networks can look up; `None` if no container asks for any.
    #[must_use]
    pub fn capture() -> Option<Self> {
        let running: Vec<Arc<DnsServerState>> =
            RUNNING_SERVERS.lock().unwrap_or_else(PoisonError::into_inner).values().cloned().collect();
        let directory = running.first()?.directory.clone();
        let client = |scope: Arc<ResolverScope>| DnsClientConfig {
            container: scope.container.clone(),
            dns: scope.dns.clone(),
            outside: scope.outside,
            namespace: format!("/proc/{}/fd/{}", std::process::id(), scope.namespace.as_raw_fd()),
        };
        Some(Self {
            resolv_conf: directory.options.resolv_conf.clone(),
            servers: directory.options.servers.clone(),
            state: directory.copy(),
            clients: running.iter().map(|server| client(server.scope())).collect(),
        })
    }

    /// Answers the containers' queries until the result is dropped. Must be called within a tokio runtime, while the
    /// daemon that has provided the names still runs.
    ///
    /// # Errors
    /// Fails if no container's namespace can be entered. A single container that has just exited is ignored.
    pub fn serve(self) -> io::Result<DnsServerSet> {
        let directory = Arc::new(DnsDirectory::with(self.options(), self.state));
        let (mut servers, mut failure) = (Vec::new(), None);
        for client in self.clients {
            let started = File::open(&client.namespace).and_then(|namespace| {
                let sockets = netns::run_in_namespace(namespace.as_fd(), || socket::bind(false))?;
                let DnsClientConfig { container, dns, outside, .. } = client;
                DnsServer::start(
                    sockets,
                    ResolverScope { container, dns, outside, namespace: namespace.into() },
                    directory.clone(),
                )
            });
            match started {
                Ok(server) => servers.push(server),
                Err(error) => failure = Some(error),
            }
        }
        match failure {
            Some(error) if servers.is_empty() => Err(error),
            _ => Ok(DnsServerSet(servers)),
        }
    }
}

/// The name servers of all containers.
#[derive(Debug)]
pub struct DnsServerSet(#[allow(dead_code, reason = "it serves for as long as it is held")] Vec<DnsServer>);

#[cfg(test)]
mod tests {
    #[test]
    fn frozen_records_open_whole() {
        hoist_frozen::check::<super::DnsSnapshot>("dns");
    }
}
