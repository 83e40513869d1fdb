//! Lets the service manager's daemon take over from one that a command auto-started. Containers keep running.

use std::time::Duration;

use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

use super::DaemonError;

/// How long the other daemon may take to exit.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(60);

/// Asks the daemon with this process id to exit, and waits until it has. Returns false if a user or another service
/// manager started it, because then it must keep running.
///
/// # Errors
/// Fails if the daemon does not exit.
pub fn request_exit(pid: i32) -> Result<bool, DaemonError> {
    let Some(process) = Pid::from_raw(pid) else { return Ok(false) };
    // Open the process first: from now on the descriptor means this process, even if its id is used again.
    let opened = match pidfd_open(process, PidfdFlags::empty()) {
        Ok(opened) => opened,
        // The process has just exited.
        Err(rustix::io::Errno::SRCH) => return Ok(true),
        Err(_) => return Ok(false),
    };
    let arguments = fs_err::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    if !is_started_by_command(&arguments) {
        return Ok(false);
    }
    tracing::info!(pid, "taking over from an auto-started daemon");
    let failed = |err: rustix::io::Errno| DaemonError::Handover { pid, reason: err.to_string() };
    match pidfd_send_signal(&opened, Signal::TERM) {
        Err(err) if err != rustix::io::Errno::SRCH => return Err(failed(err)),
        _ => {}
    }
    let mut ends = [rustix::event::PollFd::new(&opened, rustix::event::PollFlags::IN)];
    let limit = rustix::event::Timespec::try_from(HANDOVER_TIMEOUT).ok();
    match rustix::event::poll(&mut ends, limit.as_ref()).map_err(failed)? {
        0 => Err(DaemonError::Handover {
            pid,
            reason: format!("it did not exit within {} s", HANDOVER_TIMEOUT.as_secs()),
        }),
        _ => Ok(true),
    }
}

/// Returns whether a command auto-started the daemon: only commands pass a readiness pipe.
fn is_started_by_command(arguments: &[u8]) -> bool {
    let mut arguments = arguments.split(|byte| *byte == 0);
    arguments.any(|argument| argument == b"daemon") && arguments.any(|argument| argument.starts_with(b"--ready-fd"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_auto_started_daemons_are_asked_to_exit() {
        assert!(is_started_by_command(b"/usr/bin/hoist\0daemon\0--ready-fd\x007\0--data-root\0/x\0"));
        assert!(!is_started_by_command(b"/usr/bin/hoist\0daemon\0--host\0fd://\0"));
        assert!(!is_started_by_command(b"sleep\x009\0"));
        let mut other = std::process::Command::new("sleep").arg("60").spawn().unwrap();
        assert!(!request_exit(other.id().cast_signed()).unwrap());
        assert!(other.try_wait().unwrap().is_none(), "it keeps running");
        other.kill().unwrap();
        other.wait().unwrap();
    }
}
