//! `/hoist/v1/node`: the condition and the load of a node, which the leader asks for.

use std::{collections::BTreeMap, time::Duration};

use axum::{
    Json,
    extract::{Request, State},
};
use bytes::Bytes;
use futures_util::future::join_all;
use hoist_proto::spec::{CpuReading, Node, NodeCondition};

use super::node_call::{NodeCall, call_node};
use crate::{
    ApiState,
    body::JsonBody,
    error::ApiError,
    proxy::fetch::{self, NodeRequestError},
};

/// A reading that takes longer is outdated.
const CPU_REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// `GET /hoist/v1/node/condition`
pub async fn condition(State(state): State<ApiState>) -> Json<NodeCondition> {
    let disk = rustix::fs::statvfs(&state.facts().data_root).ok();
    let (disk_free, disk_total) =
        disk.map_or((0, 0), |disk| (disk.f_bavail * disk.f_frsize, disk.f_blocks * disk.f_frsize));

    let data_paths = state.engine.networks().test_data_paths().await;
    let encrypts_in_user_space = state.engine.networks().encrypts_in_user_space().await;
    Json(NodeCondition { disk_free, disk_total, data_paths, encrypts_in_user_space })
}

/// `POST /hoist/v1/node/cpu`: the CPU time of those of the containers that are running.
pub async fn cpu(
    State(state): State<ApiState>,
    JsonBody(ids): JsonBody<Vec<String>>,
) -> Json<BTreeMap<String, CpuReading>> {
    let read = async |id: String| {
        let stats = state.engine.stats(&id).await.ok()??;
        Some((id, CpuReading { nanos: stats.cgroup.cpu.usage, at: stats.read }))
    };
    Json(join_all(ids.into_iter().map(read)).await.into_iter().flatten().collect())
}

struct ReadCondition;

impl NodeCall for ReadCondition {
    type Answer = NodeCondition;
    const TIMEOUT: Option<Duration> = Some(fetch::NODE_REQUEST_TIMEOUT);

    fn into_request(self) -> Result<Request, NodeRequestError> {
        fetch::get_request("/hoist/v1/node/condition")
    }

    async fn answer(self, state: &ApiState) -> Result<Self::Answer, ApiError> {
        Ok(condition(State(state.clone())).await.0)
    }
}

struct ReadCpu {
    containers: Vec<String>,
}

impl NodeCall for ReadCpu {
    type Answer = BTreeMap<String, CpuReading>;
    const TIMEOUT: Option<Duration> = Some(CPU_REQUEST_TIMEOUT);

    fn into_request(self) -> Result<Request, NodeRequestError> {
        fetch::post_request("/hoist/v1/node/cpu", &self.containers)
    }

    async fn answer(self, state: &ApiState) -> Result<Self::Answer, ApiError> {
        Ok(cpu(State(state.clone()), JsonBody(self.containers)).await.0)
    }
}

/// Returns the condition of any node, if it answers.
#[hoist_toolbox::boxed]
pub async fn condition_of(state: &ApiState, node: &Node) -> Option<NodeCondition> {
    call_node(state, node, ReadCondition).await.ok()
}

/// Returns the CPU time of containers on any node; nothing if it does not answer.
#[hoist_toolbox::boxed]
pub async fn cpu_of(state: &ApiState, node: &Node, containers: Vec<String>) -> BTreeMap<String, CpuReading> {
    call_node(state, node, ReadCpu { containers }).await.unwrap_or_default()
}

/// Returns another node's answer to a `GET`.
///
/// # Errors
/// Says why there is none.
#[hoist_toolbox::boxed]
pub async fn read_from_node(state: &ApiState, node: &Node, path: &str) -> Result<Bytes, ApiError> {
    fetch::bytes(state, node, path)
        .await
        .map_err(|why| ApiError::unavailable(format!("node {}: {why}", node.display_name())))
}
