//! Tests the tunnels between one node and the others, before that node gets tasks.

use std::{collections::BTreeSet, net::IpAddr, time::Duration};

use axum::{
    Json,
    extract::{Path, State},
};
use hoist_proto::spec::{Availability, DataPath, DataPathState, Node, NodeState};
use tokio::time::Instant;

use super::node_reports::condition_of;
use crate::{ApiState, error::ApiError};

/// Nodes set up their tunnels only when a node has joined, and drop packets until then.
const TUNNEL_SETUP_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// `GET /hoist/v1/nodes/{id}/tunnels`: one result for each node to which this one has a tunnel.
///
/// An echo and its reply are separate UDP flows, so one result covers both directions.
pub async fn test(State(state): State<ApiState>, Path(name): Path<String>) -> Result<Json<Vec<DataPath>>, ApiError> {
    let control = state.control()?;
    let deadline = Instant::now() + TUNNEL_SETUP_TIMEOUT;

    loop {
        // A result counts only if its test began after the nodes have had their time.
        let is_last_attempt = Instant::now() >= deadline;
        let node = control.node(&name)?;
        let peers = peers_of(&node, &control.nodes());

        match condition_of(&state, &node).await {
            Some(condition) => {
                let mut paths = condition.data_paths;
                paths.retain(|path| peers.contains(&path.to));

                let works =
                    |peer: &IpAddr| paths.iter().any(|path| path.to == *peer && path.state == DataPathState::Working);
                if is_last_attempt || peers.iter().all(works) {
                    return Ok(Json(paths));
                }
            }
            None if is_last_attempt => {
                let name = node.display_name();
                return Err(ApiError::unavailable(format!(
                    "cannot test the tunnels of node {name}: it does not answer; check that the managers reach it at {}",
                    node.address
                )));
            }
            None => {}
        }

        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Returns the addresses of the nodes that `node` must reach. Other paused nodes may be new and have a firewall of their
/// own, so they count only if there are no others.
fn peers_of(node: &Node, all: &[Node]) -> BTreeSet<IpAddr> {
    let is_up = |other: &&Node| other.id != node.id && other.status.state == NodeState::Ready && !other.status.late;
    let (paused, in_use): (Vec<&Node>, Vec<&Node>) =
        all.iter().filter(is_up).partition(|other| other.spec.availability == Availability::Pause);

    let peers = if in_use.is_empty() { paused } else { in_use };
    peers.into_iter().filter_map(Node::data_path).collect()
}
