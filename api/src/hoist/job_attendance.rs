//! `GET /hoist/v1/jobs/{name}/attend`: the request that `srun` and `salloc` keep open while they wait for their job.

use std::{io, time::Duration};

use axum::{
    body::Body,
    extract::{Path, State},
    http::HeaderMap,
};
use bytes::Bytes;
use futures_util::{StreamExt, stream};

use crate::{ApiState, client_identity::ClientIdentity, error::ApiError, proxy::origin_node};

/// Only a write shows that the client has disconnected.
const LINE_INTERVAL: Duration = Duration::from_secs(2);

/// Sends empty lines until the client disconnects.
pub async fn attend(
    State(state): State<ApiState>,
    peer: ClientIdentity,
    headers: HeaderMap,
    Path(name): Path<String>,
) -> Result<Body, ApiError> {
    let node = origin_node(&headers).or_else(|| state.member.node());
    let node = node.ok_or_else(|| ApiError::unavailable("this node is not part of a cluster at the moment"))?;
    let guard = state.control()?.attend_job(&peer.caller(), &name, node)?;

    let lines = stream::unfold(guard, |guard| async {
        tokio::time::sleep(LINE_INTERVAL).await;
        Some((io::Result::Ok(Bytes::from_static(b"\n")), guard))
    });
    Ok(Body::from_stream(lines.take_until(state.stop.clone().cancelled_owned())))
}
