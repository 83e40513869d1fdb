//! Resolves an image's digest at its registry, so that all nodes run the same image.

use std::time::Duration;

use hoist_cli_base::{Context, client::path_segment, credentials};
use hoist_docker::dto::image::DistributionInspect;
use hoist_docker::dto::service as dto;

/// How long to wait for a registry. Nodes can also find the image by its name alone.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(5);

/// Pins the image to the digest that its name currently has at the registry. If that is unknown, prints a message and
/// keeps the name.
#[hoist_toolbox::boxed(local)]
pub async fn resolve(cx: &Context, spec: &mut dto::ServiceSpec) {
    let Some(container) = &mut spec.task_template.container_spec else { return };
    if container.image.contains('@') {
        return;
    }
    let auth = credentials::header_for(cx, &container.image).ok().flatten();
    let path = format!("/distribution/{}/json", path_segment(&container.image));
    let found = cx.client.get(path).header_opt("x-registry-auth", auth).answer::<DistributionInspect>();
    let Ok(Ok(found)) = tokio::time::timeout(REGISTRY_TIMEOUT, found).await else {
        cx.printer.say(format!(
            "cannot get the digest of image {} from a registry; each node will use the image that it has or finds \
            under this name, which may differ",
            container.image
        ));
        return;
    };
    let (name, digest) = (&container.image, found.descriptor.digest);
    let tagged = name.rsplit('/').next().is_some_and(|last| last.contains(':'));
    container.image = if tagged { format!("{name}@{digest}") } else { format!("{name}:latest@{digest}") };
    spec.task_template.placement.get_or_insert_default().platforms = found
        .platforms
        .into_iter()
        .map(|platform| dto::Platform { architecture: platform.architecture, os: platform.os })
        .collect();
}

/// Returns the image's name with its current digest at the registry, or only the name if the digest is unknown.
#[hoist_toolbox::boxed(local)]
pub async fn pinned(cx: &Context, name: &str) -> String {
    let mut spec = dto::ServiceSpec::default();
    spec.task_template.container_spec.get_or_insert_default().image = name.to_owned();
    resolve(cx, &mut spec).await;
    spec.task_template.container_spec.map_or_else(|| name.to_owned(), |container| container.image)
}
