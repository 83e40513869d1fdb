//! The log of one task on any node. A followed one outlasts restarts of the container and of its node's daemon.

use std::{io, sync::Arc, time::Duration};

use axum::http::StatusCode;
use futures_util::{StreamExt, stream::BoxStream};
use hoist_docker::log_position::LogPosition;
use hoist_engine::{EngineError, LogEntry, LogOptions, StreamKind};
use hoist_proto::spec::{Task, TaskState};
use tokio::sync::Mutex;

use super::remote_log;
use crate::{ApiState, error::ApiError};

const REOPEN_INTERVAL: Duration = Duration::from_secs(1);

/// The position in a container's log, which successive tasks of a compose service share.
pub type SharedPosition = Arc<Mutex<LogPosition>>;

/// Who has written a line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LineOrigin {
    Container,
    /// The daemon, about the connection to the task's node.
    Notice,
    /// The daemon, because the log of a task that should be running is missing.
    Incomplete,
}

pub struct TaskLog {
    pub state: ApiState,
    pub task: Task,
    pub container: String,
    pub options: LogOptions,
}

impl TaskLog {
    pub fn lines(mut self, position: SharedPosition) -> BoxStream<'static, (LineOrigin, LogEntry)> {
        Box::pin(async_stream::stream! {
            let mut position = position.lock_owned().await;
            let mut is_lost = false;
            loop {
                // Checked first, so that the last lines are read after the task has ended.
                let may_grow = self.options.follow && self.may_run();

                let mut failure = None;
                match self.open_at(&mut position).await {
                    Ok(mut entries) => while let Some(entry) = entries.next().await {
                        match entry {
                            Ok(entry) if position.advance(entry.time) => {
                                is_lost = false;
                                yield (LineOrigin::Container, entry);
                            }
                            Ok(_) => {}
                            Err(error) => {
                                failure = Some(self.describe(&error));
                                break;
                            }
                        }
                    },
                    // The container was removed with its log.
                    Err(error) if error.status == StatusCode::NOT_FOUND => {
                        if is_lost {
                            yield self.notice(&format!("it has ended: {}", error.message));
                        }
                        return;
                    }
                    Err(error) if error.status == StatusCode::NOT_IMPLEMENTED => {
                        yield (LineOrigin::Notice, self.notice(&error.message).1);
                        return;
                    }
                    Err(error) => failure = Some(error.message),
                }

                match failure {
                    None if !may_grow => return,
                    Some(why) if !may_grow => {
                        yield self.notice(&why);
                        return;
                    }
                    Some(why) if !is_lost => {
                        is_lost = true;
                        yield self.notice(&format!("{why}; reconnecting"));
                    }
                    None | Some(_) => {}
                }
                tokio::time::sleep(REOPEN_INTERVAL).await;
            }
        })
    }

    /// Returns whether the task has not been reported to have ended. One on a node that is down is shown as orphaned.
    fn may_run(&self) -> bool {
        let Some(control) = self.state.member.control() else { return false };
        control
            .store()
            .view(|tables| tables.tasks().get(&self.task.id).is_some_and(|task| !task.status.state.is_final()))
    }

    async fn open_at(
        &mut self,
        position: &mut LogPosition,
    ) -> Result<BoxStream<'static, io::Result<LogEntry>>, ApiError> {
        if let Some(time) = position.resume() {
            self.options.since = Some(time);
            self.options.tail = None;
        } else if self.options.follow && self.options.tail == Some(0) {
            // Only the log itself can tell where it ends now: its node's clock may differ from this one's.
            let mut last = self.open(LogOptions { follow: false, tail: Some(1), ..self.options.clone() }).await?;
            if let Some(Ok(entry)) = last.next().await {
                *position = LogPosition::after(entry.time);
            }
        } else if self.options.tail.is_some() {
            *position = LogPosition::in_tail();
        }

        let entries = self.open(self.options.clone()).await?;
        self.options.tail = None;
        Ok(entries)
    }

    async fn open(&self, options: LogOptions) -> Result<BoxStream<'static, io::Result<LogEntry>>, ApiError> {
        match self.task.node.as_ref().filter(|_| self.is_remote()) {
            Some(node) => remote_log::lines(&self.state, node, &self.container, &options).await,
            None => match self.state.engine.logs(&self.container, options).await {
                Ok(entries) => Ok(entries.map(|entry| entry.map_err(io::Error::other)).boxed()),
                Err(EngineError::NoLogs) => Err(remote_log::keeps_no_logs()),
                Err(error) => Err(error.into()),
            },
        }
    }

    fn is_remote(&self) -> bool {
        self.task.node != self.state.member.node()
    }

    fn describe(&self, error: &io::Error) -> String {
        let id = self.task.node.as_ref().filter(|_| self.is_remote());
        match id.and_then(|id| self.state.member.control()?.node(id.as_str()).ok()) {
            Some(node) => format!("lost the connection to node {}", node.display_name()),
            None => error.to_string(),
        }
    }

    fn notice(&self, why: &str) -> (LineOrigin, LogEntry) {
        let origin = if self.task.desired <= TaskState::Running { LineOrigin::Incomplete } else { LineOrigin::Notice };
        let text = format!("hoist: cannot read the log of {}.{}: {why}\n", self.task.service_name, self.task.slot);
        (origin, LogEntry { time: self.state.now(), stream: StreamKind::Stderr, line: text.into() })
    }
}
