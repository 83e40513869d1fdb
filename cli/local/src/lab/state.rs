//! A lab's definition, which is stored in a file next to its machines' data.

use std::{
    collections::BTreeSet,
    net::IpAddr,
    path::{Path, PathBuf},
};

use hoist_cli_base::failure::Failure;
use hoist_network::lab::Lab;
use hoist_toolbox::json;
use hoist_toolbox::{AtomicWrite, instance::instance};
use serde::{Deserialize, Serialize};

const LAB_FILE_VERSION: u32 = 1;
const LAB_STATE_FILE: &str = "lab.json";
/// The name of a lab if none is given.
const DEFAULT_LAB_NAME: &str = "lab";
/// The maximum length of a socket's directory: the limit for a socket path, minus the socket's file name.
const MAX_SOCKET_DIR_LEN: usize = 90;

/// The location of a lab.
#[derive(Debug, Clone)]
pub struct LabPaths {
    pub name: String,
    /// The images, containers and cluster state of all machines.
    pub data: PathBuf,
    /// The directory of the sockets and pinned namespaces.
    pub run: PathBuf,
}

impl LabPaths {
    /// # Errors
    /// Returns an error if the name cannot be used in a link name, a path and a context name.
    pub fn for_lab(data_root: &Path, run_root: &Path, name: &str) -> Result<Self, Failure> {
        let good = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        if name.is_empty() || name.len() > 12 || name.starts_with('-') || !name.chars().all(good) {
            let rule = "expected 1 to 12 lower-case letters, digits and '-', not beginning with '-'";
            return Err(Failure::usage(format!("invalid lab name {name:?}: {rule}")));
        }
        let run = run_root.join("lab").join(name);
        if run.as_os_str().len() > MAX_SOCKET_DIR_LEN {
            let words = format!("the path {} is too long for the machines' sockets", run.display());
            return Err(Failure::new(words).hint("use a shorter --run-root"));
        }
        Ok(Self { name: name.to_owned(), data: data_root.join("lab").join(name), run })
    }

    /// Returns the names of all labs, or the default name if there are none.
    pub fn names(data_root: &Path) -> Vec<String> {
        let entries = fs_err::read_dir(data_root.join("lab")).into_iter().flatten().flatten();
        let labs = entries.filter(|entry| entry.path().join(LAB_STATE_FILE).exists());
        let mut names: Vec<String> = labs.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
        names.sort();
        if names.is_empty() { vec![DEFAULT_LAB_NAME.to_owned()] } else { names }
    }

    fn file(&self) -> PathBuf {
        self.data.join(LAB_STATE_FILE)
    }

    pub fn exists(&self) -> bool {
        self.file().exists()
    }

    /// Returns the machines' namespaces.
    pub fn lab(&self) -> Lab {
        Lab::at(&self.run)
    }

    /// Returns the name of the link between this machine and the lab.
    pub fn link(&self) -> String {
        format!("hl-{}", self.name)
    }

    pub fn data_root(&self, node: &str) -> PathBuf {
        self.data.join(node)
    }

    pub fn run_root(&self, node: &str) -> PathBuf {
        self.run.join(node)
    }

    /// Returns the path of the daemon's configuration on a machine.
    pub fn config(&self, node: &str) -> PathBuf {
        self.data.join(format!("{node}.json"))
    }

    /// Returns the parent cgroup of a machine's containers, which differs from that of any other lab with the same
    /// name.
    pub fn cgroup(&self, node: &str) -> String {
        format!("hoist-lab-{}-{node}-{}", self.name, instance(&self.data))
    }

    /// Returns the name of the context with which commands reach a machine.
    pub fn context(&self, node: &str) -> String {
        format!("{}-{node}", self.name)
    }
}

#[derive(Debug, Clone)]
pub struct LabState {
    pub place: LabPaths,
    pub record: LabRecord,
}

/// The contents of a lab's state file.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LabRecord {
    version: u32,
    pub subnet: String,
    /// This machine's own address in the lab.
    pub gateway: IpAddr,
    pub nodes: Vec<LabMachine>,
    /// The interrupted directions: the sender, and the machine that does not receive its packets.
    pub cuts: BTreeSet<(String, String)>,
}

impl LabRecord {
    pub fn new(subnet: &str, gateway: IpAddr, nodes: Vec<LabMachine>) -> Self {
        Self { version: LAB_FILE_VERSION, subnet: subnet.to_owned(), gateway, nodes, cuts: BTreeSet::new() }
    }
}

/// A machine of a lab.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LabMachine {
    pub name: String,
    pub address: IpAddr,
    pub manager: bool,
    /// A description of the impairments of its link; empty if there are none.
    #[serde(default)]
    pub slow: String,
    /// Whether the machine is powered off, so that not even its kernel responds.
    #[serde(default)]
    pub off: bool,
}

impl LabState {
    pub fn load(place: LabPaths) -> Result<Self, Failure> {
        if !place.exists() {
            let words = format!("lab {:?} does not exist", place.name);
            return Err(Failure::new(words).hint("create it with: hoist lab up --managers 3 --workers 4"));
        }
        let file = place.file();
        let record: LabRecord = json::from_slice(&fs_err::read(&file)?)
            .map_err(|err| Failure::new(format!("{} is malformed: {err}", file.display())))?;
        if record.version != LAB_FILE_VERSION {
            let words = format!(
                "{} has version {}, but this release supports only version {LAB_FILE_VERSION}",
                file.display(),
                record.version
            );
            return Err(Failure::new(words));
        }
        Ok(Self { place, record })
    }

    /// Writes the file atomically.
    pub fn save(&self) -> Result<(), Failure> {
        let file = self.place.file();
        Ok(AtomicWrite::PUBLIC.durable(false).write(&file, json::to_string_pretty(&self.record)?.as_bytes())?)
    }

    /// Returns the machines with these names, in the given order.
    pub fn machines_by_name(&self, names: &[String]) -> Result<Vec<&LabMachine>, Failure> {
        names
            .iter()
            .map(|name| {
                self.record.nodes.iter().find(|node| node.name == *name).ok_or_else(|| {
                    let all: Vec<&str> = self.record.nodes.iter().map(|node| node.name.as_str()).collect();
                    Failure::new(format!("there is no machine {name:?} in the lab"))
                        .hint(format!("the machines are {}", all.join(", ")))
                })
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn frozen_records_open_whole() {
        hoist_frozen::check::<super::LabRecord>("lab");
    }
}
