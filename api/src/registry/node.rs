//! What managers ask of a node's shelf.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use axum::{
    Json,
    body::Body,
    extract::{Path, Request, State},
};
use hoist_image::Digest;
use hoist_proto::spec::{Node, VolumeStepError};
use hoist_toolbox::blocking;
use serde::{Deserialize, Serialize};

use super::{
    copies::once_registered,
    path::parse_digest,
    shelf::{BlobPlace, Survey, UPLOAD_LIFETIME},
};
use crate::{
    ApiState,
    body::NullPreservingBody,
    error::ApiError,
    hoist::node_call::{NodeCall, call_node, is_own},
    params::QueryParams,
    proxy::fetch::{self, NODE_REQUEST_TIMEOUT, NodeRequestError},
};

const PATH: &str = "/hoist/v1/node/registry";

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ShelfRequest {
    /// Pins blobs, and answers with the `digests` of those that are missing.
    Hold {
        holder: String,
        digests: Vec<Digest>,
    },
    Release {
        holder: String,
        digests: Vec<Digest>,
    },
    /// Answers with the `places` of those that a holder has pinned.
    Find {
        holder: String,
        digests: Vec<Digest>,
    },
    /// Answers with the `digests` of all pins.
    Pinned,
    Survey,
    Remove {
        survey: u64,
        digests: Vec<Digest>,
    },
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ShelfAnswer {
    pub(super) digests: BTreeSet<Digest>,
    pub(super) places: BTreeMap<Digest, BlobPlace>,
    pub(super) survey: Survey,
    pub(super) freed_bytes: u64,
}

impl NodeCall for ShelfRequest {
    type Answer = ShelfAnswer;
    const TIMEOUT: Option<Duration> = Some(Duration::from_secs(10));

    fn into_request(self) -> Result<Request, NodeRequestError> {
        fetch::post_request(PATH, &self)
    }

    async fn answer(self, state: &ApiState) -> Result<ShelfAnswer, ApiError> {
        let shelf = state.registry.clone();
        let answered = blocking(move || {
            let mut answer = ShelfAnswer::default();
            match self {
                Self::Hold { holder, digests } => {
                    digests.iter().for_each(|digest| shelf.pin(digest, &holder, BlobPlace::default(), UPLOAD_LIFETIME));
                    answer.digests = digests.into_iter().filter(|digest| shelf.size(digest).is_none()).collect();
                }
                Self::Release { holder, digests } => shelf.release(&holder, &digests),
                Self::Find { holder, digests } => answer.places = shelf.pinned_by(&holder, &digests),
                Self::Pinned => answer.digests = shelf.pinned(),
                Self::Survey => answer.survey = shelf.survey()?,
                Self::Remove { survey, digests } => answer.freed_bytes = shelf.remove(survey, &digests)?,
            }
            Ok::<_, std::io::Error>(answer)
        });
        answered.await.map_err(|error| ApiError::internal(error.to_string()))
    }
}

/// `POST /hoist/v1/node/registry`
pub async fn answer(
    State(state): State<ApiState>,
    NullPreservingBody(request): NullPreservingBody<ShelfRequest>,
) -> Result<Json<ShelfAnswer>, ApiError> {
    Ok(Json(request.answer(&state).await?))
}

/// `GET /hoist/v1/node/registry/{digest}`, with `start` and `length`.
pub async fn send_blob(
    State(state): State<ApiState>,
    Path(digest): Path<String>,
    params: QueryParams,
) -> Result<Body, ApiError> {
    let digest = parse_digest(&digest)?;
    let start = params.number("start")?.unwrap_or(0);
    let length = params.number("length")?.unwrap_or(0);
    state
        .registry
        .read(&digest, start, length)
        .ok_or_else(|| ApiError::not_found(format!("this node lacks blob {digest}")))
}

/// Returns a part of a blob from the first of these nodes that sends it.
pub(super) async fn read_blob(
    state: &ApiState,
    nodes: &[Node],
    digest: &Digest,
    start: u64,
    length: u64,
) -> Result<Body, ApiError> {
    if let Some(body) = state.registry.read(digest, start, length) {
        return Ok(body);
    }

    let path = format!("{PATH}/{digest}?start={start}&length={length}");
    for node in nodes.iter().filter(|node| !is_own(state, node)) {
        let node = &once_registered(state, node).await;
        match tokio::time::timeout(NODE_REQUEST_TIMEOUT, fetch::open(state, node, &path))
            .await
            .unwrap_or(Err(NodeRequestError::Timeout))
        {
            Ok(response) => return Ok(until_stalled(response.into_body())),
            Err(error) => tracing::info!(node = node.display_name(), %digest, %error, "a node does not send a blob"),
        }
    }

    let names: Vec<&str> = nodes.iter().map(Node::display_name).collect();
    Err(ApiError::unavailable(format!("none of the nodes that have blob {digest} sends it: {}", names.join(", "))))
}

/// Ends a body with an error if its node stops sending, so that the client tries again.
fn until_stalled(body: Body) -> Body {
    let chunks = tokio_stream::StreamExt::timeout(body.into_data_stream(), 4 * NODE_REQUEST_TIMEOUT);
    Body::from_stream(tokio_stream::StreamExt::map(chunks, |chunk| chunk.map_err(axum::Error::new)?))
}

/// A blob for a node that holds it.
struct PutBlob {
    digest: Digest,
    body: Body,
}

impl NodeCall for PutBlob {
    type Answer = ();
    const TIMEOUT: Option<Duration> = None;

    fn into_request(self) -> Result<Request, NodeRequestError> {
        Ok(Request::put(format!("{PATH}/{}", self.digest)).body(self.body)?)
    }

    async fn answer(self, state: &ApiState) -> Result<(), ApiError> {
        let blob = state.registry.begin().await?.append(self.body).await?;
        Ok(state.registry.store(blob, &self.digest).await?)
    }
}

pub(super) async fn put_blob(state: &ApiState, node: &Node, digest: Digest, body: Body) -> Result<(), VolumeStepError> {
    call_node(state, node, PutBlob { digest, body }).await
}

/// `PUT /hoist/v1/node/registry/{digest}`
pub async fn receive_blob(
    State(state): State<ApiState>,
    Path(digest): Path<String>,
    body: Body,
) -> Result<Json<()>, ApiError> {
    Ok(Json(PutBlob { digest: parse_digest(&digest)?, body }.answer(&state).await?))
}
