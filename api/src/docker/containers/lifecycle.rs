//! Starts, stops, signals, pauses, renames, removes and prunes containers.

use std::time::Duration;

use axum::{
    Json,
    extract::{Path, State},
    http::{HeaderMap, StatusCode},
};
use hoist_engine::{
    ContainerListOptions, ContainerRemoveOptions, EngineError, PruneOptions, StopOptions, StopTimeout, TerminalSize,
};
use hoist_proto::spec::Claim;
use hoist_toolbox::{CleanUp, blocking};

use crate::{
    ApiState,
    docker::compose_client::hook_runner,
    dto::container::ContainersPruned,
    error::ApiError,
    params::{QUEUED_FLAG, QueryParams},
    version::ApiVersion,
};

type StatusResult = Result<StatusCode, ApiError>;

async fn check_place_in_queue(state: &ApiState, id: &str, params: &QueryParams) -> Result<(), ApiError> {
    if params.raw(QUEUED_FLAG).is_none() || state.engine.inspect(id).await?.state.status.is_up() {
        return Ok(());
    }

    Err(ApiError::conflict("the container has given up its GPUs or its turn in the queue: use \"hoist compose start\""))
}

pub async fn start(
    State(state): State<ApiState>,
    Path(id): Path<String>,
    headers: HeaderMap,
    params: QueryParams,
) -> StatusResult {
    super::attach::detach_keys(&params)?;
    check_place_in_queue(&state, &id, &params).await?;

    let dir = params.text("checkpoint-dir");
    if let Some(checkpoint) = params.text("checkpoint") {
        state.engine.restore(&id, checkpoint, dir.map(AsRef::as_ref)).await?;
        return Ok(StatusCode::NO_CONTENT);
    }
    if dir.is_some() {
        return Err(ApiError::bad_request("checkpoint-dir requires checkpoint"));
    }
    if let Err(err) = state.engine.start_with(&id, hook_runner(&headers)).await {
        // An auto-remove container is also removed if it cannot start, which notifies waiting clients.
        let cannot_run = matches!(err, EngineError::Start { .. });
        if cannot_run && state.engine.inspect(&id).await.is_ok_and(|container| container.spec.auto_remove) {
            state
                .engine
                .remove(&id, ContainerRemoveOptions { force: true, volumes: true })
                .await
                .or_warn("remove a container that could not start", &id);
        }
        return Err(err.into());
    }

    super::replicas::note_start(&state, &id).await;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn stop(
    State(state): State<ApiState>,
    Path(id): Path<String>,
    version: ApiVersion,
    headers: HeaderMap,
    params: QueryParams,
) -> StatusResult {
    state.engine.stop(&id, stop_options(version, &headers, &params)?).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn restart(
    State(state): State<ApiState>,
    Path(id): Path<String>,
    version: ApiVersion,
    headers: HeaderMap,
    params: QueryParams,
) -> StatusResult {
    check_place_in_queue(&state, &id, &params).await?;
    let was_up = state.engine.inspect(&id).await?.state.status.is_up();

    state.engine.restart(&id, stop_options(version, &headers, &params)?).await?;
    if !was_up {
        super::replicas::note_start(&state, &id).await;
    }
    Ok(StatusCode::NO_CONTENT)
}

/// Reads `t` in seconds, where -1 waits forever, and `signal`, which exists since version 1.42.
fn stop_options(version: ApiVersion, headers: &HeaderMap, params: &QueryParams) -> Result<StopOptions, ApiError> {
    let timeout = params.number::<i64>("t")?.map(|seconds| match u64::try_from(seconds) {
        Ok(seconds) => StopTimeout::After(Duration::from_secs(seconds)),
        Err(_) => StopTimeout::Never,
    });
    let signal = params.text("signal").filter(|_| version >= ApiVersion(1, 42)).map(str::to_owned);
    Ok(StopOptions { signal, timeout, hooks: hook_runner(headers) })
}

pub async fn kill(State(state): State<ApiState>, Path(id): Path<String>, params: QueryParams) -> StatusResult {
    state.engine.kill(&id, params.text("signal")).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn pause(State(state): State<ApiState>, Path(id): Path<String>) -> StatusResult {
    state.engine.pause(&id).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn unpause(State(state): State<ApiState>, Path(id): Path<String>) -> StatusResult {
    state.engine.unpause(&id).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn rename(State(state): State<ApiState>, Path(id): Path<String>, params: QueryParams) -> StatusResult {
    let name = params.text("name").ok_or_else(|| ApiError::bad_request("missing parameter: name"))?;
    state.engine.rename(&id, name.strip_prefix('/').unwrap_or(name)).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn remove(State(state): State<ApiState>, Path(id): Path<String>, params: QueryParams) -> StatusResult {
    if params.flag("link") {
        state.engine.unlink(&id).await?;
        return Ok(StatusCode::NO_CONTENT);
    }
    let options = ContainerRemoveOptions { force: params.flag("force"), volumes: params.flag("v") };
    let claimant = state.engine.claimant(&id);
    state.engine.remove(&id, options).await?;
    if let Some(claimant) = claimant {
        note_removed_container(&state, claimant).await;
    }
    Ok(StatusCode::NO_CONTENT)
}

/// On a single machine, removing a service's container by name gives up its data, which can then be pruned as with Docker.
async fn note_removed_container(state: &ApiState, claimant: Claim) {
    if state.member.is_active() || state.engine.has_container_of(&claimant.owner) {
        return;
    }

    // Its container looks like any that has exited, but nobody has stopped the service.
    let service = state.control().ok().and_then(|control| control.service(&claimant.owner.service_name).ok());
    if service.is_some_and(|service| service.spec.is_asleep()) {
        return;
    }

    let volumes = state.engine.volumes().clone();
    blocking(move || volumes.end_claims("a user has removed its container", |claim, _| claim.owner == claimant.owner))
        .await;
}

pub async fn resize(State(state): State<ApiState>, Path(id): Path<String>, params: QueryParams) -> StatusResult {
    state.engine.resize(&id, terminal_size(&params)?).await?;
    Ok(StatusCode::OK)
}

/// Parses `h` and `w`.
pub fn terminal_size(params: &QueryParams) -> Result<TerminalSize, ApiError> {
    let number = |name: &str, what: &str| {
        let text = params.raw(name).unwrap_or_default();
        text.parse::<u16>().map_err(|_| {
            let reason = if text.parse::<i128>().is_ok() { "value out of range" } else { "invalid syntax" };
            let expected = format!("expected a number from 0 to {}", u16::MAX);
            ApiError::bad_request(format!("invalid resize {what} {text:?}: {reason}: {expected}"))
        })
    };
    Ok(TerminalSize { rows: number("h", "height")?, columns: number("w", "width")? })
}

pub async fn prune(State(state): State<ApiState>, params: QueryParams) -> Result<Json<ContainersPruned>, ApiError> {
    let filters = params.filters()?.only(&["label", "label!", "until"])?;
    let options = PruneOptions {
        until: filters.until(state.now())?,
        labels: filters.get("label").to_vec(),
        without_labels: filters.get("label!").to_vec(),
    };

    if let Some(control) = state.member.control() {
        let all = state.engine.list(ContainerListOptions { all: true, labels: Vec::new() }).await?;
        let interrupted = all.iter().filter(|container| container.state.interrupted && !container.state.status.is_up());
        control.await_reports_of_interrupted(&interrupted.map(|container| container.id.to_string()).collect()).await;
    }

    let report = state.engine.prune(options).await?;
    let removed: Vec<String> = report.removed.iter().map(ToString::to_string).collect();
    Ok(Json(ContainersPruned {
        containers_deleted: (!removed.is_empty()).then_some(removed),
        space_reclaimed: report.reclaimed,
    }))
}
