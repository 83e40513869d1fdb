//! Lets unprivileged users use the queue. Their requests arrive on a second socket, which is open to everyone on this
//! node or on another one.
//!
//! This module decides which requests unprivileged users may make. The control plane decides what they see of the
//! queue, and with which privileges their jobs run.

use axum::{
    extract::{Request, State},
    http::{HeaderValue, StatusCode},
    middleware::Next,
    response::{IntoResponse, Response},
};

use super::{ContainerLocator, RouteTarget, callers, forwarding, workers};
use crate::{
    ApiState,
    client_identity::{self, ClientIdentity},
    error::ApiError,
};

const SIGNAL_PATH: &str = "/hoist/v1/containers/{id}/signal";

const RESULTS_PATH: &str = "/hoist/v1/containers/{id}/results";

/// The beginnings of the routes that commands inside a job may use.
const JOB_PATHS: [&str; 5] =
    ["/hoist/v1/jobs", "/hoist/v1/queue", "/hoist/v1/usage", "/containers/{id}/kill", SIGNAL_PATH];

/// Rejects what unprivileged users may not do, and lets all other requests continue.
pub async fn admit(State(state): State<ApiState>, mut request: Request, next: Next) -> Response {
    let peer = ClientIdentity::of_request(request.extensions(), request.headers());
    if !peer.is_unprivileged() {
        return match callers::identify(&state, &peer, &mut request).await {
            Ok(_) => next.run(request).await,
            Err(error) => error.into_response(),
        };
    }
    match check(&state, &peer, request).await {
        Ok(request) => next.run(request).await,
        Err(error) => error.into_response(),
    }
}

async fn check(state: &ApiState, peer: &ClientIdentity, mut request: Request) -> Result<Request, ApiError> {
    let refuse = |why: &str| Err(ApiError::new(StatusCode::FORBIDDEN, why));
    if workers::route(&request).is_some_and(|route| route.is_handshake()) {
        return Ok(request);
    }
    let Some(route) = workers::route(&request).filter(|route| route.for_workers) else {
        return refuse(
            "this needs root, or the group that may use the daemon's socket (hoist, or docker): other users can use the \
             job queue, see hoist job --help",
        );
    };
    if !peer.speaks_for_others() {
        // Only nodes may set these headers.
        forwarding::strip_node_headers(request.headers_mut());
    }
    let all_nodes = request.uri().query().is_some_and(|query| query.contains("nodes=all"));
    let Some(control) = state.member.control() else {
        if route.place == RouteTarget::Here && !all_nodes {
            callers::identify(state, peer, &mut request).await?;
            return Ok(request);
        }
        if peer.speaks_for_others() || !state.member.is_active() {
            return Err(ApiError::unavailable("this node is not part of a cluster at the moment; try again later"));
        }
        // A manager makes the decision.
        request.headers_mut().insert(hoist_docker::JOB_CONTAINER_HEADER, HeaderValue::from_static("true"));
        return Ok(request);
    };
    let mut caller = peer.caller();
    if let Some(token) = request.headers().get(hoist_docker::JOB_TOKEN_HEADER) {
        // The job may have started a moment ago.
        state.member.caught_up().await;
        let of_job = token
            .to_str()
            .ok()
            .zip(caller.run_as.as_ref())
            .and_then(|(token, process)| control.job_caller(token, process));
        let Some(of_job) = of_job else { return refuse("the job that makes this request is no longer running") };
        if !JOB_PATHS.iter().any(|path| route.path.starts_with(path)) {
            return refuse("this is not available inside a job");
        }
        caller = of_job;
        client_identity::mark_identified(&mut request, caller.clone());
    } else if control.queue_spec().unprivileged {
        caller = callers::identify(state, peer, &mut request).await?;
    } else {
        return refuse(
            "only root and the group of the daemon's socket may use this queue. An admin can let everyone submit jobs, \
             which then run as their own user: set unprivileged: true in hoist queue rules",
        );
    }
    if let RouteTarget::ContainersNode(named) = route.place {
        let path = route.path;
        let (container, whole) = workers::container(named, request).await?;
        request = whole;
        let enters = named == ContainerLocator::InBody
            || ["attach", "connect", "kill", "resize"].iter().any(|verb| path.ends_with(verb));
        // Files are read with the rights of the job's user, which not even the queue's admins have.
        let acts_as_owner = enters || path == RESULTS_PATH;
        let Some(container) = container.filter(|container| control.may_use(&caller, container, acts_as_owner)) else {
            return Err(ApiError::not_found("none of your jobs has such a container"));
        };
        if path == SIGNAL_PATH && !control.may_signal(&caller, &container) {
            return refuse("only its owner and admins can send signals to a job");
        }
        if enters && !["kill", "resize"].iter().any(|verb| path.ends_with(verb)) {
            control.check_entry(&container).await?;
        }
        client_identity::mark_authorized(&mut request);
    }
    Ok(request)
}
