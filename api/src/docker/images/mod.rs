//! `/images`. The paths are split here, because names may contain slashes.

pub mod archive;
pub mod inspect;
pub mod list;
pub mod pull;
pub mod push;
pub mod remove;
pub mod search;

use std::collections::BTreeMap;

use axum::{
    body::Body,
    extract::{Path, State},
    http::{HeaderMap, Method},
    response::{IntoResponse, Response},
};

use crate::{
    ApiState,
    access::{self, Confined},
    error::ApiError,
    params::QueryParams,
    version::ApiVersion,
};

/// `/images/{name}` and `/images/{name}/{verb}`.
pub async fn named(
    State(state): State<ApiState>,
    Confined(confinement): Confined,
    Path(path): Path<String>,
    (method, version): (Method, ApiVersion),
    headers: HeaderMap,
    params: QueryParams,
    body: Body,
) -> Result<Response, ApiError> {
    let page_not_found = || ApiError::not_found("page not found");
    if method == Method::DELETE {
        return remove::remove(state, &path, params).await.map(IntoResponse::into_response);
    }
    let (name, verb) = path.rsplit_once('/').ok_or_else(page_not_found)?;
    if verb != "json" && access::rights().is_some() {
        return Err(ApiError::new(
            axum::http::StatusCode::FORBIDDEN,
            "this needs an admin: images are shared by all projects",
        ));
    }

    // Compose then builds an image of its own, if the name is that of another project's.
    let own = match &confinement {
        Some(confinement) => {
            let found = state.control()?.image_for(confinement, name).await;
            Some(found.map_err(|_| ApiError::not_found(format!("No such image: {name}")))?)
        }
        None => None,
    };
    let name = own.as_deref().unwrap_or(name);
    match (method.as_str(), verb) {
        ("GET" | "HEAD", "json") => {
            inspect::inspect(state, name, inspect::effective_api_version(version, &headers), &headers, params)
                .await
                .map(IntoResponse::into_response)
        }
        ("GET", "history") => inspect::history(state, name, params).await.map(IntoResponse::into_response),
        ("GET", "get") => archive::save(state, vec![name.to_owned()], params).await,
        // Attestations are stored in an index beside the image, and Hoist stores only the image. An empty list would
        // wrongly suggest that it has none.
        ("GET", "attestations") => Err(ApiError::not_implemented("image attestations are not stored")),
        ("POST", "tag") => remove::tag(state, name, params).await.map(IntoResponse::into_response),
        ("POST", "push") => push::push(state, name, &headers, params, body).await,
        _ => Err(page_not_found()),
    }
}

/// Returns a request's body as a reader.
pub fn reader(body: Body) -> impl tokio::io::AsyncRead + Send + Unpin + 'static {
    use futures_util::TryStreamExt;
    tokio_util::io::StreamReader::new(body.into_data_stream().map_err(std::io::Error::other))
}

/// Publishes an event about an image without labels, for example after its removal.
pub fn publish(state: &ApiState, action: &str, id: &str, name: &str) {
    told(state, action, (id, name), BTreeMap::new());
}

/// Publishes an event about an image, with its labels as in Docker.
pub fn publish_with(state: &ApiState, action: &str, named: (&str, &str), image: &hoist_image::Image) {
    told(state, action, named, image.config.config.labels.clone());
}

fn told(state: &ApiState, action: &str, (id, name): (&str, &str), mut attributes: BTreeMap<String, String>) {
    attributes.insert("name".to_owned(), name.to_owned());
    state.engine.events().publish("image", action, hoist_engine::EventActor { id: id.to_owned(), attributes });
}
