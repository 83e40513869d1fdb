//! Connects a command to the streams of its job. Opening them is a step of its own: if it fails, no output has been
//! shown and no input was read, so it can be repeated without loss.

use std::time::Duration;

use hoist_cli_base::{
    follow::{LogRange, LogReader, LogRequest},
    format::time,
};
use jiff::Timestamp;
use tokio::time::timeout;

use super::{
    combined_output::{FollowedAttempt, LogPositions, TaskLogOptions, follow_all},
    retry::LOG_OPEN_TIMEOUT,
};
use crate::{
    Context,
    args::container::AttachArgs,
    client::ClientError,
    commands::container::{
        attach::{self, AttachStreamOptions, Attachment, AttachmentEnd},
        logs,
    },
    failure::Failure,
};

/// If no exit is reported this long after a stream has closed, the stream alone has broken.
const EXIT_REPORT_TIMEOUT: Duration = Duration::from_secs(10);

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
    Log {
        container: String,
        reader: Box<LogReader>,
    },
    /// Each task's log is opened when the task starts.
    LogsOfAllTasks(FollowedAttempt),
    Attached(Box<Attachment>),
}

impl JobStreams {
    /// Opens the streams of the first task's container. `since` and `positions` leave out what was already shown.
    pub async fn open(
        self,
        cx: &Context,
        job: &str,
        container: &str,
        since: Option<Timestamp>,
        positions: &LogPositions,
    ) -> Result<OpenJobStreams, Failure> {
        match self {
            Self::Log => open_log(cx, job, container, since, positions).await,
            Self::LogsOfAllTasks => Ok(OpenJobStreams::LogsOfAllTasks(FollowedAttempt::With(container.to_owned()))),
            Self::Attached { has_input } => {
                Ok(OpenJobStreams::Attached(open_attachment(cx, container, has_input, since).await?))
            }
            Self::Piped if since.is_none() => {
                let mut attachment = open_attachment(cx, container, true, since).await?;
                attachment.send(b"\n").await;
                Ok(OpenJobStreams::Attached(attachment))
            }
            Self::Piped => {
                // The script may still wait for its line; the end of its input releases it.
                let options = AttachStreamOptions { logs: false, running: true };
                attach::open(cx, &attach::target(cx, container).await?, true, options, &None).await?;

                open_log(cx, job, container, since, positions).await
            }
        }
    }
}

async fn open_attachment(
    cx: &Context,
    container: &str,
    has_input: bool,
    since: Option<Timestamp>,
) -> Result<Box<Attachment>, Failure> {
    let container = container.to_owned();
    let logs = since.is_none();
    let args = AttachArgs { detach_keys: None, no_stdin: !has_input, sig_proxy: false, logs, container };
    Ok(Box::new(Attachment::open(cx, args).await?))
}

async fn open_log(
    cx: &Context,
    job: &str,
    container: &str,
    since: Option<Timestamp>,
    positions: &LogPositions,
) -> Result<OpenJobStreams, Failure> {
    let since = since.map(|since| time::parse("since", &since.to_string())).transpose()?;
    let range = LogRange { follow: true, since, ..LogRange::default() };
    let after = positions.get(container).copied();
    let request = LogRequest { after, ..LogRequest::of_container(container, &format!("job {job}"), range) };

    let reader = Box::new(LogReader::open(cx, request).await?);
    Ok(OpenJobStreams::Log { container: container.to_owned(), reader })
}

impl OpenJobStreams {
    /// Shows the output and passes on the input, until they end. `positions` follow the lines of logs.
    pub async fn show(self, cx: &Context, job: &str, positions: &mut LogPositions) -> Result<(), Failure> {
        match self {
            Self::Log { container, mut reader } => {
                let shown = logs::show(cx, &mut reader).await;
                positions.extend(reader.position().map(|position| (container, position)));
                shown.map(drop)
            }
            Self::LogsOfAllTasks(attempt) => {
                let options =
                    TaskLogOptions { tail: "all".to_owned(), timestamps: false, open_timeout: LOG_OPEN_TIMEOUT };
                follow_all(cx, job, &attempt, &options, positions).await
            }
            Self::Attached(attachment) => show_attachment(cx, job, *attachment).await,
        }
    }
}

async fn show_attachment(cx: &Context, job: &str, attachment: Attachment) -> Result<(), Failure> {
    match attachment.run(cx).await? {
        AttachmentEnd::Detached => {
            cx.printer.say(format!(
                "detached from job {job}, and waiting for its end; Ctrl-C cancels it, and hoist job attach {job} returns to it"
            ));
            Ok(())
        }
        AttachmentEnd::Closed(exit) => match timeout(EXIT_REPORT_TIMEOUT, exit.wait()).await {
            Ok(exit) => exit.map(drop),
            Err(_) => Err(ClientError::Closed.into()),
        },
    }
}
