//! Adds and removes names of images, and prunes them.

use axum::{Json, extract::State, http::StatusCode};
use hoist_image::{ContainerUse, ImageRemoveOptions, PruneOptions, RemovedItem};

use super::{inspect::platforms, publish, publish_with, pull::reference};
use crate::{ApiState, dto::image as dto, error::ApiError, params::QueryParams};

/// `POST /images/{name}/tag`.
pub async fn tag(state: ApiState, name: &str, params: QueryParams) -> Result<StatusCode, ApiError> {
    let repo = params.text("repo").ok_or_else(|| ApiError::bad_request("missing parameter: repo"))?;
    let target = reference(repo, params.text("tag"))?;
    if target.digest().is_some() {
        return Err(ApiError::bad_request("refusing to create a tag with a digest reference"));
    }
    state.engine.images().tag(name, &target).await?;
    let image = state.engine.images().get(name).await?;
    publish_with(&state, "tag", (&image.id.to_string(), &target.familiar()), &image);
    Ok(StatusCode::CREATED)
}

/// `DELETE /images/{name}`.
pub async fn remove(
    state: ApiState,
    name: &str,
    params: QueryParams,
) -> Result<Json<Vec<dto::ImageDeleteItem>>, ApiError> {
    let platforms = platforms(&params, "platforms")?;
    let options = ImageRemoveOptions {
        force: params.flag("force"),
        no_prune: params.flag("noprune"),
        used_by: state.engine.image_uses(),
        platforms,
    };
    let removed = state.engine.images().remove(name, options).await?;
    Ok(Json(tell(&state, removed)))
}

fn tell(state: &ApiState, removed: Vec<RemovedItem>) -> Vec<dto::ImageDeleteItem> {
    removed
        .into_iter()
        .map(|one| match one {
            RemovedItem::Untagged { name, image } => {
                publish(state, "untag", &image.to_string(), &name);
                dto::ImageDeleteItem::Untagged(name)
            }
            RemovedItem::Deleted(id) => {
                publish(state, "delete", &id, &id);
                dto::ImageDeleteItem::Deleted(id)
            }
            RemovedItem::Layer(id) => dto::ImageDeleteItem::Deleted(id),
        })
        .collect()
}

/// `POST /images/prune`.
pub async fn prune(
    State(state): State<ApiState>,
    params: QueryParams,
) -> Result<Json<dto::ImagePruneResponse>, ApiError> {
    let filters = params.filters()?.only(&["dangling", "label", "label!", "until"])?;
    let all = filters.flag("dangling")? == Some(false);
    let options = PruneOptions {
        all,
        label: filters.get("label").to_vec(),
        label_not: filters.get("label!").to_vec(),
        until: filters.until(state.now())?,
        used_by: [state.engine.images_in_use(), needed_by_services(&state, all).await].concat(),
    };
    let report = state.engine.images().prune(options).await?;
    let removed = tell(&state, report.removed);
    let attributes = [("reclaimed".to_owned(), report.reclaimed.to_string())].into();
    state.engine.events().publish("image", "prune", hoist_engine::EventActor { id: String::new(), attributes });
    Ok(Json(dto::ImagePruneResponse {
        images_deleted: (!removed.is_empty()).then_some(removed),
        space_reclaimed: report.reclaimed,
    }))
}

/// Returns the images that services and jobs need, now or for a rollback, as if stopped containers used them.
async fn needed_by_services(state: &ApiState, prunes_all: bool) -> Vec<ContainerUse> {
    let mut in_use = state.resources_in_use().await.unwrap_or_default();
    if !prunes_all {
        in_use.images.append(&mut in_use.images_of_stopped);
    }

    let mut uses = Vec::new();
    for image_name in in_use.images {
        if let Ok(image) = state.engine.images().get(&image_name).await {
            uses.push(ContainerUse { container: String::new(), image: image.id, image_name, running: false });
        }
    }
    uses
}
