//! Reports to the process that started the daemon whether it has started.

use std::{fs::File, io::Write};

use super::DaemonError;

/// The write end of the starting process's readiness pipe, if there is one.
#[derive(Debug)]
pub struct ReadyPipe(Option<File>);

impl ReadyPipe {
    /// Takes over the descriptor of `--ready-fd`.
    pub fn take(number: Option<i32>) -> Result<Self, DaemonError> {
        let Some(number) = number else { return Ok(Self(None)) };
        let fd = hoist_runtime::inherit::take_fd(number).map_err(|err| DaemonError::Descriptor(number, err))?;
        Ok(Self(Some(File::from(fd))))
    }

    /// Returns whether a process is waiting for the report.
    pub fn is_awaited(&self) -> bool {
        self.0.is_some()
    }

    /// Reports that the sockets accept connections.
    pub fn ready(&mut self) {
        self.say("ready");
    }

    /// Reports that another daemon is already running.
    pub fn already_running(&mut self) {
        self.say("already");
    }

    /// Reports that the daemon cannot start.
    pub fn failed(&mut self, error: &DaemonError) {
        self.say(&error.chain());
    }

    fn say(&mut self, line: &str) {
        if let Some(mut pipe) = self.0.take() {
            // Ignore the error if the waiting process has exited.
            let _ = writeln!(pipe, "{line}");
        }
    }
}
