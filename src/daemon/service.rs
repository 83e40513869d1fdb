//! Communication with the service manager (systemd).

use std::{os::unix::net::UnixDatagram, path::Path, time::Duration};

use tokio::process::Command;

/// How long the service manager may take to report the machine's state.
const SYSTEM_STATE_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval at which a timeout extension is requested from the service manager while containers are being stopped.
const TIMEOUT_EXTENSION_INTERVAL: Duration = Duration::from_secs(5);
const TIMEOUT_EXTENSION: Duration = Duration::from_secs(30);

/// Returns whether the service manager started this process as a unit, rather than a process inside of one.
pub fn is_started_as_unit() -> bool {
    let handed_sockets = std::env::var("LISTEN_PID").is_ok_and(|pid| pid == std::process::id().to_string());
    handed_sockets || std::env::var_os("NOTIFY_SOCKET").is_some()
}

/// Reports the daemon's state to the service manager (sd_notify(3)). Does nothing if there is none.
pub fn notify_state(state: &str) {
    if let Err(error) = try_tell(state) {
        tracing::warn!(%error, state, "cannot notify the service manager");
    }
}

fn try_tell(state: &str) -> std::io::Result<()> {
    use std::os::linux::net::SocketAddrExt;
    let Some(name) = std::env::var_os("NOTIFY_SOCKET") else { return Ok(()) };
    let socket = UnixDatagram::unbound()?;
    let address = match name.as_encoded_bytes().strip_prefix(b"@") {
        Some(name) => std::os::unix::net::SocketAddr::from_abstract_name(name)?,
        None => std::os::unix::net::SocketAddr::from_pathname(&name)?,
    };
    socket.send_to_addr(state.as_bytes(), &address).map(drop)
}

/// Returns whether the machine is shutting down, in which case containers must be stopped too.
pub async fn is_machine_stopping() -> bool {
    let asked = Command::new("systemctl").arg("is-system-running").kill_on_drop(true).output();
    match tokio::time::timeout(SYSTEM_STATE_TIMEOUT, asked).await {
        Ok(Ok(output)) => output.stdout.trim_ascii() == b"stopping",
        // Other service managers do not have this state.
        _ => false,
    }
}

/// Returns whether Hoist is being removed from the machine, in which case containers must be stopped too.
/// `contrib/setup.sh` creates the file before it stops the daemon; it counts only once.
pub fn is_being_removed(run_root: &Path) -> bool {
    fs_err::remove_file(run_root.join("stop-containers")).is_ok()
}

/// Runs long work, and keeps asking the service manager for more time, so that it does not consider the daemon hung.
pub async fn with_extended_timeout(work: impl Future<Output = ()>) {
    tokio::pin!(work);
    loop {
        notify_state(&format!("EXTEND_TIMEOUT_USEC={}", TIMEOUT_EXTENSION.as_micros()));
        if tokio::time::timeout(TIMEOUT_EXTENSION_INTERVAL, &mut work).await.is_ok() {
            return;
        }
    }
}
