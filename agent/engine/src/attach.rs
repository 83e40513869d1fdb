//! Attaches clients to a container's first process.

use std::os::fd::AsFd;

use hoist_runtime::supervisor::{AttachedStreamSet, SupervisorRequest};
use tokio::net::UnixStream;

use crate::inner::EngineInner;
use crate::io::request_supervisor;
use crate::model::{AttachOptions, ContainerStatus, TerminalSize};
use crate::streams::AttachedStreams;
use crate::{EngineError, Result};

impl EngineInner {
    /// Attaches a client. With `running`, fails instead of waiting for the start of a container that does not run.
    pub(crate) async fn attach(&self, name: &str, options: AttachOptions, running: bool) -> Result<AttachedStreams> {
        let handle = self.registry.find(name)?;
        let record = handle.record();
        let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        let attached = AttachedStreams::from_supervisor(
            UnixStream::from_std(ours)?,
            options.stdin && record.spec.open_stdin,
            record.spec.tty,
        );
        let wants = AttachedStreamSet { stdin: options.stdin, stdout: options.stdout, stderr: options.stderr };
        {
            let mut cell = handle.cell();
            match cell.state.status {
                ContainerStatus::Running => {}
                ContainerStatus::Paused => {
                    return Err(EngineError::Conflict(format!(
                        "container {name} is paused, unpause the container before attach"
                    )));
                }
                ContainerStatus::Removing | ContainerStatus::Dead => {
                    return Err(EngineError::Conflict(format!("container {name} is being removed")));
                }
                _ if running => return Err(EngineError::Conflict(format!("container {name} is not running"))),
                // The client is connected by the start, before the command runs.
                ContainerStatus::Created | ContainerStatus::Exited | ContainerStatus::Restarting => {
                    cell.attached.push((theirs.into(), wants));
                    drop(cell);
                    self.publish(&handle, "attach", &[]);
                    return Ok(attached);
                }
            }
        }
        request_supervisor(&handle.run_dir, &SupervisorRequest::Attach(wants), &[theirs.as_fd()]).await?;
        self.publish(&handle, "attach", &[]);
        Ok(attached)
    }

    /// Reports that a client has detached from a container that continues to run.
    pub(crate) fn detached(&self, name: &str) {
        if let Ok(handle) = self.registry.find(name) {
            self.publish(&handle, "detach", &[]);
        }
    }

    /// Stores the terminal's initial size.
    pub(crate) fn set_initial_terminal_size(&self, name: &str, size: TerminalSize) -> Result<()> {
        self.registry.find(name)?.cell().size = Some(size);
        Ok(())
    }

    pub(crate) async fn resize(&self, name: &str, size: TerminalSize) -> Result<()> {
        let handle = self.registry.find(name)?;
        if !handle.status().is_up() {
            return Err(EngineError::Conflict(format!("container {name} is not running")));
        }
        handle.cell().size = Some(size);
        request_supervisor(&handle.run_dir, &SupervisorRequest::Resize(size), &[]).await?;
        let sizes = [("height", size.rows.to_string()), ("width", size.columns.to_string())];
        self.publish(&handle, "resize", &sizes);
        Ok(())
    }
}
