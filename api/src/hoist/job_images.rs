//! `/hoist/v1/queue/images`: the images that users send for their own jobs.
//!
//! The parameters `name` and `key` become part of a name that only the caller's jobs can use. The names in an archive
//! are ignored, so that it cannot replace anyone's image.

use axum::{Json, body::Body, extract::State, http::StatusCode};
use hoist_image::{ImportOptions, Reference};
use hoist_proto::spec::private_image_name;

use crate::{ApiState, client_identity::ClientIdentity, docker::images::reader, error::ApiError, params::QueryParams};

/// `GET`: returns the image's name if it was sent before, and keeps it for longer.
pub async fn find(
    State(state): State<ApiState>,
    peer: ClientIdentity,
    params: QueryParams,
) -> Result<Json<String>, ApiError> {
    let (name, reference) = name(&state, &peer, &params)?;
    state.engine.images().tag(&name, &reference).await?;
    Ok(Json(name))
}

/// `POST`: stores an archive with one image, or with `rootfs=true` one with a file tree, to which `changes` apply.
/// Returns the image's name.
pub async fn upload(
    State(state): State<ApiState>,
    peer: ClientIdentity,
    params: QueryParams,
    body: Body,
) -> Result<(StatusCode, Json<String>), ApiError> {
    let (name, reference) = name(&state, &peer, &params)?;
    let images = state.engine.images();
    if params.flag("rootfs") {
        let changes = params.all("changes").map(str::to_owned).collect();
        let options = ImportOptions { reference: Some(reference), changes, message: None, platform: None };
        images.import(reader(body), options).await?;
    } else {
        images.load_as(reader(body), &reference).await?;
    }
    Ok((StatusCode::CREATED, Json(name)))
}

fn name(state: &ApiState, peer: &ClientIdentity, params: &QueryParams) -> Result<(String, Reference), ApiError> {
    // Only a manager knows whether the queue's rules let the caller submit jobs.
    state.control()?;
    let uid = peer.caller().uid.ok_or_else(|| ApiError::bad_request("the caller has no user id"))?;
    let name = private_image_name(uid, params.text("name").unwrap_or_default(), params.text("key").unwrap_or_default());
    let reference = Reference::parse(&name).map_err(|_| ApiError::bad_request("missing parameter: key"))?;
    Ok((name, reference))
}
