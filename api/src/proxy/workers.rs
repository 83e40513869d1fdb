//! Lets workers send requests about jobs to managers, if the queue's rules allow it, and no other requests about the
//! cluster. A worker names the caller, and the manager trusts it.

use axum::{
    Router,
    extract::{MatchedPath, Request, State},
    http::StatusCode,
    middleware::{self, Next},
    response::{IntoResponse, Response},
};
use hoist_manager::control::ControlApi;
use hoist_toolbox::json;

use super::{ContainerLocator, RouteTarget, forwarding, node::read, was_forwarded};
use crate::{ApiState, error::ApiError, route::ApiRoute, routes};

/// On a worker, forwards requests about jobs to a manager; handles all others here.
pub async fn to_manager(State(state): State<ApiState>, request: Request, next: Next) -> Response {
    if state.member.control().is_some()
        || !state.member.is_active()
        || was_forwarded(&request)
        || !is_for_manager(&request)
    {
        return next.run(request).await;
    }
    let answer = async {
        let stream = state.member.queue_tunnel().await?;
        forwarding::forward_over(&state, stream, request).await
    };
    answer.await.unwrap_or_else(IntoResponse::into_response)
}

fn is_for_manager(request: &Request) -> bool {
    request.headers().contains_key(hoist_docker::JOB_CONTAINER_HEADER)
        || route(request).filter(|route| route.for_workers).is_some_and(|route| match route.place {
            RouteTarget::Leader | RouteTarget::LeaderIfSpanning => true,
            // Each node answers for itself unless the client asks for all.
            RouteTarget::Here => request.uri().query().is_some_and(|query| query.contains("nodes=all")),
            // Docker's own containers have the same routes: only the header shows that a job's container is meant.
            RouteTarget::ContainersNode(_) => false,
        })
}

/// Restricts a manager's API to the requests that workers may send.
pub fn router(api: Router, control: ControlApi) -> Router {
    api.layer(middleware::from_fn_with_state(control, admit))
}

async fn admit(State(control): State<ControlApi>, mut request: Request, next: Next) -> Response {
    let place = route(&request).filter(|route| route.for_workers).map(|route| route.place);
    let may = match place {
        None => false,
        Some(RouteTarget::Here | RouteTarget::Leader | RouteTarget::LeaderIfSpanning) => true,
        Some(RouteTarget::ContainersNode(named)) => match self::container(named, request).await {
            Ok((container, whole)) => {
                request = whole;
                container.is_some_and(|container| control.is_job_container(&container))
            }
            Err(error) => return error.into_response(),
        },
    };
    if !may {
        return ApiError::new(StatusCode::FORBIDDEN, "workers may only send requests about jobs").into_response();
    }
    next.run(request).await
}

/// Returns the container that a request is about, with the request.
///
/// # Errors
/// Fails if the body that names the container cannot be read.
pub(super) async fn container(
    named: ContainerLocator,
    request: Request,
) -> Result<(Option<String>, Request), ApiError> {
    match named {
        ContainerLocator::InPath => {
            let tail = request.uri().path().split_once("/containers/").and_then(|(_, tail)| tail.split_once('/'));
            Ok((tail.map(|(container, _)| container.to_owned()), request))
        }
        ContainerLocator::InBody => {
            let (head, body) = request.into_parts();
            let bytes = read(body).await?;
            let asked = json::from_slice::<serde_json::Value>(&bytes).unwrap_or_default();
            let container = asked["container"].as_str().map(str::to_owned);
            Ok((container, Request::from_parts(head, bytes.into())))
        }
        // The id does not show to which job the process belongs.
        ContainerLocator::ByExec => Ok((None, request)),
    }
}

/// Returns the route of a request; `None` if there is none for its path.
pub(crate) fn route(request: &Request) -> Option<&'static ApiRoute> {
    routes::find(request.extensions().get::<MatchedPath>()?.as_str())
}
