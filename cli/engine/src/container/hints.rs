//! Suggests similar names when a container or image does not exist.

use hoist_cli_base::{Context, failure::Failure};
use hoist_docker::dto::{container, image};
use hoist_toolbox::suggest;

/// Adds similar names as a hint if a container does not exist.
#[hoist_toolbox::boxed(local)]
pub async fn containers(cx: &Context, failure: Failure, name: &str) -> Failure {
    if !failure.is_not_found() || !failure.hints.is_empty() {
        return failure;
    }
    let Ok(lines) =
        cx.client.get("/containers/json").flag("all", true).answer::<Vec<container::ContainerListEntry>>().await
    else {
        return failure;
    };
    let names: Vec<&str> = lines.iter().flat_map(|line| &line.names).map(|name| name.trim_start_matches('/')).collect();
    match suggest::did_you_mean(&suggest::nearest(name, names)) {
        Some(hint) => failure.hint(hint),
        None => failure,
    }
}

/// Adds similar names as a hint if an image does not exist or cannot be fetched.
#[hoist_toolbox::boxed(local)]
pub async fn images(cx: &Context, failure: Failure, name: &str) -> Failure {
    if !failure.hints.is_empty() || !crate::image::is_missing(cx, name, None).await {
        return failure;
    }
    let Ok(lines) = cx.client.get("/images/json").answer::<Vec<image::ImageListEntry>>().await else { return failure };
    let tags: Vec<String> = lines.into_iter().flat_map(|line| line.repo_tags).collect();
    // If the name has no tag, compare it without tags.
    let known: Vec<&str> = tags
        .iter()
        .map(|tag| {
            if name.rsplit('/').next().is_some_and(|last| last.contains(':')) {
                tag
            } else {
                tag.rsplit_once(':').map_or(tag.as_str(), |(name, _)| name)
            }
        })
        .collect();
    match suggest::did_you_mean(&suggest::nearest(name, known)) {
        Some(hint) => failure.hint(hint),
        None => failure,
    }
}
