//! Has the target of a move fetch its passes from the source, so that the data does not pass through the leader.

use std::time::Duration;

use axum::{
    Json,
    extract::{Request, State},
};
use hoist_cluster::{PassSource, VolumePass};
use hoist_proto::{
    id::NodeId,
    spec::{Node, VolumeStepError},
};
use hoist_toolbox::chain;
use serde::{Deserialize, Serialize};

use super::node_call::{NodeCall, call_node, lost};
use crate::{
    ApiState,
    body::JsonBody,
    error::ApiError,
    proxy::fetch::{self, NodeRequestError},
};

const PROGRESS_INTERVAL: Duration = Duration::from_millis(400);

/// What the leader asks of the two nodes. The answer is a number of bytes.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DirectPassStep {
    /// Fails unless the target can fetch from the source.
    CheckSource {
        source: PassSource,
    },
    /// Lets the target, and no other node, fetch one pass.
    Offer {
        pass: VolumePass,
        target: NodeId,
    },
    Fetch {
        pass: VolumePass,
        source: PassSource,
    },
    /// Returns how much the target has of the present pass.
    CountFetched {
        move_id: String,
    },
}

/// The volume's name in the path, and the step.
struct DirectPassCall<'a>(&'a str, DirectPassStep);

impl NodeCall for DirectPassCall<'_> {
    type Answer = u64;
    const TIMEOUT: Option<Duration> = None;

    fn into_request(self) -> Result<Request, NodeRequestError> {
        fetch::post_request(&format!("/hoist/v1/volumes/{}/pass", self.0), &self.1)
    }

    async fn answer(self, state: &ApiState) -> Result<u64, ApiError> {
        Ok(step(State(state.clone()), JsonBody(self.1)).await?.0)
    }
}

/// `POST /hoist/v1/volumes/{name}/pass`
pub async fn step(
    State(state): State<ApiState>,
    JsonBody(step): JsonBody<DirectPassStep>,
) -> Result<Json<u64>, ApiError> {
    let store = state.engine.volumes();
    let failed = |error| ApiError::internal(chain(&error));

    Ok(Json(match step {
        DirectPassStep::CheckSource { source } => {
            state.member.check_pass_source(&source).await.map(|()| 0).map_err(failed)?
        }
        DirectPassStep::Offer { pass, target } => {
            store.offer_pass(&pass.move_id, &pass.volume, pass.is_first, target).map(|()| 0)?
        }
        DirectPassStep::Fetch { pass, source } => state.member.fetch_pass(&source, pass).await.map_err(failed)?,
        DirectPassStep::CountFetched { move_id } => store.fetched_bytes(&move_id),
    }))
}

fn as_source(node: &Node) -> PassSource {
    PassSource { node: node.id.clone(), address: node.address.clone() }
}

/// Returns false if a node is older than 0.16, or a firewall is between the two.
pub(super) async fn is_possible(state: &ApiState, source: &Node, target: &Node, volume: &str) -> bool {
    let check = DirectPassStep::CheckSource { source: as_source(source) };
    let checked = call_node(state, target, DirectPassCall(volume, check)).await;

    if let Err(error) = &checked {
        tracing::info!(volume, error = chain(error), "the data of a move passes through the leader");
    }
    checked.is_ok()
}

/// `count` gets the number of bytes that have arrived since it was last called.
pub(super) async fn copy(
    state: &ApiState,
    source: &Node,
    target: &Node,
    pass: VolumePass,
    count: impl Fn(usize),
) -> Result<(), VolumeStepError> {
    let ask = |node, step| call_node(state, node, DirectPassCall(&pass.volume, step));
    ask(source, DirectPassStep::Offer { pass: pass.clone(), target: target.id.clone() }).await?;

    let mut counted = 0;
    let watching = async {
        loop {
            tokio::time::sleep(PROGRESS_INTERVAL).await;
            let bytes = ask(target, DirectPassStep::CountFetched { move_id: pass.move_id.clone() }).await.unwrap_or(0);
            count(bytes.saturating_sub(counted) as usize);
            counted = counted.max(bytes);
        }
    };
    let total = tokio::select! {
        fetched = ask(target, DirectPassStep::Fetch { pass: pass.clone(), source: as_source(source) }) => fetched?,
        error = lost(state, source) => return Err(error),
        never = watching => never,
    };

    count(total.saturating_sub(counted) as usize);
    Ok(())
}
