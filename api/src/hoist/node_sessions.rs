//! `/hoist/v1/node/sessions`: what the leader asks of the nodes on which sessions run, or have run.

use std::{os::fd::AsFd, time::Duration};

use axum::{
    Json,
    body::Body,
    extract::{Path, Request, State},
};
use hoist_engine::{ErrorKind, ExecSpec};
use hoist_image::archive::{ArchiveOptions, archive};
use hoist_proto::spec::{Node, SessionActivity, SessionQuery, SessionReading, SessionSpec};
use tokio_util::io::SyncIoBridge;

use super::{
    node_call::{NodeCall, is_own, lost},
    volume_steps::{body_of, failure},
};
use crate::{
    ApiState,
    body::JsonBody,
    docker::images::reader,
    error::ApiError,
    params::QueryParams,
    proxy::fetch::{self, NodeRequestError},
};

const QUERY_PATH: &str = "/hoist/v1/node/sessions";
/// Enough to measure millions of files.
const QUERY_TIMEOUT: Duration = Duration::from_mins(5);

/// `POST /hoist/v1/node/sessions`
pub async fn query(
    State(state): State<ApiState>,
    JsonBody(query): JsonBody<SessionQuery>,
) -> Result<Json<SessionReading>, ApiError> {
    let (engine, id) = (&state.engine, &query.container);
    let stats = match engine.stats(id).await {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            state.input_meters.watch(id, false);
            return Ok(Json(SessionReading { activity: None, bytes: Some(0) }));
        }
        stats => stats?,
    };
    let (inputs, traffic_bytes) = state.input_meters.watch(id, stats.is_some()).read();
    let activity = stats.map(|stats| SessionActivity {
        inputs,
        traffic_bytes: traffic_bytes + stats.networks.values().map(|one| one.rx_bytes + one.tx_bytes).sum::<u64>(),
        cpu_nanos: stats.cgroup.cpu.usage,
        device_busy_millis: engine.devices().usage_of(id).busy_millis,
    });
    if let Some(text) = query.warning {
        let spec = ExecSpec { command: vec![SessionSpec::HELPER.into(), "warn".into(), text], ..ExecSpec::default() };
        engine.exec_start(engine.exec_create(id, spec).await?.as_str(), None).await?;
    }
    let bytes = if query.measure { Some(engine.size(id).await?.0) } else { None };
    Ok(Json(SessionReading { activity, bytes }))
}

/// `GET /hoist/v1/node/sessions/{id}`: the own files of a stopped container, as a layer.
pub async fn send_files(State(state): State<ApiState>, Path(id): Path<String>) -> Result<Body, ApiError> {
    let (dir, mount_points) = state.engine.stopped_files(&id).await?;
    Ok(body_of(move |stream| {
        let root = fs_err::File::open(dir).map_err(failure)?;
        let left_out = mount_points.into_iter().map(String::into_bytes).collect();
        let options = ArchiveOptions { whiteouts: true, keeps_holes: true, left_out, ..ArchiveOptions::default() };
        archive(root.file().as_fd(), std::path::Path::new(""), &options, stream).map(drop).map_err(failure)
    }))
}

/// `PUT /hoist/v1/node/sessions/{id}`: gives a new container the layer in the body, or that of the container `from`.
pub async fn receive_files(
    State(state): State<ApiState>,
    Path(id): Path<String>,
    params: QueryParams,
    body: Body,
) -> Result<(), ApiError> {
    let layer = match params.text("from") {
        Some(from) => send_files(State(state.clone()), Path(from.to_owned())).await?,
        None => body,
    };
    replace_files(&state, &id, layer).await
}

async fn replace_files(state: &ApiState, id: &str, layer: Body) -> Result<(), ApiError> {
    Ok(state.engine.replace_files(id, SyncIoBridge::new(reader(layer))).await?)
}

fn unavailable(node: &Node, why: NodeRequestError) -> ApiError {
    ApiError::unavailable(format!("node {}: {why}", node.display_name()))
}

impl NodeCall for SessionQuery {
    type Answer = SessionReading;
    const TIMEOUT: Option<Duration> = Some(QUERY_TIMEOUT);

    fn into_request(self) -> Result<Request, NodeRequestError> {
        fetch::post_request(QUERY_PATH, &self)
    }

    async fn answer(self, state: &ApiState) -> Result<Self::Answer, ApiError> {
        Ok(query(State(state.clone()), JsonBody(self)).await?.0)
    }
}

/// Copies the files of a stopped container into a new one, on any nodes. The source is not changed.
///
/// # Errors
/// Says which node has failed, and why.
#[hoist_toolbox::boxed]
pub async fn copy_session_files(state: &ApiState, from: (&Node, &str), to: (&Node, &str)) -> Result<(), ApiError> {
    let loss = tokio::select! {
        copied = copy_files(state, from, to) => return copied,
        loss = lost(state, from.0) => loss,
        loss = lost(state, to.0) => loss,
    };
    Err(ApiError::unavailable(loss.to_string()))
}

async fn copy_files(state: &ApiState, from: (&Node, &str), to: (&Node, &str)) -> Result<(), ApiError> {
    let ((source, old), (target, new)) = (from, to);
    let (layer, query) = if is_own(state, source) {
        (send_files(State(state.clone()), Path(old.to_owned())).await?, String::new())
    } else if source.id == target.id {
        (Body::empty(), format!("?from={old}"))
    } else {
        let request = Request::get(format!("{QUERY_PATH}/{old}")).body(Body::empty()).map_err(failure)?;
        (fetch::exchange(state, source, request).await.map_err(|why| unavailable(source, why))?, String::new())
    };
    if is_own(state, target) {
        return replace_files(state, new, layer).await;
    }
    let request = Request::put(format!("{QUERY_PATH}/{new}{query}")).body(layer).map_err(failure)?;
    fetch::exchange(state, target, request).await.map(drop).map_err(|why| unavailable(target, why))
}
