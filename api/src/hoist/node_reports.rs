//! `/hoist/v1/node`: the condition and the load of a node, which the leader asks for.

use std::{collections::BTreeMap, time::Duration};

use axum::{Json, extract::State as With};
use bytes::Bytes;
use futures_util::future::join_all;
use hoist_proto::spec::{CpuReading, Node, NodeCondition};

use crate::{ApiState, body::JsonBody, error::ApiError, proxy::fetch};

/// A reading that takes longer is outdated.
const CPU_REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// `GET /hoist/v1/node/condition`
pub async fn condition(With(state): With<ApiState>) -> Json<NodeCondition> {
    let disk = rustix::fs::statvfs(&state.facts().data_root).ok();
    let (disk_free, disk_total) =
        disk.map_or((0, 0), |disk| (disk.f_bavail * disk.f_frsize, disk.f_blocks * disk.f_frsize));
    Json(NodeCondition { disk_free, disk_total, data_paths: state.engine.networks().test_data_paths().await })
}

/// `POST /hoist/v1/node/cpu`: the CPU time of those of the containers that are running.
pub async fn cpu(
    With(state): With<ApiState>,
    JsonBody(ids): JsonBody<Vec<String>>,
) -> Json<BTreeMap<String, CpuReading>> {
    let read = async |id: String| {
        let stats = state.engine.stats(&id).await.ok()??;
        Some((id, CpuReading { nanos: stats.cgroup.cpu.usage, at: stats.read }))
    };
    Json(join_all(ids.into_iter().map(read)).await.into_iter().flatten().collect())
}

pub(super) fn is_own(state: &ApiState, node: &Node) -> bool {
    state.member.node().as_ref() == Some(&node.id)
}

/// Returns the condition of any node, if it answers.
#[hoist_toolbox::boxed]
pub async fn condition_of(state: &ApiState, node: &Node) -> Option<NodeCondition> {
    if is_own(state, node) {
        return Some(condition(With(state.clone())).await.0);
    }
    fetch::json(state, node, "/hoist/v1/node/condition").await.ok()
}

/// Returns the CPU time of containers on any node; nothing if it does not answer.
#[hoist_toolbox::boxed]
pub async fn cpu_of(state: &ApiState, node: &Node, ids: Vec<String>) -> BTreeMap<String, CpuReading> {
    if is_own(state, node) {
        return cpu(With(state.clone()), JsonBody(ids)).await.0;
    }
    let asked = tokio::time::timeout(CPU_REQUEST_TIMEOUT, fetch::post(state, node, "/hoist/v1/node/cpu", &ids));
    asked.await.ok().and_then(Result::ok).unwrap_or_default()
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
