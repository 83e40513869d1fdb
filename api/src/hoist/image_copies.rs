//! The images that a node holds for others: copies of those that no registry has, and pulls for nodes that cannot reach one.

use std::{sync::Arc, time::Duration};

use axum::{
    Json,
    extract::{Path, Request, State},
    response::{IntoResponse, Response},
};
use hoist_image::{Error, PullNames, PullOptions, Reference};
use hoist_proto::spec::{KeepImage, Node, RelayError, RelayImage, VolumeStepError};
use hoist_toolbox::chain;

use super::{
    distribution::pull_options,
    node_call::{NodeCall, call_node},
};
use crate::{
    ApiState,
    body::JsonBody,
    error::ApiError,
    proxy::{
        fetch::{self, NodeRequestError},
        to_node, was_forwarded,
    },
};

/// A transfer that stalls ends much sooner by itself. The next attempt continues where this one has ended.
const TRANSFER_TIMEOUT: Duration = Duration::from_hours(1);

/// `POST /hoist/v1/images/keep`: keeps an image on this node as long as the cluster needs it.
pub async fn keep(State(state): State<ApiState>, JsonBody(request): JsonBody<KeepImage>) -> Result<Json<()>, ApiError> {
    let id = request.id.parse().map_err(Error::from)?;
    let images = state.engine.images();
    if images.get(&request.id).await.is_err() && !state.engine.keep_disk_free().await {
        return Err(ApiError::unavailable("its disk has less room than image-keep-free asks for"));
    }

    let peers: Vec<_> =
        request.sources.iter().filter_map(|(node, address)| state.member.image_peer(node, address)).collect();
    Ok(Json(images.keep(&id, &peers).await?))
}

impl NodeCall for KeepImage {
    type Answer = ();
    const TIMEOUT: Option<Duration> = Some(TRANSFER_TIMEOUT);

    fn into_request(self) -> Result<Request, NodeRequestError> {
        fetch::post_request("/hoist/v1/images/keep", &self)
    }

    async fn answer(self, state: &ApiState) -> Result<Self::Answer, ApiError> {
        keep(State(state.clone()), JsonBody(self)).await.map(drop)
    }
}

/// Makes any node keep an image.
///
/// # Errors
/// Fails if the node cannot copy it, or does not answer.
#[hoist_toolbox::boxed]
pub async fn keep_on(state: &ApiState, node: &Node, request: KeepImage) -> Result<(), VolumeStepError> {
    call_node(state, node, request).await
}

/// `POST /hoist/v1/images/relay`: pulls an image for another node, and returns its id or the kind of failure.
pub async fn relay(
    State(state): State<ApiState>,
    JsonBody(request): JsonBody<RelayImage>,
) -> Result<Json<Result<String, RelayError>>, ApiError> {
    let reference = Reference::parse(&request.image)?;
    let options = PullOptions {
        names: PullNames::Digest,
        has_fallback: request.has_fallback,
        ..pull_options(request.platform.as_deref(), request.auth.as_ref())?
    };

    Ok(Json(match state.engine.pull_for_task(&reference, options, Arc::new(())).await {
        Ok(image) => Ok(image.id.to_string()),
        Err(
            error @ (Error::NotAtRegistry { .. }
            | Error::Unauthorized { .. }
            | Error::Denied { .. }
            | Error::NoPlatform { .. }),
        ) => Err(RelayError::Refused(chain(&error))),
        Err(error) => Err(RelayError::Unavailable(chain(&error))),
    }))
}

impl NodeCall for RelayImage {
    type Answer = Result<String, RelayError>;
    const TIMEOUT: Option<Duration> = Some(TRANSFER_TIMEOUT);

    fn into_request(self) -> Result<Request, NodeRequestError> {
        fetch::post_request("/hoist/v1/images/relay", &self)
    }

    async fn answer(self, state: &ApiState) -> Result<Self::Answer, ApiError> {
        Ok(relay(State(state.clone()), JsonBody(self)).await?.0)
    }
}

/// Makes a manager pull an image for another node, and returns its id.
///
/// # Errors
/// Fails if the pull does, or if the manager does not answer.
#[hoist_toolbox::boxed]
pub async fn relay_on(state: &ApiState, manager: &Node, request: RelayImage) -> Result<String, RelayError> {
    match call_node(state, manager, request).await {
        Ok(pulled) => pulled,
        Err(VolumeStepError::Refused { why, .. } | VolumeStepError::NoAnswer { why, .. }) => {
            Err(RelayError::Unavailable(why))
        }
    }
}

/// `GET /hoist/v1/nodes/{id}/images`: the needed images that only this node has.
pub async fn only_on_node(
    State(state): State<ApiState>,
    Path(node): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    // Nodes report their images to the leader alone.
    if let Some(leader) = state.member.other_leader().filter(|_| !was_forwarded(&request)) {
        return to_node(&state, &leader, request).await;
    }
    Ok(Json(state.control()?.images_only_on(&node)?).into_response())
}
