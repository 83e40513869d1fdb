//! The state on disk: networks are kept permanently, endpoints until the machine reboots.
//!
//! Every file has a version and is replaced as a whole. A network's file is synced, so that it survives a power
//! failure. An endpoint's file is not: its namespace does not survive one either, and a damaged file is recognised
//! because it cannot be parsed.

use std::io;
use std::path::{Path, PathBuf};

use fs_err as fs;
use hoist_proto::spec::{PortSpec, PublishedPort};
use hoist_toolbox::AtomicWrite;
use hoist_toolbox::json;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::error::Error;
use crate::model::{DnsConfig, Endpoint, Network};

const STORE_FORMAT_VERSION: u32 = 1;
/// Extension of files that could not be parsed.
const CORRUPT_SUFFIX: &str = ".corrupt";

#[derive(Serialize, Deserialize)]
struct VersionedFile<T> {
    version: u32,
    #[serde(flatten)]
    content: T,
}

/// A container's network state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ContainerNetworkRecord {
    pub(crate) container: String,
    /// Whether the container has a network namespace; a container on the host's network has none.
    pub(crate) sandbox: bool,
    pub(crate) endpoints: Vec<Endpoint>,
    pub(crate) ports: Vec<PublishedPort>,
    /// The ports that are published whenever the container is on a network that the host can reach.
    #[serde(default)]
    pub(crate) requested_ports: Vec<PortSpec>,
    pub(crate) dns: DnsConfig,
    pub(crate) unhealthy: bool,
}

/// The directories of one daemon.
#[derive(Debug, Clone)]
pub(crate) struct NetworkStore {
    networks: PathBuf,
    endpoints: PathBuf,
    namespaces: PathBuf,
}

impl NetworkStore {
    pub(crate) fn open(data_root: &Path, run_root: &Path) -> Result<Self, Error> {
        let store = Self {
            networks: data_root.join("networks"),
            endpoints: run_root.join("endpoints"),
            namespaces: run_root.join("netns"),
        };
        for directory in [&store.networks, &store.endpoints, &store.namespaces] {
            fs::create_dir_all(directory).map_err(Error::State)?;
        }
        Ok(store)
    }

    /// Opens the run root part of the store that a killed daemon left behind.
    pub(crate) fn from_run_root(run_root: &Path) -> Self {
        Self { networks: PathBuf::new(), endpoints: run_root.join("endpoints"), namespaces: run_root.join("netns") }
    }

    /// Returns the path at which a container's namespace is pinned.
    pub(crate) fn namespace(&self, container: &str) -> PathBuf {
        self.namespaces.join(container)
    }

    /// Returns the containers that have a pinned namespace, or another file in its place.
    pub(crate) fn namespaces(&self) -> Result<Vec<String>, Error> {
        Ok(names(&self.namespaces).map_err(Error::State)?.collect())
    }

    pub(crate) fn save_network(&self, network: &Network) -> Result<(), Error> {
        let file = to_file(network).map_err(|error| Error::State(error.into()))?;
        write(&self.networks, &network.id, &file, true).map_err(Error::State)
    }

    pub(crate) fn remove_network(&self, id: &str) -> Result<(), Error> {
        remove(&self.networks, id).and_then(|()| fs::File::open(&self.networks)?.sync_all()).map_err(Error::State)
    }

    /// Loads all networks. A file that cannot be parsed is renamed rather than deleted, because the user's settings are
    /// in it.
    pub(crate) fn load_networks(&self) -> Result<Vec<Network>, Error> {
        let mut all = Vec::new();
        for name in names(&self.networks).map_err(Error::State)? {
            if name.ends_with(CORRUPT_SUFFIX) {
                continue;
            }
            match self.load_network(&name) {
                Ok(network) => all.extend(network),
                Err(Error::Corrupt { path, reason }) => {
                    let remedy =
                        format!("{reason}; it was set aside, so create the network again unless it is a project's");
                    hoist_toolbox::damage::report(&path, &remedy);
                    fs::rename(&path, path.with_extension(&CORRUPT_SUFFIX[1..])).map_err(Error::State)?;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(all)
    }

    fn load_network(&self, name: &str) -> Result<Option<Network>, Error> {
        let file: Option<Value> = read(&self.networks, name)?;
        let corrupt = |error| Error::Corrupt { path: self.networks.join(name), reason: format!("{error}") };
        file.map(from_file).transpose().map_err(|error: serde_json::Error| corrupt(error))
    }

    pub(crate) fn save_record(&self, record: &ContainerNetworkRecord) -> Result<(), Error> {
        write(&self.endpoints, &record.container, record, false).map_err(Error::State)
    }

    pub(crate) fn remove_record(&self, container: &str) -> Result<(), Error> {
        remove(&self.endpoints, container).map_err(Error::State)
    }

    /// Loads all records, and deletes those that cannot be parsed because a power failure damaged them.
    pub(crate) fn load_records(&self) -> Result<Vec<ContainerNetworkRecord>, Error> {
        let mut all = Vec::new();
        for name in names(&self.endpoints).map_err(Error::State)? {
            match read::<ContainerNetworkRecord>(&self.endpoints, &name) {
                Ok(Some(record)) => all.push(record),
                Ok(None) => {}
                Err(error) => {
                    tracing::warn!(%error, "removing a container's damaged network record");
                    fs::remove_file(self.endpoints.join(&name)).map_err(Error::State)?;
                }
            }
        }
        Ok(all)
    }
}

/// Converts a network to the form of its file, in which `ipam.config` has the subnets, or a template's pools.
fn to_file(network: &Network) -> serde_json::Result<Value> {
    let mut file = json::to_value(&network)?;
    let subnets = file.as_object_mut().and_then(|all| all.remove("subnets"));
    if let Some(ipam) = file.get_mut("ipam").and_then(Value::as_object_mut) {
        let pools = ipam.remove("pools");
        ipam.insert("config".into(), if network.spec.config_only { pools } else { subnets }.unwrap_or_default());
    }
    Ok(file)
}

fn from_file(mut file: Value) -> serde_json::Result<Network> {
    let is_template = file["config_only"] == true;
    let config = file.get_mut("ipam").and_then(Value::as_object_mut).and_then(|ipam| ipam.remove("config"));
    if let Some(config) = config {
        *(if is_template { &mut file["ipam"]["pools"] } else { &mut file["subnets"] }) = config;
    }
    json::from_value(&file)
}

fn write<T: Serialize>(directory: &Path, name: &str, content: &T, durable: bool) -> io::Result<()> {
    let text =
        json::to_string_pretty(&VersionedFile { version: STORE_FORMAT_VERSION, content }).map_err(io::Error::other)?;
    AtomicWrite::PUBLIC.durable(durable).write(&directory.join(format!("{name}.json")), text.as_bytes())
}

fn remove(directory: &Path, name: &str) -> io::Result<()> {
    match fs::remove_file(directory.join(format!("{name}.json"))) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Reads a state file; deletes a temporary file that a crash left behind, and returns `None` for it.
fn read<T: DeserializeOwned>(directory: &Path, name: &str) -> Result<Option<T>, Error> {
    let path = directory.join(name);
    if name.starts_with('.') {
        fs::remove_file(&path).map_err(Error::State)?;
        return Ok(None);
    }
    let text = fs::read(&path).map_err(Error::State)?;
    let corrupt = |reason: String| Error::Corrupt { path: path.clone(), reason };
    let versioned: VersionedFile<T> = json::from_slice(&text).map_err(|e| corrupt(e.to_string()))?;
    if versioned.version != STORE_FORMAT_VERSION {
        return Err(corrupt(format!("unknown format version {}", versioned.version)));
    }
    Ok(Some(versioned.content))
}

fn names(directory: &Path) -> io::Result<impl Iterator<Item = String>> {
    let mut all = Vec::new();
    for entry in fs::read_dir(directory)? {
        all.extend(entry?.file_name().into_string().ok());
    }
    all.sort();
    Ok(all.into_iter())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Earlier versions of the daemon wrote these files, and may read them again.
    #[test]
    fn state_file_format_is_stable() {
        let network = r#"{"id":"1","created":"2026-01-02T03:04:05Z","name":"n","driver":"bridge","internal":false,
            "attachable":false,"ingress":false,"config_only":false,"config_from":null,"enable_ipv4":true,"enable_ipv6":false,
            "ipam":{"driver":"default","options":{},"config":[{"subnet":"10.1.0.0/16","ip_range":null,"gateway":"10.1.0.1",
            "aux_addresses":{}}]},"options":{},"labels":{},"bridge":"b","existing":null,"overlay":null}"#;
        let file: Value = serde_json::from_str(network).unwrap();
        let read = from_file(file.clone()).unwrap();
        assert_eq!((read.subnets[0].subnet.to_string(), read.spec.ipam.pools.len()), ("10.1.0.0/16".into(), 0));
        assert_eq!(to_file(&read).unwrap()["ipam"], file["ipam"]);
        let template = network.replace(r#""config_only":false"#, r#""config_only":true"#);
        let read = from_file(serde_json::from_str(&template).unwrap()).unwrap();
        assert_eq!((read.subnets.len(), read.pools()[0].subnet.as_deref()), (0, Some("10.1.0.0/16")));
        assert_eq!(to_file(&read).unwrap()["ipam"], file["ipam"]);
    }

    #[test]
    fn frozen_records_open_whole() {
        hoist_frozen::check::<super::Network>("network");
        hoist_frozen::check::<super::ContainerNetworkRecord>("endpoints");
    }
}
