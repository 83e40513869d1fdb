//! `GET /services/{id}/logs` and `GET /tasks/{id}/logs`: the output of tasks' containers.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
};

use axum::{
    body::Body,
    extract::{Path, State},
    http::header,
    response::{IntoResponse, Response},
};
use bytes::{Bytes, BytesMut};
use futures_util::{
    StreamExt,
    future::join_all,
    stream::{BoxStream, SelectAll},
};
use hoist_docker::log_position::{INCOMPLETE_DETAIL, NOTICE_DETAIL};
use hoist_engine::LogOptions;
use hoist_manager::control::ControlApi;
use hoist_proto::{
    clock::Timestamp,
    id::{ServiceId, TaskId},
    spec::{ProjectEvent, Task},
};

use super::task_log::{LineOrigin, SharedPosition, TaskLog};
use crate::{
    ApiState,
    docker::{
        containers::logs::{LogLineFormat, tail},
        swarm,
    },
    error::ApiError,
    params::QueryParams,
    stream,
    version::ApiVersion,
};

/// The service or task whose logs are requested.
#[derive(Debug, Clone)]
enum LogTarget {
    Service(ServiceId),
    Task(TaskId),
}

pub async fn of_service(
    State(state): State<ApiState>,
    Path(id): Path<String>,
    version: ApiVersion,
    params: QueryParams,
) -> Result<Response, ApiError> {
    swarm::require_manager(&state)?;
    let service = state.control()?.service(&id)?;
    let tty = service.spec.task.container.tty;
    logs(state, LogTarget::Service(service.id.clone()), tty, version, &params)
}

pub async fn of_task(
    State(state): State<ApiState>,
    Path(id): Path<String>,
    version: ApiVersion,
    params: QueryParams,
) -> Result<Response, ApiError> {
    swarm::require_manager(&state)?;
    let task = state.control()?.task(&id)?;
    logs(state, LogTarget::Task(task.id.clone()), task.spec.container.tty, version, &params)
}

fn logs(
    state: ApiState,
    of: LogTarget,
    tty: bool,
    version: ApiVersion,
    params: &QueryParams,
) -> Result<Response, ApiError> {
    let now = state.now();
    let options = LogOptions {
        stdout: params.flag("stdout"),
        stderr: params.flag("stderr"),
        follow: params.flag("follow"),
        since: params.timestamp("since", now)?,
        until: None,
        tail: tail(params)?,
    };
    if !options.stdout && !options.stderr {
        return Err(ApiError::bad_request("Bad parameters: you must choose at least one stream"));
    }

    let framed = params.flag("framed");
    let tty = tty && !framed;
    let mut asked = ServiceLogRequest {
        of,
        options,
        timestamps: params.flag("timestamps"),
        details: params.flag("details"),
        framed,
        tty,
        opened: BTreeSet::new(),
        positions: BTreeMap::new(),
    };
    let control = state.control()?;

    let body = async_stream::stream! {
        // Subscribe before listing the tasks, so that none is missed in between.
        let mut events = control.events();
        let mut tasks = match &asked.of {
            LogTarget::Service(id) => crate::log_history::taken_back_tasks(&state, id).await,
            LogTarget::Task(_) => Vec::new(),
        };
        tasks.extend(asked.tasks(&control));
        let sources: Vec<_> = tasks.iter().filter_map(|task| asked.open(&state, task)).collect();

        if !asked.options.follow {
            let mut lines = MergedLogs::new(sources).await;
            while let Some(line) = lines.next().await {
                yield Ok(line);
            }
            return;
        }

        // All lines of the tasks that start from now on are new.
        asked.options.tail = None;
        let mut all = SelectAll::from_iter(sources);
        loop {
            tokio::select! {
                Some((_, line)) = all.next(), if !all.is_empty() => yield Ok(line),
                event = events.next() => match event {
                    Some(ProjectEvent::Task { task, .. }) => {
                        let task = control.task(&task).ok().filter(|task| asked.wants(task));
                        all.extend(task.and_then(|task| asked.open(&state, &task)));
                    }
                    Some(_) => {}
                    None => break,
                },
                () = state.stop.cancelled() => break,
            }
        }
        // Clients must not take this for the end of the log.
        yield Err(io::Error::other("this manager is stopping"));
    };
    Ok(([(header::CONTENT_TYPE, stream::content_type(tty, version))], Body::from_stream(body)).into_response())
}

/// The parameters of the request, and the logs that it has opened.
struct ServiceLogRequest {
    of: LogTarget,
    options: LogOptions,
    timestamps: bool,
    details: bool,
    /// Whether the client keeps its own positions, for which it needs the origin of each line.
    framed: bool,
    tty: bool,
    opened: BTreeSet<TaskId>,
    positions: BTreeMap<String, SharedPosition>,
}

impl ServiceLogRequest {
    fn wants(&self, task: &Task) -> bool {
        match &self.of {
            LogTarget::Service(id) => task.service == *id,
            LogTarget::Task(id) => task.id == *id,
        }
    }

    fn tasks(&self, control: &ControlApi) -> Vec<Arc<Task>> {
        let mut tasks = match &self.of {
            LogTarget::Service(id) => control.tasks_of(id),
            LogTarget::Task(id) => control.task(id.as_str()).into_iter().map(Arc::new).collect(),
        };
        // Successive tasks of a compose service may have used the same container; its log belongs to the last one.
        tasks.sort_by_key(|task| std::cmp::Reverse(task.meta.created));
        let mut containers = BTreeSet::new();
        tasks.retain(|task| task.status.container_id.clone().is_none_or(|id| containers.insert(id)));
        tasks.reverse();
        tasks
    }

    /// Opens the log of a task's container, unless it is already open or does not exist.
    fn open(&mut self, state: &ApiState, task: &Task) -> Option<FormattedLog> {
        let status = &task.status;
        let container =
            if self.options.follow { status.followable_container() } else { status.container_id.as_deref() };
        let container = container.filter(|_| self.opened.insert(task.id.clone()))?.to_owned();
        // Logs of one container take turns, which a merge could not wait for.
        if !self.options.follow && self.positions.contains_key(&container) {
            return None;
        }

        let output = self.format(task, &format!("hoist.container={container}"));
        let notice = self.format(task, NOTICE_DETAIL);
        let incomplete = self.format(task, INCOMPLETE_DETAIL);
        let tty = self.tty;

        let position = self.positions.entry(container.clone()).or_default().clone();
        let log = TaskLog { state: state.clone(), task: task.clone(), container, options: self.options.clone() };
        let lines = log.lines(position).map(move |(origin, entry)| {
            let format = match origin {
                LineOrigin::Container => &output,
                LineOrigin::Notice => &notice,
                LineOrigin::Incomplete => &incomplete,
            };
            let mut line = BytesMut::new();
            format.put(&mut line, &entry, tty);
            (entry.time, line.freeze())
        });
        Some(lines.boxed())
    }

    fn format(&self, task: &Task, origin: &str) -> LogLineFormat {
        let details = self.details.then(|| {
            let node = task.node.as_ref().map(ToString::to_string).unwrap_or_default();
            let origin = if self.framed { format!(",{origin}") } else { String::new() };
            format!(
                "com.docker.swarm.node.id={node},com.docker.swarm.service.id={},com.docker.swarm.task.id={}{origin}",
                task.service, task.id
            )
        });
        LogLineFormat { timestamps: self.timestamps, details }
    }
}

/// The lines of one task as they are sent, each with its time.
type FormattedLog = BoxStream<'static, (Timestamp, Bytes)>;

/// Finite logs, merged by time.
struct MergedLogs {
    sources: Vec<(FormattedLog, Option<(Timestamp, Bytes)>)>,
}

impl MergedLogs {
    async fn new(mut all: Vec<FormattedLog>) -> Self {
        // Nodes that do not answer are waited for together.
        let reads: Vec<_> = all.iter_mut().map(StreamExt::next).collect();
        let first_lines = join_all(reads).await;
        Self { sources: all.into_iter().zip(first_lines).collect() }
    }

    async fn next(&mut self) -> Option<Bytes> {
        let ready = self.sources.iter_mut().filter(|(_, line)| line.is_some());
        let (source, line) = ready.min_by_key(|(_, line)| line.as_ref().map(|(time, _)| *time))?;
        let (_, taken) = line.take()?;
        *line = source.next().await;
        Some(taken)
    }
}
