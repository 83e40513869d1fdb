//! The rootless daemon. It works like root's, in a user namespace in which the user is root.

use std::{net::IpAddr, process::Command};

use hoist_cli::DaemonFlags;
use hoist_runtime::rootless::{self, IDS_FILE, IdMappingMode};
use hoist_toolbox::{AtomicWrite, ids::AvailableIds, user_roots};

use super::{DaemonError, file, job};

/// The variable that is set for a daemon in a user namespace; it describes the user id mapping.
const ROOTLESS_VARIABLE: &str = "HOIST_ROOTLESS";

/// Returns how an ordinary user's ids are mapped, and why; `None` if the daemon runs as root.
pub fn mapping() -> Option<String> {
    std::env::var(ROOTLESS_VARIABLE).ok()
}

/// Returns whether this daemon is rootless, or is about to be.
pub fn is_rootless() -> bool {
    !rustix::process::geteuid().is_root() || mapping().is_some()
}

/// Re-executes this binary in a user namespace if an unprivileged user started it. Must be called before other threads
/// exist. Returns only if nothing has to be done, or on failure.
pub fn enter(flags: &DaemonFlags) -> Result<(), DaemonError> {
    if rustix::process::geteuid().is_root() {
        return Ok(());
    }
    let settings = file::settings(flags)?;
    for root in [&settings.run_root, &settings.data_root] {
        user_roots::make_private(root).map_err(DaemonError::Files)?;
    }
    // The path must be resolved in the new mount namespace, from which containers' processes start it.
    let program = std::env::current_exe().map_err(DaemonError::Files)?;
    // The path contains the user's id, which is different inside the namespace.
    let usual = user_roots::data_root();
    let (mapping, mut told) = rootless::enter(&settings.run_root, IdMappingMode::of_data_root(&settings.data_root))?;
    let record = settings.data_root.join(IDS_FILE);
    AtomicWrite::PUBLIC.write(&record, format!("{}\n", mapping.describe()).as_bytes()).map_err(DaemonError::Files)?;
    if let Some(reason) = usual.reason.filter(|_| usual.path == settings.data_root) {
        told.push_str(&format!("; images are in {}, because {reason}", usual.path.display()));
    }
    let mut again = Command::new(program);
    again.args(std::env::args_os().skip(1)).env(ROOTLESS_VARIABLE, told);
    again.env("HOIST_DATA_ROOT", &settings.data_root).env("HOIST_RUN_ROOT", &settings.run_root);
    Err(DaemonError::Runtime(job::continue_as(again)))
}

/// Completes the environment of a daemon in a namespace with a single id. Must be called before other threads exist.
pub fn prepare() -> Result<(), DaemonError> {
    if AvailableIds::is_single_id() { rootless::fake_id_syscalls().map_err(DaemonError::Runtime) } else { Ok(()) }
}

/// Returns the address at which containers reach services of the host: their gateway is in the user's own network
/// namespace.
pub fn host_address() -> Option<IpAddr> {
    // Connecting a datagram socket only looks up the route; nothing is sent to this address, which is reserved for
    // documentation.
    let socket = std::net::UdpSocket::bind("0.0.0.0:0").ok()?;
    socket.connect("192.0.2.1:9").ok()?;
    socket.local_addr().ok().map(|address| address.ip()).filter(|address| !address.is_loopback())
}
