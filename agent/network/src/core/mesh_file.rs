//! Keeps the routing mesh's ports and machines in the run root, so that the next daemon has them in the first firewall
//! table that it writes. The cluster reports them only later, when all containers are restored.

use std::io;
use std::path::{Path, PathBuf};

use hoist_proto::spec::Protocol;
use hoist_toolbox::AtomicWrite;
use hoist_toolbox::json;

use crate::firewall::{MeshForward, MeshMachine};

const MACHINES_FILE: &str = "machines.json";

/// One file for each open port, so that a change costs the same however many there are, and one for the machines.
///
/// Errors are only logged: without a file, the port is closed for a moment at the next start, and nothing else is lost.
pub(super) struct MeshFiles(PathBuf);

impl MeshFiles {
    pub(super) fn of(run_root: &Path) -> Self {
        Self(run_root.join("mesh"))
    }

    pub(super) fn save_port(&self, forward: &MeshForward) {
        self.save(&port_file(forward.protocol, forward.port), serde_json::to_vec(forward));
    }

    pub(super) fn remove_port(&self, protocol: Protocol, port: u16) {
        match fs_err::remove_file(self.0.join(port_file(protocol, port))) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => note(&error),
            _ => {}
        }
    }

    pub(super) fn save_machines(&self, machines: &[MeshMachine]) {
        self.save(MACHINES_FILE, serde_json::to_vec(machines));
    }

    /// Returns the saved ports and machines, without files that cannot be read.
    pub(super) fn load(&self) -> (Vec<MeshForward>, Vec<MeshMachine>) {
        let entries = std::fs::read_dir(&self.0).into_iter().flatten().flatten();
        let ports = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with("port-"));
        let ports = ports.filter_map(|entry| json::from_slice(&std::fs::read(entry.path()).ok()?).ok());
        let machines = std::fs::read(self.0.join(MACHINES_FILE)).unwrap_or_default();
        (ports.collect(), json::from_slice(&machines).unwrap_or_default())
    }

    pub(super) fn clear(&self) {
        match fs_err::remove_dir_all(&self.0) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => note(&error),
            _ => {}
        }
    }

    fn save(&self, name: &str, text: serde_json::Result<Vec<u8>>) {
        let write = || {
            fs_err::create_dir_all(&self.0)?;
            AtomicWrite::PUBLIC.durable(false).write(&self.0.join(name), &text?)
        };
        write().unwrap_or_else(|error| note(&error));
    }
}

fn port_file(protocol: Protocol, port: u16) -> String {
    format!("port-{port}-{protocol}.json")
}

fn note(error: &io::Error) {
    tracing::warn!(%error, "cannot save the state of the routing mesh for the next daemon");
}
