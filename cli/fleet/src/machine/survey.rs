//! Finds out what a machine is and has. Nothing here changes it.

use std::net::SocketAddr;

use jiff::{SignedDuration, Timestamp};
use serde::Deserialize;

use super::{Machine, MachineError};
use crate::release::FileKind;

#[derive(Debug, Clone)]
pub(crate) struct Survey {
    pub(crate) hostname: String,
    /// As `uname -m` prints it.
    pub(crate) architecture: String,
    /// The digest of `/etc/hoist/daemon.json`.
    pub(crate) settings_digest: Option<String>,
    pub(crate) installation: Option<Installation>,
}

#[derive(Debug, Clone)]
pub(crate) struct Installation {
    pub(crate) binary: String,
    pub(crate) digest: String,
    /// The kind of file that the binary came from, and through which it is replaced.
    pub(crate) kind: FileKind,
    /// False if the machine lost its power during an installation.
    pub(crate) is_complete: bool,
    pub(crate) daemon: DaemonProcess,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DaemonProcess {
    Stopped,
    Running,
    /// Its binary has been replaced since it started.
    Outdated,
}

/// A line of `hoist system check`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Finding {
    state: String,
    pub(crate) part: String,
    pub(crate) text: String,
    pub(crate) remedy: String,
}

impl Machine {
    /// Waits until a step that an interrupted command has left running is over.
    pub(crate) async fn survey(&mut self) -> Result<Survey, MachineError> {
        let answer = self.run("use it", "survey", &[]).await?;
        let text = |key| answer.fact(key).unwrap_or_default().to_owned();

        let kind = match answer.fact("owner") {
            Some("deb") => FileKind::Deb,
            Some("rpm") => FileKind::Rpm,
            _ => FileKind::Archive,
        };
        let daemon = match answer.fact("daemon") {
            Some("running") => DaemonProcess::Running,
            Some("outdated") => DaemonProcess::Outdated,
            _ => DaemonProcess::Stopped,
        };
        let installation = answer.fact("binary").map(|binary| Installation {
            binary: binary.to_owned(),
            digest: text("digest"),
            kind,
            is_complete: answer.fact("unfinished").is_none(),
            daemon,
        });

        Ok(Survey {
            hostname: text("hostname"),
            architecture: text("architecture"),
            settings_digest: answer.fact("settings").map(str::to_owned),
            installation,
        })
    }

    /// Returns how far the machine's clock is ahead of this one's.
    pub(crate) async fn clock_offset(&mut self) -> Result<SignedDuration, MachineError> {
        let answer = self.run("read its clock", "time", &[]).await?;
        let time = answer.fact("time").and_then(|seconds| Timestamp::from_second(seconds.parse().ok()?).ok());
        let time = time.ok_or_else(|| MachineError::Unreadable("the time".to_owned()))?;

        Ok(time.duration_since(Timestamp::now()))
    }

    /// Returns whether the machine can open a TCP connection. Without Bash it cannot try, and the answer is yes.
    pub(crate) async fn reaches(&mut self, address: SocketAddr) -> Result<bool, MachineError> {
        let host = address.ip().to_string();
        let port = address.port().to_string();

        let answer = self.run("try a connection", "reach", &[&host, &port]).await?;
        Ok(answer.fact("unreachable").is_none())
    }

    /// Checks that a binary accepts these settings, or else the machine's own.
    pub(crate) async fn validate_settings(&mut self, binary: &str, settings: Option<&str>) -> Result<(), MachineError> {
        let arguments: Vec<&str> = [binary].into_iter().chain(settings.unwrap_or_default().lines()).collect();
        self.run("use its daemon.json with this release", "validate", &arguments).await.map(drop)
    }

    /// Asks the binary itself, as releases before 0.13.0 do not state their range of protocols.
    pub(crate) async fn supports_protocol(&mut self, binary: &str, protocol: u32) -> Result<bool, MachineError> {
        let settings = serde_json::json!({ "cluster-protocol": protocol }).to_string();
        let answer = self.session.call("validate", &[binary, &settings]).await?;

        if answer.is_success || answer.message().contains("cluster-protocol") {
            return Ok(answer.is_success);
        }
        Err(MachineError::Failed { action: format!("run {binary} daemon --validate"), said: answer.message() })
    }

    /// Returns the problems that `system check` finds.
    pub(crate) async fn problems(
        &mut self,
        binary: &str,
        data_root: Option<&str>,
    ) -> Result<Vec<Finding>, MachineError> {
        let arguments: Vec<&str> = [binary].into_iter().chain(data_root).collect();
        let answer = self.run("run hoist system check", "check", &arguments).await?;

        let findings: Vec<Finding> =
            answer.facts("finding").filter_map(|line| serde_json::from_str(line).ok()).collect();
        if findings.is_empty() {
            return Err(MachineError::Failed { action: "run hoist system check".to_owned(), said: answer.message() });
        }
        Ok(findings.into_iter().filter(|finding| finding.state == "problem").collect())
    }
}
