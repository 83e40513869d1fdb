//! Other ways to an image that the other engine cannot save. With containerd's store, Docker deletes an image whose
//! name is built again although containers use it, and does not download layers that it has unpacked from others.

use hoist_cli_base::{
    Context,
    client::{incoming_body, path_segment},
    failure::Failure,
    format::short_id,
    progress::Mode,
};
use hoist_cli_engine::image::{name, pull};
use hoist_docker::dto::{container::ContainerListEntry, image::ProgressMessage};

use super::{inventory::Container, source::SourceEngine};

/// Pulls an image by the first of its digests that works, and returns that reference. Its tags may have moved.
pub async fn pull_by_digest(context: &Context, references: &[String], platform: &str) -> Result<String, Failure> {
    let mut failure = Failure::new("it is not from a registry");
    for reference in references {
        match pull::fetch(context, reference, Some(platform), Mode::Quiet).await {
            Ok(()) => return Ok(reference.clone()),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

pub async fn tag(context: &Context, image: &str, new_name: &str) -> Result<(), Failure> {
    let (repository, tag) = name::split(new_name);
    let request = context.client.post(format!("/images/{}/tag", path_segment(image)));
    Ok(request.query("repo", repository).query("tag", tag).done().await?)
}

/// Returns the name of the image that is made of a container's files.
pub fn name_of_export(container: &Container) -> String {
    format!("hoist-migrated:{}", short_id(&container.id, false))
}

/// Imports a container's files as an image. It needs no configuration, as the container's includes its image's.
pub async fn import_files(context: &Context, source: &SourceEngine, container: &Container) -> Result<(), Failure> {
    let listed: Vec<ContainerListEntry> = source.client.get("/containers/json").flag("all", true).answer().await?;
    let entry = listed.into_iter().find(|entry| entry.id == container.id);
    let platform = entry.and_then(|entry| entry.image_manifest_descriptor?.platform);

    let files = source.client.get(format!("/containers/{}/export", container.id)).send().await?;
    let image = name_of_export(container);
    let (repository, tag) = name::split(&image);
    let request = context
        .client
        .post("/images/create")
        .query("fromSrc", "-")
        .query("repo", repository)
        .query("tag", tag)
        .query_opt("platform", platform.map(|platform| platform.to_string()));

    let mut lines = request.stream(incoming_body(files.into_body()), "application/x-tar").lines().await?;
    while let Some(message) = lines.next::<ProgressMessage>().await? {
        if let Some(error) = message.error {
            return Err(Failure::new(format!("cannot import its files: {error}")));
        }
    }
    Ok(())
}
