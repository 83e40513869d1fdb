//! Copies images, by piping the other engine's archive into Hoist.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use hoist_cli_base::{
    Context,
    client::{Client, path_segment},
    failure::Failure,
    format::short_id,
    progress::{ProgressBoard, ProgressStatus},
};
use hoist_docker::dto::image::{ImageInspectResponse, ImageListEntry, ProgressMessage};
use hoist_oci::Platform;
use hoist_registry::Reference;
use http_body_util::BodyExt;

use super::{
    image_fallback,
    inventory::Container,
    source::SourceEngine,
    step::{Action, ObjectKind, Step},
};

const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub struct PlannedImage {
    pub step: Step,
    /// The names that Hoist lacks; the id for an image without a name.
    missing: Vec<String>,
    original: ImageInspectResponse,
    /// The platform to request, as JSON, if it is not this machine's.
    platform: Option<String>,
}

/// Returns an image's id with its algorithm, which Podman omits in some places.
pub fn full_id(id: &str) -> String {
    format!("sha256:{}", id.trim_start_matches("sha256:"))
}

pub fn tags(image: &ImageListEntry) -> impl Iterator<Item = &str> {
    image.repo_tags.iter().map(String::as_str).filter(|tag| *tag != "<none>:<none>" && !tag.contains('@'))
}

/// Returns whether two references differ at most in the default registry and tag.
pub fn is_same_name(one: &str, other: &str) -> bool {
    let familiar = |name: &str| Reference::parse(name).ok().map(|name| name.with_default_tag().familiar());
    familiar(one).is_some_and(|one| Some(one) == familiar(other))
}

/// Returns a name of the image that a container runs. The name that it was created with may have moved to another image.
pub fn name_for(container: &Container, images: &[ImageListEntry]) -> Option<String> {
    let image = images.iter().find(|image| full_id(&image.id) == full_id(&container.image))?;
    let given = &container.config.image;
    if tags(image).any(|tag| is_same_name(tag, given)) {
        Some(given.clone())
    } else {
        tags(image).next().map(str::to_owned)
    }
}

pub async fn inspect(client: &Client, name: &str) -> Result<Option<ImageInspectResponse>, Failure> {
    match client.get(format!("/images/{}/json", path_segment(name))).answer().await {
        Err(error) if error.status() == Some(404) => Ok(None),
        image => Ok(Some(image?)),
    }
}

/// With containerd's store, Docker's id is not the digest of the configuration, and so differs from Hoist's.
fn is_same_image(one: &ImageInspectResponse, other: &ImageInspectResponse) -> bool {
    let created = |image: &ImageInspectResponse| {
        image.created.as_ref().and_then(|time| time.parse().ok()).map(jiff::Timestamp::as_second)
    };
    full_id(&one.id) == full_id(&other.id)
        || one.root_fs.layers == other.root_fs.layers && created(one) == created(other)
}

/// Inspects an image for the platform that is to be copied, and returns that too unless it is this machine's.
async fn inspect_original(source: &SourceEngine, id: &str) -> Result<(ImageInspectResponse, Option<String>), Failure> {
    let request = || source.client.get(format!("/images/{id}/json"));
    let image: ImageInspectResponse = match request().flag("manifests", true).answer().await {
        Err(error) if error.status() == Some(404) => ImageInspectResponse::default(),
        image => image?,
    };
    let Some(platform) = foreign_platform(&image) else { return Ok((image, None)) };

    let platform = serde_json::to_string(platform)?;
    let image = request().query("platform", &platform).answer().await?;
    Ok((image, Some(platform)))
}

/// Chooses among the platforms that containerd's store has of an image: one that containers use, and preferably this
/// machine's, for which it returns `None`.
fn foreign_platform(image: &ImageInspectResponse) -> Option<&Platform> {
    let is_foreign = |platform: &Platform| platform.architecture != Platform::host().architecture;
    let present = image.manifests.iter().flatten().filter_map(|manifest| {
        manifest.image_data.as_ref().filter(|data| manifest.available || data.size.unpacked > 0)
    });

    let chosen = present.min_by_key(|data| (data.containers.is_empty(), is_foreign(&data.platform)))?;
    is_foreign(&chosen.platform).then_some(&chosen.platform)
}

pub async fn plan(context: &Context, source: &SourceEngine, image: &ImageListEntry) -> Result<PlannedImage, Failure> {
    let id = full_id(&image.id);
    let (theirs, platform) = inspect_original(source, &id).await?;
    let mut names: Vec<&str> = tags(image).collect();
    let mut step = Step::new(ObjectKind::Image, names.first().copied().unwrap_or(&short_id(&id, false)), Action::Copy);
    step.key.1.clone_from(&id);
    step.size = u64::try_from(image.size).ok();
    if let Some(others) = names.get(1..).filter(|others| !others.is_empty()) {
        step.notes.push(format!("also named {}", others.join(", ")));
    }
    if names.is_empty() {
        names.push(&id);
    }
    let mut missing = Vec::new();
    for name in names {
        match inspect(&context.client, name).await? {
            None => missing.push(name.to_owned()),
            Some(ours) if is_same_image(&ours, &theirs) => {}
            Some(_) => step.decide(
                Action::Blocked,
                format!("Hoist has another image named {name}; to replace it, run \"hoist rmi {name}\" first"),
            ),
        }
    }
    if missing.is_empty() && step.action == Action::Copy {
        step.action = Action::Exists;
    }
    Ok(PlannedImage { step, missing, original: theirs, platform })
}

/// Copies an image, and returns its id in Hoist.
pub async fn copy(
    context: &Context,
    source: &SourceEngine,
    image: &PlannedImage,
    board: &mut ProgressBoard,
) -> Result<String, Failure> {
    let received = Arc::new(AtomicU64::new(0));
    let mut transfer = Box::pin(transfer(context, source, image, received.clone()));
    let (row, size) = (image.step.to_string(), image.step.size.unwrap_or(0));
    let transferred = loop {
        let done = received.load(Ordering::Relaxed);
        board.set(&row, &row, "Copying", ProgressStatus::Working, Some((done, size.max(done))));
        if let Ok(result) = tokio::time::timeout(PROGRESS_INTERVAL, &mut transfer).await {
            break result;
        }
    };

    let name = match transferred {
        Err(failure) if !image.original.repo_digests.is_empty() => {
            board.set(&row, &row, "Pulling", ProgressStatus::Working, None);
            pull_instead(context, image).await.map_err(|error| {
                Failure::new(format!("{failure}; pulling it failed too: {error}")).hint(format!(
                    "log in to its registry with \"hoist login\", or build it again under {}; then migrate again",
                    source.name
                ))
            })?
        }
        result => result?,
    };

    // Loading has checked the layers' contents against these digests.
    match inspect(&context.client, &name).await? {
        Some(copy) if copy.root_fs.layers == image.original.root_fs.layers => Ok(copy.id),
        _ => Err(Failure::new(format!("the copy does not have the layers of {}'s image", source.name))),
    }
}

/// Pulls an image from the registry that it came from, and gives it its names. Returns a reference to it.
async fn pull_instead(context: &Context, image: &PlannedImage) -> Result<String, Failure> {
    let original = &image.original;
    let platform = format!("{}/{}/{}", original.os, original.architecture, original.variant.as_deref().unwrap_or(""));
    let pulled =
        image_fallback::pull_by_digest(context, &original.repo_digests, platform.trim_end_matches('/')).await?;

    for name in image.missing.iter().filter(|name| !name.starts_with("sha256:")) {
        image_fallback::tag(context, &pulled, name).await?;
    }
    Ok(pulled)
}

/// Returns the name or id under which the image was loaded.
async fn transfer(
    context: &Context,
    source: &SourceEngine,
    image: &PlannedImage,
    received: Arc<AtomicU64>,
) -> Result<String, Failure> {
    let request =
        image.missing.iter().fold(source.client.get("/images/get"), |request, name| request.query("names", name));
    let request = request.query_opt("platform", image.platform.as_ref());
    let archive = request.send().await?.into_body().map_err(io::Error::other).map_frame(move |frame| {
        received.fetch_add(frame.data_ref().map_or(0, |data| data.len() as u64), Ordering::Relaxed);
        frame
    });
    let load = context.client.post("/images/load").flag("quiet", true);
    let mut lines = load.stream(BodyExt::boxed(archive), "application/x-tar").lines().await?;
    let mut loaded = None;
    while let Some(message) = lines.next::<ProgressMessage>().await? {
        if let Some(error) = message.error {
            return Err(Failure::new(error));
        }
        if let Some((_, name)) = message.stream.as_deref().and_then(|line| line.split_once(": ")) {
            loaded = Some(name.trim().to_owned());
        }
    }
    loaded.ok_or_else(|| Failure::new(format!("{}'s archive contains no image", source.name)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn another_platform_is_copied_if_only_it_is_present_or_in_use() {
        let manifest = |architecture: &str, available: bool, containers: usize| {
            let platform = json!({"os": "linux", "architecture": architecture});
            let data = json!({"Platform": platform, "Containers": vec!["id"; containers]});
            json!({"ID": "", "Available": available, "ImageData": data})
        };

        for (has_native, containers, is_foreign) in [(false, 0, true), (true, 1, true), (true, 0, false)] {
            let manifests =
                [manifest("other", true, containers), manifest(&Platform::host().architecture, has_native, 0)];
            let image = serde_json::from_value(json!({"Manifests": manifests})).unwrap();

            assert_eq!(foreign_platform(&image).is_some(), is_foreign);
        }
    }
}
