//! Attaches clients to a container's first process.

use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;

use hoist_proto::clock::Timestamp;
use hoist_runtime::supervisor::{AttachedStreamSet, SupervisorReply, SupervisorRequest};
use tokio::net::UnixStream;

use crate::inner::EngineInner;
use crate::io::{SupervisorChannel, SupervisorError, request_supervisor};
use crate::model::{AttachOptions, ContainerStatus, JoinOptions, TerminalSize};
use crate::streams::AttachedStreams;
use crate::{EngineError, Result};

impl EngineInner {
    /// Attaches a client. Returns its streams, and the time at which they take over from the log.
    pub(crate) async fn attach(
        &self,
        name: &str,
        options: AttachOptions,
        how: JoinOptions,
    ) -> Result<(AttachedStreams, Timestamp)> {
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
                _ if how.must_run => return Err(not_running(name)),
                // The client is connected by the start, before the command runs.
                ContainerStatus::Created | ContainerStatus::Exited | ContainerStatus::Restarting => {
                    cell.attached.push((theirs.into(), wants));
                    let log_end = Timestamp::now();
                    drop(cell);
                    self.publish(&handle, "attach", &[]);
                    return Ok((attached, log_end));
                }
            }
        }

        let log_end = match add_client(&handle.run_dir, theirs.as_fd(), wants, how.continues_log).await {
            Ok(log_end) => log_end,
            // The log is complete, and the stream ends at once.
            Err(SupervisorError::Exited) if !how.must_run => Timestamp::now(),
            Err(SupervisorError::Exited) => return Err(not_running(name)),
            Err(error) => return Err(error.into()),
        };
        self.publish(&handle, "attach", &[]);
        Ok((attached, log_end))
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
            return Err(not_running(name));
        }
        handle.cell().size = Some(size);
        request_supervisor(&handle.run_dir, &SupervisorRequest::Resize(size), &[]).await?;
        let sizes = [("height", size.rows.to_string()), ("width", size.columns.to_string())];
        self.publish(&handle, "resize", &sizes);
        Ok(())
    }
}

/// Hands a client's socket to the supervisor, and returns the time at which it takes over from the log.
async fn add_client(
    run_dir: &Path,
    socket: BorrowedFd<'_>,
    wants: AttachedStreamSet,
    continues_log: bool,
) -> Result<Timestamp, SupervisorError> {
    let request = SupervisorRequest::Attach { wants, continues_log };
    match SupervisorChannel::open(run_dir)?.ask(&request, &[socket]).await? {
        SupervisorReply::Attached { log_end } => Ok(log_end),
        // A supervisor of an earlier release tells no time. A later one may repeat lines, but loses none.
        SupervisorReply::Done => Ok(Timestamp::now()),
        _ => Err(SupervisorError::UnexpectedReply),
    }
}

fn not_running(name: &str) -> EngineError {
    EngineError::Conflict(format!("container {name} is not running"))
}
