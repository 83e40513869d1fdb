//! Runs the user's program that sets the DNS records of a challenge.

use std::{process::Stdio, time::Duration};

use tokio::process::Command;

use super::failure::Fault;

/// The program returns when the record is visible, which can take minutes.
const COMMAND_TIMEOUT: Duration = Duration::from_mins(10);

/// Runs `PROGRAM present|cleanup NAME VALUE`.
pub(super) async fn run(program: &str, action: &str, host: &str, value: &str) -> Result<(), Fault> {
    let name = format!("_acme-challenge.{}.", host.trim_start_matches("*."));
    let mut command = Command::new(program);
    command.args([action, &name, value]).stdin(Stdio::null()).kill_on_drop(true);
    let why = match tokio::time::timeout(COMMAND_TIMEOUT, command.output()).await {
        Ok(Ok(output)) if output.status.success() => return Ok(()),
        Ok(Ok(output)) => {
            String::from_utf8_lossy(&output.stderr).lines().next_back().map_or(output.status.to_string(), str::to_owned)
        }
        Ok(Err(error)) => error.to_string(),
        Err(_) => "it has not finished within ten minutes".to_owned(),
    };
    Err(Fault::Unusable(format!("{program} {action}: {why}")))
}
