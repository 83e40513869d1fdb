//! The daemon's systemd unit. Where it is installed, commands start the unit instead of a separate daemon.

use std::{
    path::Path,
    process::{Command, Stdio},
};

use super::ClientError;

pub const UNIT_NAME: &str = "hoist.service";
/// The directories in which systemd looks for units.
const SYSTEMD_UNIT_DIRS: [&str; 5] = [
    "etc/systemd/system",
    "run/systemd/system",
    "usr/local/lib/systemd/system",
    "usr/lib/systemd/system",
    "lib/systemd/system",
];

/// Returns whether systemd runs on this machine and the unit is installed.
pub fn is_installed() -> bool {
    is_below(Path::new("/"))
}

fn is_below(root: &Path) -> bool {
    // The same test as in sd_booted(3).
    root.join("run/systemd/system").is_dir()
        && SYSTEMD_UNIT_DIRS.iter().any(|dir| root.join(dir).join(UNIT_NAME).exists())
}

/// Starts the unit and returns once the daemon answers.
///
/// # Errors
/// Returns an error with the message of `systemctl` if the unit cannot be started.
pub fn start() -> Result<(), ClientError> {
    let fail = |reason: String| ClientError::UnitStart { reason };
    let output = Command::new("systemctl")
        .args(["start", UNIT_NAME])
        .stdin(Stdio::null())
        .output()
        .map_err(|err| fail(format!("cannot run systemctl: {err}")))?;
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    Err(fail(said.lines().next().unwrap_or("systemctl gave no reason").trim().to_owned()))
}

/// Returns whether the unit has stopped, so that nothing will respond on the socket that systemd keeps open for it.
pub async fn is_dead() -> bool {
    let asked = tokio::process::Command::new("systemctl").args(["is-active", UNIT_NAME]).output().await;
    asked.is_ok_and(|output| matches!(output.stdout.trim_ascii(), b"failed" | b"inactive"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unit_is_detected_only_if_systemd_is_running() {
        let root = tempfile::tempdir().unwrap();
        let units = root.path().join("usr/lib/systemd/system");
        std::fs::create_dir_all(&units).unwrap();
        std::fs::write(units.join(UNIT_NAME), "").unwrap();
        assert!(!is_below(root.path()));
        std::fs::create_dir_all(root.path().join("run/systemd/system")).unwrap();
        assert!(is_below(root.path()));
        std::fs::remove_file(units.join(UNIT_NAME)).unwrap();
        assert!(!is_below(root.path()));
    }
}
