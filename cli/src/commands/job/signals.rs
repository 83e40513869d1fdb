//! What signals mean to a command that waits for a job or a step.

use std::{future::poll_fn, io, process::Command, task::Poll};

use hoist_cli_base::interrupts;
use tokio::signal::unix::{Signal, SignalKind};

#[derive(Debug, Clone, Copy)]
pub enum CaughtSignal {
    /// The job is cancelled, and the command exits with this code.
    End { code: u8 },
    /// The job's programs get the signal of this name.
    Forward(&'static str),
}

pub struct JobSignals(Vec<(Signal, CaughtSignal)>);

impl JobSignals {
    /// Starts to catch signals. Call it before the job is submitted, so that no signal leaves the job behind.
    pub fn catch() -> io::Result<Self> {
        let mut kinds = vec![
            (SignalKind::interrupt(), CaughtSignal::End { code: 1 }),
            (SignalKind::quit(), CaughtSignal::End { code: 131 }),
            (SignalKind::terminate(), CaughtSignal::End { code: 143 }),
            (SignalKind::user_defined1(), CaughtSignal::Forward("USR1")),
            (SignalKind::user_defined2(), CaughtSignal::Forward("USR2")),
            (SignalKind::alarm(), CaughtSignal::Forward("ALRM")),
        ];
        if !is_under_nohup() {
            kinds.push((SignalKind::hangup(), CaughtSignal::End { code: 129 }));
        }
        kinds
            .into_iter()
            .map(|(kind, meaning)| Ok((interrupts::catch(kind)?, meaning)))
            .collect::<Result<_, _>>()
            .map(Self)
    }

    pub async fn next(&mut self) -> CaughtSignal {
        poll_fn(|cx| {
            let caught =
                self.0.iter_mut().find_map(|(signal, meaning)| signal.poll_recv(cx).is_ready().then_some(*meaning));
            caught.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

/// Returns whether this process was started with SIGHUP ignored. Catching the signal would undo that.
pub fn is_under_nohup() -> bool {
    is_hang_up_listed_as_ignored().unwrap_or_else(child_survives_hang_up)
}

/// Returns `None` without Linux's `/proc`.
fn is_hang_up_listed_as_ignored() -> Option<bool> {
    let status = fs_err::read_to_string("/proc/self/status").ok()?;
    let ignored = status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok())?;
    Some(ignored & 1 == 1)
}

/// A child inherits the signals that its parent ignores.
fn child_survives_hang_up() -> bool {
    Command::new("/bin/sh").args(["-c", "kill -HUP $$"]).status().is_ok_and(|status| status.success())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_child_tells_what_the_kernel_lists() {
        assert_eq!(is_hang_up_listed_as_ignored(), Some(child_survives_hang_up()));
    }
}
