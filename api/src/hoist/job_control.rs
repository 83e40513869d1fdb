//! Requests that interrupt jobs without ending them: suspension, holds and signals.

use axum::{
    Json,
    extract::{Path, State},
    http::StatusCode,
};
use hoist_engine::JobSignalTarget;

use crate::{ApiState, client_identity::ClientIdentity, error::ApiError, params::QueryParams};

/// The labels of the jobs that a request has changed.
type ChangedJobs = Result<Json<Vec<String>>, ApiError>;

/// `POST /hoist/v1/jobs/{name}/suspend`.
pub async fn suspend(State(state): State<ApiState>, peer: ClientIdentity, Path(name): Path<String>) -> ChangedJobs {
    Ok(Json(state.control()?.suspend_jobs(peer.caller(), &name).await?))
}

/// `POST /hoist/v1/jobs/{name}/resume`.
pub async fn resume(State(state): State<ApiState>, peer: ClientIdentity, Path(name): Path<String>) -> ChangedJobs {
    Ok(Json(state.control()?.resume_jobs(peer.caller(), &name).await?))
}

/// `POST /hoist/v1/jobs/{name}/requeue-hold`.
pub async fn requeue_hold(
    State(state): State<ApiState>,
    peer: ClientIdentity,
    Path(name): Path<String>,
) -> ChangedJobs {
    Ok(Json(state.control()?.requeue_and_hold_jobs(peer.caller(), &name).await?))
}

/// `POST /hoist/v1/containers/{id}/signal?signal=NAME&to=programs|script|all`.
pub async fn signal(
    State(state): State<ApiState>,
    Path(id): Path<String>,
    params: QueryParams,
) -> Result<StatusCode, ApiError> {
    let signal = params.text("signal").ok_or_else(|| ApiError::bad_request("missing parameter: signal"))?;
    let target = match params.text("to") {
        None | Some("programs") => JobSignalTarget::Programs,
        Some("script") => JobSignalTarget::Script,
        Some("all") => JobSignalTarget::All,
        Some(other) => {
            return Err(ApiError::bad_request(format!("invalid to={other:?}: expected programs, script or all")));
        }
    };

    state.engine.signal_job(&id, signal, target).await?;
    Ok(StatusCode::NO_CONTENT)
}
