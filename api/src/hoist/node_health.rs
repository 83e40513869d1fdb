//! `/hoist/v1/node/health` and `/hoist/v1/node/directory`: how the leader finds out whether a node is fit for jobs.

use std::time::Duration;

use axum::{
    Json,
    extract::{Request, State},
};
use hoist_engine::node_health::{check_disk, examine_directory, run_script};
use hoist_proto::spec::{DirectoryState, HealthQuery, JobDirectory, NodeFault, NodeFaultSource};

use super::node_call::NodeCall;
use crate::{
    ApiState,
    body::JsonBody,
    error::ApiError,
    proxy::fetch::{self, NodeRequestError},
};

/// `POST /hoist/v1/node/health`
pub async fn check(State(state): State<ApiState>, JsonBody(query): JsonBody<HealthQuery>) -> Json<Option<NodeFault>> {
    for check in &query.checks {
        if let Err(fault) = run_script(check, NodeFaultSource::HealthCheck).await {
            return Json(Some(fault));
        }
    }
    Json(check_disk(state.engine.data_root(), query.was_full).err())
}

/// `POST /hoist/v1/node/directory`
pub async fn examine(
    State(state): State<ApiState>,
    JsonBody(directory): JsonBody<JobDirectory>,
) -> Json<DirectoryState> {
    Json(examine_directory(state.engine.data_root(), &directory).await)
}

impl NodeCall for HealthQuery {
    type Answer = Option<NodeFault>;
    /// The caller derives its deadline from those of the checks.
    const TIMEOUT: Option<Duration> = None;

    fn into_request(self) -> Result<Request, NodeRequestError> {
        fetch::post_request("/hoist/v1/node/health", &self)
    }

    async fn answer(self, state: &ApiState) -> Result<Self::Answer, ApiError> {
        Ok(check(State(state.clone()), JsonBody(self)).await.0)
    }
}

impl NodeCall for JobDirectory {
    type Answer = DirectoryState;
    const TIMEOUT: Option<Duration> = Some(Duration::from_secs(20));

    fn into_request(self) -> Result<Request, NodeRequestError> {
        fetch::post_request("/hoist/v1/node/directory", &self)
    }

    async fn answer(self, state: &ApiState) -> Result<Self::Answer, ApiError> {
        Ok(examine(State(state.clone()), JsonBody(self)).await.0)
    }
}
