//! Runs a prolog, an epilog or a health check.

use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitStatus, Stdio};

use hoist_proto::spec::{NodeFault, NodeFaultSource, NodeScript};
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;

const SEARCH_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// The default capacity of a pipe, so that one read gets all that a script has left in it.
const PIPE_BYTES: usize = 64 << 10;
const MAX_LOGGED_BYTES: usize = 4096;
const MAX_REASON_CHARS: usize = 200;

/// Runs a script to its end. If that takes too long, or the future is dropped, its process group is killed.
///
/// # Errors
/// The fault has the given source, and its reason ends with the last line that the script has printed.
#[hoist_toolbox::boxed]
pub async fn run_script(script: &NodeScript, source: NodeFaultSource) -> Result<(), NodeFault> {
    let mut output = Vec::new();
    let result = match tokio::time::timeout(script.timeout, run(script, &mut output)).await {
        Ok(Ok(status)) if status.success() => return Ok(()),
        Ok(Ok(status)) => match status.code() {
            Some(code) => format!("exited with code {code}"),
            None => format!("was killed by signal {}", status.signal().unwrap_or_default()),
        },
        Ok(Err(error)) => format!("cannot be run: {error}"),
        Err(_) => format!("timed out after {} s", script.timeout.as_secs()),
    };

    let name = match source {
        NodeFaultSource::Prolog => "prolog",
        NodeFaultSource::Epilog => "epilog",
        _ => "health check",
    };
    let output = String::from_utf8_lossy(&output);
    tracing::warn!(variables = ?script.variables, ?output, "the {name} {result}");

    let mut reason = format!("{name} {result}");
    if let Some(line) = output.lines().map(str::trim).rfind(|line| !line.is_empty()) {
        reason += ": ";
        reason.extend(line.replace(char::is_control, " ").chars().take(MAX_REASON_CHARS));
    }
    Err(NodeFault { source, reason })
}

async fn run(script: &NodeScript, output: &mut Vec<u8>) -> io::Result<ExitStatus> {
    let (writer, mut reader) = pipe::pipe()?;
    let writer = writer.into_blocking_fd()?;

    let mut command = tokio::process::Command::new("/bin/sh");
    command.args(["-c", &script.command]).current_dir("/").process_group(0);
    command.env_clear().env("PATH", SEARCH_PATH).envs(script.variables.iter().cloned());
    let mut child = command.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer).spawn()?;
    let mut group = RunningGroup(child.id().and_then(|id| Pid::from_raw(id.cast_signed())));

    let mut buffer = vec![0; PIPE_BYTES];
    let mut keep = |bytes: &[u8]| {
        output.extend_from_slice(bytes);
        output.drain(..output.len().saturating_sub(MAX_LOGGED_BYTES));
    };
    let status = loop {
        tokio::select! {
            status = child.wait() => break status?,
            Ok(count @ 1..) = reader.read(&mut buffer) => keep(&buffer[..count]),
        }
    };
    group.0 = None;

    let count = rustix::io::read(&reader, &mut buffer[..]).unwrap_or(0);
    keep(&buffer[..count]);

    // A server that the script has started must not get SIGPIPE. This ends when the last such process exits.
    tokio::spawn(async move { tokio::io::copy(&mut reader, &mut tokio::io::sink()).await });
    Ok(status)
}

/// The process group of a script that has not exited.
struct RunningGroup(Option<Pid>);

impl Drop for RunningGroup {
    fn drop(&mut self) {
        if let Some(group) = self.0 {
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    async fn reason(command: &str, seconds: u64) -> Option<String> {
        let script = NodeScript { command: command.into(), timeout: Duration::from_secs(seconds), variables: vec![] };
        run_script(&script, NodeFaultSource::Prolog).await.err().map(|fault| fault.reason)
    }

    #[tokio::test]
    async fn a_failed_script_is_described_by_its_end_and_last_line() {
        assert_eq!(reason("test -z \"$HOME\"", 60).await, None);
        assert_eq!(reason("seq 99999; echo bad >&2; exit 3", 60).await.unwrap(), "prolog exited with code 3: bad");
        assert_eq!(reason("sleep 600", 1).await.unwrap(), "prolog timed out after 1 s");
    }
}
