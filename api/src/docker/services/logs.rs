//! `GET /services/{id}/logs` and `GET /tasks/{id}/logs`: the output of tasks' containers.

use std::{collections::BTreeSet, io, sync::Arc};

use axum::{
    body::Body,
    extract::{Path, State as With},
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use bytes::BytesMut;
use futures_util::{
    StreamExt,
    stream::{self as streams, BoxStream, SelectAll},
};
use hoist_engine::{LogEntry, LogOptions, StreamKind};
use hoist_manager::control::ControlApi;
use hoist_proto::{
    id::{ServiceId, TaskId},
    spec::{ProjectEvent, Task},
};

use super::remote_log;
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
    With(state): With<ApiState>,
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
    With(state): With<ApiState>,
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
    let asked =
        ServiceLogRequest { of, options, timestamps: params.flag("timestamps"), details: params.flag("details") };
    let follow = asked.options.follow;
    let control = state.control()?;
    let body = async_stream::stream! {
        // Subscribe before listing the tasks, so that none is missed in between.
        let mut events = control.events();
        let mut known = BTreeSet::new();
        let mut sources = Vec::new();
        for task in asked.tasks(&control) {
            if let Some(source) = asked.open(&state, &task, &mut known).await {
                sources.push(source);
            }
        }
        if !follow {
            let mut lines = MergedLogs::new(sources).await;
            while let Some((form, line)) = lines.next().await {
                yield put(&form, line, tty);
            }
            return;
        }
        let mut all: SelectAll<_> = sources.into_iter().map(|source| source.lines()).collect();
        loop {
            tokio::select! {
                Some((form, line)) = all.next(), if !all.is_empty() => yield put(&form, line, tty),
                event = events.next() => match event {
                    Some(ProjectEvent::Task { task, .. }) => {
                        let task = control.task(&task).ok().filter(|task| asked.wants(task));
                        if let Some(task) = task
                            && let Some(source) = asked.open(&state, &task, &mut known).await
                        {
                            all.push(source.lines());
                        }
                    }
                    Some(_) => {}
                    None => return,
                },
                () = state.stop.cancelled() => return,
            }
        }
    };
    Ok(([(header::CONTENT_TYPE, stream::content_type(tty, version))], Body::from_stream(body)).into_response())
}

fn put(form: &LogLineFormat, line: io::Result<LogEntry>, tty: bool) -> io::Result<bytes::Bytes> {
    let entry = line?;
    let mut out = BytesMut::new();
    form.put(&mut out, &entry, tty);
    Ok(out.freeze())
}

/// The parameters of the request.
struct ServiceLogRequest {
    of: LogTarget,
    options: LogOptions,
    timestamps: bool,
    details: bool,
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
    async fn open(&self, state: &ApiState, task: &Task, known: &mut BTreeSet<TaskId>) -> Option<TaskLogSource> {
        let status = &task.status;
        let container =
            if self.options.follow { status.followable_container() } else { status.container_id.as_deref() };
        let container = container.filter(|_| !known.contains(&task.id))?;

        let lines = match (state.engine.logs(container, self.options.clone()).await, &task.node) {
            (Ok(lines), _) => lines.map(|line| line.map_err(io::Error::other)).boxed(),
            (Err(_), None) => return None,
            (Err(_), Some(node)) => {
                let tty = task.spec.container.tty;
                match remote_log::lines(state, node, container, &self.options, tty).await {
                    Ok(lines) => lines,
                    // The container was removed with its log.
                    Err(error) if error.status == StatusCode::NOT_FOUND => return None,
                    Err(error) => streams::iter([Ok(unread(state, task, &error))]).boxed(),
                }
            }
        };
        known.insert(task.id.clone());
        let details = self.details.then(|| {
            let node = task.node.as_ref().map(ToString::to_string).unwrap_or_default();
            format!(
                "com.docker.swarm.node.id={node},com.docker.swarm.service.id={},com.docker.swarm.task.id={}",
                task.service, task.id
            )
        });
        Some(TaskLogSource { form: Arc::new(LogLineFormat { timestamps: self.timestamps, details }), lines })
    }
}

/// Returns a line that reports the missing log of a task.
fn unread(state: &ApiState, task: &Task, error: &ApiError) -> LogEntry {
    let text = format!("hoist: cannot read the log of {}.{}: {}\n", task.service_name, task.slot, error.message);
    LogEntry { time: state.now(), stream: StreamKind::Stderr, line: text.into() }
}

/// The log of one container, and the format of its lines.
struct TaskLogSource {
    form: Arc<LogLineFormat>,
    lines: BoxStream<'static, io::Result<LogEntry>>,
}

type TaskLogLine = (Arc<LogLineFormat>, io::Result<LogEntry>);

impl TaskLogSource {
    fn lines(self) -> impl futures_util::Stream<Item = TaskLogLine> + Send + Unpin {
        let form = self.form;
        self.lines.map(move |line| (form.clone(), line))
    }
}

/// Finite logs, merged by time.
struct MergedLogs {
    sources: Vec<(TaskLogSource, Option<io::Result<LogEntry>>)>,
}

impl MergedLogs {
    async fn new(all: Vec<TaskLogSource>) -> Self {
        let mut sources = Vec::new();
        for mut source in all {
            let first = StreamExt::next(&mut source.lines).await;
            sources.push((source, first));
        }
        Self { sources }
    }

    async fn next(&mut self) -> Option<TaskLogLine> {
        let time =
            |line: &Option<io::Result<LogEntry>>| line.as_ref().and_then(|line| line.as_ref().ok()).map(|l| l.time);
        let ready = self.sources.iter_mut().filter(|(_, line)| line.is_some());
        let (source, line) = ready.min_by_key(|(_, line)| time(line))?;
        let taken = line.take()?;
        *line = StreamExt::next(&mut source.lines).await;
        Some((source.form.clone(), taken))
    }
}
