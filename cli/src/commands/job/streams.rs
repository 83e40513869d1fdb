//! Connects a command to the streams of its job. Opening them is a step of its own: if it fails, no output has been
//! shown and no input was read, so it can be repeated without loss.

use std::time::Duration;

use hoist_cli_base::{
    client::UpgradedConnection,
    follow::{LogReader, RECONNECT_TIMEOUT},
};
use jiff::Timestamp;
use tokio::io::AsyncWriteExt;

use super::combined_output::{TaskLogOptions, follow_all};
use crate::{
    Context,
    args::container::{AttachArgs, LogsArgs},
    commands::container::{
        attach::{self, AttachStreamOptions, Attachment},
        logs,
    },
    failure::Failure,
    stream::{DetachKeys, TerminalSession},
};

/// How a command is connected to the streams of its job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JobStreams {
    /// It shows the log of the first task.
    Log,
    LogsOfAllTasks,
    /// It attaches to a program that is already running.
    Attached {
        has_input: bool,
    },
    /// The job's script waits for a line before it starts the program, so that no output has to come from the log,
    /// which only holds text.
    Piped,
}

/// Streams of which nothing has been shown yet.
pub enum OpenJobStreams {
    Log(Box<LogReader>),
    /// Each task's log is opened when the task starts.
    LogsOfAllTasks(TaskLogOptions),
    Attached(Box<Attachment>),
    Piped(UpgradedConnection, TerminalSession),
}

impl JobStreams {
    /// Opens the streams of the first task's container. `since` leaves out the output that was already shown.
    pub async fn open(
        self,
        cx: &Context,
        container: &str,
        since: Option<Timestamp>,
    ) -> Result<OpenJobStreams, Failure> {
        match self {
            Self::Log => open_log(cx, container, since).await,
            // Some tasks' lines may be shown before another's log is open, so only that log can be tried again.
            Self::LogsOfAllTasks if since.is_none() => Ok(logs_of_all_tasks("all", RECONNECT_TIMEOUT)),
            Self::LogsOfAllTasks => Ok(logs_of_all_tasks("0", Duration::ZERO)),
            Self::Attached { has_input } => {
                let logs = since.is_none();
                let container = container.to_owned();
                let args = AttachArgs { detach_keys: None, no_stdin: !has_input, sig_proxy: false, logs, container };
                Ok(OpenJobStreams::Attached(Box::new(Attachment::open(cx, args).await?)))
            }
            Self::Piped if since.is_none() => {
                let target = attach::target(cx, container).await?;
                let options = AttachStreamOptions { logs: true, running: true };
                let (stream, content_type) = attach::open(cx, &target, true, options, &None).await?;

                let session = attach::session(&target, content_type.as_deref(), true, false, DetachKeys::parse(None)?);
                Ok(OpenJobStreams::Piped(stream, session))
            }
            Self::Piped => {
                // The script may still wait for its line; the end of its input releases it.
                let options = AttachStreamOptions { logs: false, running: true };
                attach::open(cx, &attach::target(cx, container).await?, true, options, &None).await?;

                open_log(cx, container, since).await
            }
        }
    }
}

fn logs_of_all_tasks(tail: &str, open_timeout: Duration) -> OpenJobStreams {
    OpenJobStreams::LogsOfAllTasks(TaskLogOptions { tail: tail.to_owned(), timestamps: false, open_timeout })
}

async fn open_log(cx: &Context, container: &str, since: Option<Timestamp>) -> Result<OpenJobStreams, Failure> {
    let args = LogsArgs {
        details: false,
        follow: true,
        since: since.map(|time| time.to_string()),
        until: None,
        tail: "all".to_owned(),
        timestamps: false,
        container: container.to_owned(),
    };
    Ok(OpenJobStreams::Log(Box::new(logs::open(cx, args).await?)))
}

impl OpenJobStreams {
    /// Shows the output and passes on the input, until they end.
    pub async fn show(self, cx: &Context, job: &str) -> Result<(), Failure> {
        match self {
            Self::Log(log) => logs::show(cx, *log).await.map(drop),
            Self::LogsOfAllTasks(options) => follow_all(cx, job, &options).await,
            Self::Attached(attachment) => attachment.run(cx).await.map(drop),
            Self::Piped(mut stream, session) => {
                // The session notices a connection that is already closed.
                let _ = stream.write_all(b"\n").await.and(stream.flush().await);
                session.run(cx, stream, &mut ()).await.map(drop)
            }
        }
    }
}
