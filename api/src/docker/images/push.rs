//! `POST /images/{name}/push`.

use std::sync::Arc;

use axum::{body::Body, http::HeaderMap, response::Response};
use hoist_image::{ImageListFilter, PushOptions, PushedManifest, Reference};
use serde_json::json;

use super::{inspect::platform, publish, pull::reference};
use crate::{
    ApiState,
    docker::auth,
    dto::image::ProgressMessage,
    error::ApiError,
    params::QueryParams,
    stream::progress::{self, ProgressQueue},
};

/// Bodies up to this size are read before the response.
const MAX_PUSH_BODY_BYTES: usize = 64 << 10;

pub async fn push(
    state: ApiState,
    name: &str,
    headers: &HeaderMap,
    params: QueryParams,
    body: Body,
) -> Result<Response, ApiError> {
    // Clients that are still sending when the response arrives may see a broken pipe instead of it. Old ones send
    // credentials in the body, new ones nothing useful.
    let body = axum::body::to_bytes(body, MAX_PUSH_BODY_BYTES).await.unwrap_or_default();
    let platform = platform(&params)?;
    let auth = auth::from_headers(headers)?.or_else(|| auth::from_body(&body));
    let references = match params.text("tag") {
        None if Reference::parse(name)?.tag().is_none() => all_tags(&state, name).await?,
        tag => vec![reference(name, tag)?],
    };
    let board = Arc::new(ProgressQueue::default());
    let progress = board.clone();
    let work = async move {
        let mut pushed = Vec::new();
        for reference in references {
            let options = PushOptions { auth: auth.clone(), platform: platform.clone(), ..PushOptions::default() };
            let done = state.engine.images().push(&reference, options, progress.clone()).await?;
            publish(&state, "push", &reference.familiar(), &reference.familiar_name());
            pushed.push((reference.tag().unwrap_or("latest").to_owned(), done));
        }
        Ok(pushed)
    };
    progress::respond(board, work, false, |pushed: Vec<(String, PushedManifest)>| {
        let line = |(tag, done): (String, PushedManifest)| {
            let (digest, size) = (done.digest.to_string(), done.size);
            ProgressMessage {
                aux: Some(json!({"Tag": tag, "Digest": digest, "Size": size})),
                ..ProgressMessage::default()
            }
        };
        pushed.into_iter().map(line).collect()
    })
    .await
}

/// Returns all tags of a repository that exist on this machine.
async fn all_tags(state: &ApiState, name: &str) -> Result<Vec<Reference>, ApiError> {
    let repository = Reference::parse(name)?;
    let images = state.engine.images().list(&ImageListFilter::default()).await?;
    let names = images.iter().flat_map(|image| &image.repo_tags).filter_map(|tag| Reference::parse(tag).ok());
    let mut found: Vec<Reference> = names.filter(|one| one.name() == repository.name()).collect();
    found.sort_by_key(Reference::familiar);
    if found.is_empty() {
        let message = format!("An image does not exist locally with the tag: {}", repository.familiar_name());
        return Err(ApiError::not_found(message));
    }
    Ok(found)
}
