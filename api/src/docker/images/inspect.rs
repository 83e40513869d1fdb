//! Shows one image: all its properties, and its history.

use axum::{
    Json,
    extract::{Path, State},
    http::{HeaderMap, header},
};
use hoist_engine::ContainerListOptions;
use hoist_image::{ContainerConfig, Image, Platform};
use hoist_proto::label;
use hoist_toolbox::json;
use serde_json::{Map, Value, json};

use crate::{
    ApiState,
    dto::{container::GraphDriver, image as dto},
    error::ApiError,
    params::QueryParams,
    translate::time,
    version::ApiVersion,
};

/// Reads the platform of a query, as text or in OCI's JSON.
///
/// # Errors
/// 400 if the platform is in neither format, or if there are several.
pub fn platform(params: &QueryParams) -> Result<Option<Platform>, ApiError> {
    let mut given = platforms(params, "platform")?;
    let first = given.pop();
    if !given.is_empty() {
        return Err(ApiError::bad_request("expected a single platform"));
    }
    Ok(first)
}

/// Reads all platforms of a query, each as text or in OCI's JSON.
///
/// # Errors
/// 400 if a platform is in neither format.
pub fn platforms(params: &QueryParams, name: &str) -> Result<Vec<Platform>, ApiError> {
    let read = |text: &str| {
        if text.starts_with('{') {
            json::from_str(text).map_err(|err| ApiError::bad_request(format!("invalid platform {text:?}: {err}")))
        } else {
            text.parse::<Platform>().map_err(|err| ApiError::bad_request(err.to_string()))
        }
    };
    params.all(name).filter(|text| !text.is_empty()).map(read).collect()
}

/// Returns the image with a name; with a platform, exactly the one for that platform.
async fn find(state: &ApiState, name: &str, params: &QueryParams) -> Result<Image, ApiError> {
    state.engine.images().get_exactly(name, platform(params)?.as_ref()).await.map_err(|error| match &error {
        hoist_image::Error::NoPlatform { reference, .. } => ApiError::not_found(format!(
            "image with reference {reference} was found but its platform does not match: {error}"
        )),
        _ => error.into(),
    })
}

/// Returns the API version in which to show an image. Compose 1 uses the daemon's newest version, but needs fields that
/// were removed in version 1.45.
pub fn effective_api_version(version: ApiVersion, headers: &HeaderMap) -> ApiVersion {
    let agent = headers.get(header::USER_AGENT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    if agent.starts_with("docker-compose/1.") { version.min(ApiVersion(1, 44)) } else { version }
}

/// Returns whether these manifests would make the client recreate containers. If Docker Compose 5.5 gets a manifest, it
/// expects its digest in the label in which Hoist and earlier versions put the image's id.
async fn misleads_compose(
    state: &ApiState,
    headers: &HeaderMap,
    manifests: &[dto::ImageManifestSummary],
) -> Result<bool, ApiError> {
    let is_compose = crate::docker::compose_client::version(headers).is_some();
    // It needs them to choose among several platforms.
    let (true, [only]) = (is_compose, manifests) else { return Ok(false) };

    // Containers that already have the digest must stay too.
    let labels = vec![format!("{}={}", label::IMAGE, only.id)];
    Ok(state.engine.list(ContainerListOptions { all: true, labels }).await?.is_empty())
}

pub async fn inspect(
    state: ApiState,
    name: &str,
    version: ApiVersion,
    headers: &HeaderMap,
    params: QueryParams,
) -> Result<Json<dto::ImageInspectResponse>, ApiError> {
    let manifests = version >= ApiVersion(1, 48) && params.flag("manifests");
    if manifests && platform(&params)?.is_some() {
        return Err(ApiError::bad_request("conflicting options: manifests and platform cannot be both given"));
    }
    let image = find(&state, name, &params).await?;
    let shown = if manifests {
        let variants = state.engine.images().variants_of(&image.id).await?;
        let all = super::list::manifests(&variants, &state.engine.image_uses());
        let is_hidden = misleads_compose(&state, headers, &all).await?;
        (!is_hidden).then_some(all)
    } else {
        None
    };
    Ok(Json(dto::ImageInspectResponse { manifests: shown, ..show(image, version) }))
}

/// `GET /hoist/v1/containers/{id}/image`: shows the image from which a container was created. It exists on the
/// container's node.
pub async fn of_container(
    State(state): State<ApiState>,
    Path(id): Path<String>,
) -> Result<Json<dto::ImageInspectResponse>, ApiError> {
    let image = state.engine.inspect(&id).await?.image_id;
    Ok(Json(show(state.engine.images().get(&image).await?, ApiVersion::NEWEST)))
}

fn show(image: Image, version: ApiVersion) -> dto::ImageInspectResponse {
    // Since version 1.52, empty fields are left out.
    let text = |text: String| Some(text).filter(|text| !text.is_empty() || version < ApiVersion(1, 52));
    let comment = image.config.history.last().map(|entry| entry.comment.clone()).unwrap_or_default();
    // The settings of the container that ran the last build step; for images that were not built that way, their own
    // settings.
    let old = (version < ApiVersion(1, 45)).then(|| {
        let kept = image.config.extra.get("container_config").filter(|config| config.is_object());
        kept.cloned().unwrap_or_else(|| config(image.config.config.clone(), version))
    });
    let container = image.config.extra.get("container").and_then(Value::as_str).unwrap_or_default().to_owned();
    let docker_version = image.config.extra.get("docker_version").and_then(Value::as_str).unwrap_or_default();
    dto::ImageInspectResponse {
        id: image.id.to_string(),
        repo_tags: image.repo_tags,
        repo_digests: image.repo_digests,
        parent: text(image.parent.map(|parent| parent.to_string()).unwrap_or_default()),
        comment: text(comment),
        created: image.config.created.clone().filter(|text| !text.is_empty()),
        container: old.is_some().then_some(container),
        container_config: old,
        docker_version: text(docker_version.to_owned()),
        author: text(image.config.author),
        config: config(image.config.config, version),
        architecture: image.config.architecture,
        variant: image.config.variant,
        os: image.config.os,
        size: image.size,
        virtual_size: (version < ApiVersion(1, 44)).then_some(image.size),
        graph_driver: GraphDriver { name: "overlay2".to_owned(), data: [].into() },
        root_fs: dto::RootFs {
            kind: "layers".to_owned(),
            layers: image.layers.iter().map(ToString::to_string).collect(),
        },
        manifests: None,
        metadata: dto::ImageInspectMetadata { last_tag_time: time::format_rfc3339(image.last_tagged) },
    }
}

/// Formats an image's configuration. Older versions also contain unset fields, and up to 1.49 fields of a container's
/// configuration that images do not have.
fn config(config: ContainerConfig, version: ApiVersion) -> Value {
    let mut shown = Map::new();
    if version < ApiVersion(1, 50) {
        for (name, empty) in [
            ("Hostname", json!("")),
            ("Domainname", json!("")),
            ("AttachStdin", json!(false)),
            ("AttachStdout", json!(false)),
            ("AttachStderr", json!(false)),
            ("Tty", json!(false)),
            ("OpenStdin", json!(false)),
            ("StdinOnce", json!(false)),
            ("Image", json!("")),
        ] {
            shown.insert(name.to_owned(), empty);
        }
    }
    if version < ApiVersion(1, 52) {
        for (name, empty) in [
            ("User", json!("")),
            ("Env", json!([])),
            ("Cmd", Value::Null),
            ("Volumes", Value::Null),
            ("WorkingDir", json!("")),
            ("Entrypoint", Value::Null),
            ("OnBuild", Value::Null),
            ("Labels", Value::Null),
        ] {
            shown.insert(name.to_owned(), empty);
        }
    }
    let own = ContainerConfig { extra: Map::new(), ..config };
    if let Ok(Value::Object(own)) = json::to_value(&own) {
        shown.extend(own);
    }
    Value::Object(shown)
}

pub async fn history(
    state: ApiState,
    name: &str,
    params: QueryParams,
) -> Result<Json<Vec<dto::ImageHistoryItem>>, ApiError> {
    let image = find(&state, name, &params).await?;
    let lines = state.engine.images().history(&image.id.to_string()).await?;
    Ok(Json(
        lines
            .into_iter()
            .map(|entry| dto::ImageHistoryItem {
                id: entry.id.map_or_else(|| "<missing>".to_owned(), |id| id.to_string()),
                created: entry.created.map_or(0, |created| created.as_second()),
                created_by: entry.created_by,
                tags: (!entry.tags.is_empty()).then_some(entry.tags),
                size: entry.size,
                comment: entry.comment,
            })
            .collect(),
    ))
}
