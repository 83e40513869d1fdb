//! Serves this node's images to other nodes of the cluster, in the registry protocol (OCI distribution, "Pull").
//!
//! Manifests and blobs are served by digest, and an image by a tag that contains its id; there are no names. `/images`
//! tells a manager whether a name refers to an image that was just built here.

use axum::{
    Json, Router,
    body::Body,
    extract::{Path, Query, State},
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
    routing::get,
};
use hoist_cluster::ImageLookupResponse;
use hoist_image::ImageStore;
use serde::Deserialize;

use super::error::ApiError;

/// Returns the routes for connections from other nodes.
pub fn router(images: ImageStore) -> Router {
    Router::new()
        .route("/v2/", get(|| async { StatusCode::OK }))
        .route("/v2/{*path}", get(serve))
        .route("/images", get(find))
        .with_state(images)
}

#[derive(Debug, Deserialize)]
struct ImageLookupQuery {
    name: String,
}

async fn find(
    State(images): State<ImageStore>,
    Query(asked): Query<ImageLookupQuery>,
) -> Result<Json<ImageLookupResponse>, ApiError> {
    let image = images.get(&asked.name).await?;
    Ok(Json(ImageLookupResponse { id: image.id.to_string(), age: image.time_since_tagged() }))
}

async fn serve(
    State(images): State<ImageStore>,
    Path(path): Path<String>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let missing = || ApiError::not_found("page not found");
    let mut words = path.rsplit('/');
    let (what, kind) = (words.next().ok_or_else(missing)?, words.next().ok_or_else(missing)?);
    match kind {
        "manifests" => {
            let manifest = images.peer_manifest(what).await?;
            let digest = manifest.digest.to_string();
            let headers = [(header::CONTENT_TYPE.as_str(), manifest.media_type), ("docker-content-digest", digest)];
            Ok((headers, manifest.bytes).into_response())
        }
        "blobs" => blob(&images, what, &headers).await,
        _ => Err(missing()),
    }
}

/// Returns a blob, even if it is still downloading, starting where an interrupted transfer stopped.
async fn blob(images: &ImageStore, digest: &str, headers: &HeaderMap) -> Result<Response, ApiError> {
    let blob = images.peer_blob(digest)?;
    let range = headers.get(header::RANGE).and_then(|value| value.to_str().ok());
    let from = range.and_then(|text| text.strip_prefix("bytes=")?.strip_suffix('-')?.parse::<u64>().ok());
    let size = blob.size;
    let start = from.unwrap_or(0);
    if start > size {
        return Ok(StatusCode::RANGE_NOT_SATISFIABLE.into_response());
    }
    let left = size - start;
    let status = if from.is_some() { StatusCode::PARTIAL_CONTENT } else { StatusCode::OK };
    let mut response = (status, Body::from_stream(blob.read(start))).into_response();
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_LENGTH, left.into());
    if from.is_some() {
        let range = format!("bytes {start}-{}/{size}", size.saturating_sub(1));
        headers.insert(
            header::CONTENT_RANGE,
            range.parse().map_err(|_| ApiError::internal("cannot format the Content-Range header"))?,
        );
    }
    Ok(response)
}
