//! `/hoist/v1/images`: brings images to nodes before tasks need them, and shows the downloads in progress.

use std::{sync::Arc, time::Duration};

use axum::{
    Json,
    body::Body,
    extract::{Path, Request, State},
    http::{HeaderMap, header},
    response::{IntoResponse, Response},
};
use futures_util::{StreamExt, future::join_all, stream::FuturesUnordered};
use hoist_image::{ArrivingBlob, PullOptions, PullPolicy, Reference};
use hoist_proto::spec::{
    Constraint, ImageDelivery, ImageDistribution, ImageFetch, LayerTransfer, Node, RegistryAuth, RelayImage, TaskImage,
    TaskState, VolumeStepError,
};

use super::node_call::{NodeCall, call_node};
use crate::{
    ApiState,
    body::JsonBody,
    client_identity::ClientIdentity,
    error::ApiError,
    proxy::{
        fetch::{self, NodeRequestError},
        origin_node,
    },
};

fn invalid(error: impl std::fmt::Display) -> ApiError {
    ApiError::bad_request(error.to_string())
}

pub(super) fn pull_options(platform: Option<&str>, auth: Option<&RegistryAuth>) -> Result<PullOptions, ApiError> {
    let platform = platform.map(str::parse).transpose().map_err(invalid)?;
    Ok(PullOptions { platform, auth: auth.and_then(RegistryAuth::login), ..PullOptions::default() })
}

/// `POST /hoist/v1/images/fetch`: fetches an image to this node, and returns its id.
pub async fn fetch(
    State(state): State<ApiState>,
    JsonBody(request): JsonBody<ImageFetch>,
) -> Result<Json<String>, ApiError> {
    let reference = Reference::parse(&request.image).map_err(invalid)?;
    let mut options = pull_options(request.platform.as_deref(), request.auth.as_ref())?;
    if let Some((image, address)) = &request.exact {
        options.id = Some(image.id.parse().map_err(invalid)?);
        options.peers.extend(state.member.image_peer(&image.node, address));
        // The registry may have another image of this name.
        options.policy = PullPolicy::Never;
    }
    let images = state.engine.images();
    if request.is_requested {
        let image = images.pull(&reference, options, Arc::new(())).await?;
        images.unmark_cached(&image.id);
        return Ok(Json(image.id.to_string()));
    }
    // Another image of this name stays until a task needs the name.
    let there = images.get(&request.image).await.ok().filter(|_| request.platform.is_none());
    if let Some(image) = there {
        return Ok(Json(image.id.to_string()));
    }
    if !state.engine.keep_disk_free().await {
        return Err(ApiError::unavailable("the disk has no room for an image that is not needed yet"));
    }
    if request.exact.is_none() {
        options.policy = PullPolicy::Missing;
    }
    Ok(Json(state.engine.pull_for_task(&reference, options, Arc::new(())).await?.id.to_string()))
}

impl NodeCall for ImageFetch {
    type Answer = String;
    const TIMEOUT: Option<Duration> = None;

    fn into_request(self) -> Result<Request, NodeRequestError> {
        fetch::post_request("/hoist/v1/images/fetch", &self)
    }

    async fn answer(self, state: &ApiState) -> Result<Self::Answer, ApiError> {
        Ok(fetch(State(state.clone()), JsonBody(self)).await?.0)
    }
}

/// Makes any node fetch an image, through a manager if it cannot pull it.
///
/// # Errors
/// Returns the reason for users.
#[hoist_toolbox::boxed]
pub async fn fetch_on(state: &ApiState, node: &Node, request: ImageFetch) -> Result<(), String> {
    let why = match call_node(state, node, request.clone()).await {
        Ok(_) => return Ok(()),
        Err(VolumeStepError::Refused { why, .. }) if request.exact.is_none() => why,
        Err(VolumeStepError::Refused { why, .. } | VolumeStepError::NoAnswer { why, .. }) => return Err(why),
    };

    let own_platform = format!("{}/{}", node.description.os, node.description.architecture);
    let relay = RelayImage {
        image: request.image.clone(),
        platform: request.platform.clone().or(Some(own_platform)),
        auth: request.auth.clone(),
        has_fallback: true,
    };
    let Some(control) = state.member.control() else { return Err(why) };
    let Ok(image) = control.relay_image(&node.id, &relay).await else { return Err(why) };

    let request = ImageFetch { exact: Some(with_address(state, image)), ..request };
    call_node(state, node, request).await.map(drop).map_err(|_| why)
}

/// Adds to an image the address of a node that has it, which need not be the one that has provided it.
pub fn with_address(state: &ApiState, image: TaskImage) -> (TaskImage, String) {
    let Some(control) = state.member.control() else { return (image, String::new()) };
    if let Some((node, address)) = control.image_sources(&image.id).into_iter().next() {
        return (TaskImage { node, ..image }, address);
    }

    let address = control.node(image.node.as_str()).map(|node| node.address).unwrap_or_default();
    (image, address)
}

/// `POST /hoist/v1/images/distribute`: makes nodes fetch an image, with a line for each that has finished.
pub async fn distribute(
    State(state): State<ApiState>,
    headers: HeaderMap,
    JsonBody(request): JsonBody<ImageDistribution>,
) -> Result<Response, ApiError> {
    let constraints: Vec<Constraint> =
        request.constraints.iter().map(|text| text.parse().map_err(invalid)).collect::<Result<_, _>>()?;
    let mut nodes = state.control()?.nodes();
    nodes.retain(|node| constraints.iter().all(|constraint| constraint.met_by(node)));
    if nodes.is_empty() {
        return Err(ApiError::bad_request("no node meets the constraints"));
    }
    let ImageDistribution { image, platform, auth, .. } = request;
    let (reference, options) =
        (Reference::parse(&image).map_err(invalid)?, pull_options(platform.as_deref(), auth.as_ref())?);
    // An image that no registry has may have been built on a manager.
    let exact = match state.engine.images().remote_id(&reference, &options).await {
        Ok(_) => None,
        Err(error) => Some(state.member.resolve_task_image(&image, origin_node(&headers).as_ref()).await.ok_or(error)?),
    };
    let exact = exact.map(|image| with_address(&state, image));
    let (fetch, count) = (ImageFetch { image, platform, exact, auth, is_requested: true }, nodes.len());
    let deliveries = nodes.into_iter().map(|node| {
        let (state, fetch) = (state.clone(), fetch.clone());
        async move { (fetch_on(&state, &node, fetch).await.err(), node) }
    });
    let lines = deliveries.collect::<FuturesUnordered<_>>().enumerate().map(move |(done, (failure, node))| {
        let delivery = ImageDelivery { node: node.display_name().to_owned(), failure, remaining: count - done - 1 };
        serde_json::to_string(&delivery).map(|line| line + "\n")
    });
    let body = Body::from_stream(lines.take_until(state.stop.clone().cancelled_owned()));
    Ok(([(header::CONTENT_TYPE, "application/x-ndjson")], body).into_response())
}

/// `GET /hoist/v1/images/transfers`: this node's downloads.
pub async fn transfers(State(state): State<ApiState>) -> Json<Vec<LayerTransfer>> {
    let transfer = |(_, blob, bytes): (_, ArrivingBlob, u64)| {
        let speed = bytes as f64 / blob.began.elapsed().as_secs_f64();
        let seconds_left = (bytes > 0).then(|| (blob.size.saturating_sub(bytes) as f64 / speed).ceil() as u64);
        LayerTransfer { image: blob.image, bytes, size: blob.size, source: blob.source, seconds_left }
    };
    Json(state.engine.images().arriving_blobs().into_iter().map(transfer).collect())
}

struct ListTransfers;

impl NodeCall for ListTransfers {
    type Answer = Vec<LayerTransfer>;
    const TIMEOUT: Option<Duration> = Some(fetch::NODE_REQUEST_TIMEOUT);

    fn into_request(self) -> Result<Request, NodeRequestError> {
        fetch::get_request("/hoist/v1/images/transfers")
    }

    async fn answer(self, state: &ApiState) -> Result<Self::Answer, ApiError> {
        Ok(transfers(State(state.clone())).await.0)
    }
}

/// `GET /hoist/v1/jobs/{name}/transfers`: the downloads that a job's tasks wait for, with the names of their nodes.
pub async fn job_transfers(
    State(state): State<ApiState>,
    peer: ClientIdentity,
    Path(name): Path<String>,
) -> Result<Json<Vec<(String, LayerTransfer)>>, ApiError> {
    let control = state.control()?;
    let mut tasks = control.job_tasks(&peer.caller(), &name)?;
    tasks.retain(|task| task.status.state < TaskState::Ready);
    tasks.sort_by(|a, b| a.node.cmp(&b.node));
    tasks.dedup_by(|a, b| a.node == b.node);
    let of_tasks = tasks.iter().map(async |task| {
        let node = control.node(task.node.as_ref()?.as_str()).ok()?;
        let mut all = call_node(&state, &node, ListTransfers).await.ok()?;
        let image = Reference::parse(&task.spec.container.image).ok()?.with_default_tag().familiar();
        all.retain(|transfer| transfer.image == image);
        for source in all.iter_mut().filter_map(|transfer| transfer.source.as_mut()) {
            *source = control.node(source).map_or(source.clone(), |node| node.display_name().to_owned());
        }
        Some(all.into_iter().map(|transfer| (node.display_name().to_owned(), transfer)).collect::<Vec<_>>())
    });
    Ok(Json(join_all(of_tasks).await.into_iter().flatten().flatten().collect()))
}
