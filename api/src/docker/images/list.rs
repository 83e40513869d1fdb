//! `GET /images/json`.

use axum::{Json, extract::State};
use hoist_image::{ContainerUse, ImageListFilter, ImageSummary, PlatformVariant};
use hoist_toolbox::path_match;

use crate::{
    ApiState,
    dto::image::{self as dto, ImageListEntry},
    error::ApiError,
    params::{QueryParams, parse_timestamp},
    version::ApiVersion,
};

pub async fn list(
    State(state): State<ApiState>,
    version: ApiVersion,
    params: QueryParams,
) -> Result<Json<Vec<ImageListEntry>>, ApiError> {
    let filters = params.filters()?.only(&["before", "dangling", "label", "label!", "reference", "since", "until"])?;
    let one = |key: &str| match filters.get(key) {
        [] => Ok(None),
        [value] => Ok(Some(value.clone())),
        _ => Err(ApiError::bad_request(format!("invalid filter '{key}': specified more than once"))),
    };
    let until = filters.get("until").iter().map(|text| parse_timestamp(text, "until", state.now()));
    let until = until.collect::<Result<Vec<_>, _>>()?;
    let mut filter = ImageListFilter {
        dangling: filters.flag("dangling")?,
        reference: filters.get("reference").to_vec(),
        label: filters.get("label").to_vec(),
        before: one("before")?,
        since: one("since")?,
        // An image must be older than all of them.
        until: until.into_iter().min(),
    };
    // The older form of the reference filter.
    if version < ApiVersion(1, 41)
        && let Some(pattern) = params.text("filter")
    {
        filter.reference.push(pattern.to_owned());
    }
    if let Some(pattern) = filter.reference.iter().find(|pattern| path_match(pattern, "").is_none()) {
        return Err(ApiError::bad_request(format!("invalid image name pattern {pattern:?}")));
    }
    let mut images = state.engine.images().list(&filter).await?;
    images.retain(|image| filters.labels(&image.labels));
    if params.flag("identity") {
        return Err(ApiError::bad_request(
            "identity is not supported: Hoist does not record who signed or built an image",
        ));
    }
    let with_manifests = version >= ApiVersion(1, 47) && params.flag("manifests");
    let users = if version >= ApiVersion(1, 51) || with_manifests { state.engine.image_uses() } else { Vec::new() };
    let lines = images.iter().map(|image| {
        let mut line = line(image, version);
        if params.flag("shared-size") {
            line.shared_size = i64::try_from(image.shared_size).unwrap_or(i64::MAX);
        }
        if version >= ApiVersion(1, 51) {
            line.containers = i64::try_from(users.iter().filter(|user| user.image == image.id).count()).unwrap_or(0);
        }
        if with_manifests {
            line.manifests = Some(manifests(&image.variants, &users));
        }
        line
    });
    Ok(Json(lines.collect()))
}

/// Returns the platforms that are stored here for an image's name (from version 1.47 on).
pub fn manifests(variants: &[PlatformVariant], users: &[ContainerUse]) -> Vec<dto::ImageManifestSummary> {
    let manifest = |variant: &PlatformVariant| dto::ImageManifestSummary {
        id: variant.manifest.digest.to_string(),
        descriptor: Some(variant.manifest.clone()),
        available: true,
        kind: "image".to_owned(),
        size: dto::ManifestSize { content: variant.content, total: variant.content + variant.unpacked },
        image_data: Some(dto::ManifestImage {
            platform: variant.platform.clone(),
            containers: users.iter().filter(|u| u.image == variant.id).map(|u| u.container.clone()).collect(),
            size: dto::UnpackedSize { unpacked: variant.unpacked },
        }),
    };
    variants.iter().map(manifest).collect()
}

/// Converts an image to an entry of the list.
pub fn line(image: &ImageSummary, version: ApiVersion) -> ImageListEntry {
    let size = i64::try_from(image.size).unwrap_or(i64::MAX);
    // Up to version 1.42, images without names were shown with `<none>` placeholders.
    let has_placeholders = version < ApiVersion(1, 43) && image.repo_tags.is_empty() && image.repo_digests.is_empty();
    let none = |list: &[String], word: &str| if has_placeholders { vec![word.to_owned()] } else { list.to_vec() };
    ImageListEntry {
        containers: -1,
        created: image.created.map_or(0, |created| created.as_second()),
        id: image.id.to_string(),
        labels: image.labels.clone(),
        parent_id: image.parent.as_ref().map(ToString::to_string).unwrap_or_default(),
        repo_digests: none(&image.repo_digests, "<none>@<none>"),
        repo_tags: none(&image.repo_tags, "<none>:<none>"),
        shared_size: -1,
        size,
        virtual_size: (version < ApiVersion(1, 44)).then_some(size),
        manifests: None,
    }
}
