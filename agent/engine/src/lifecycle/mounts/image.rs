//! Mounts of images. A container keeps the image that the name referred to at its creation.

use std::path::PathBuf;

use hoist_image::ImageId;
use hoist_proto::id::ContainerId;
use hoist_proto::spec::ContainerSpec;

use crate::inner::EngineInner;
use crate::lifecycle::job;
use crate::record::{ContainerRecord, PlannedMount};
use crate::rootfs::LayerUnion;
use crate::spec::{BindOptions, ReadyMount};
use crate::{EngineError, Result};

/// Records the images that a new container mounts, and protects their files from removal.
pub(crate) async fn hold_all(
    engine: &EngineInner,
    id: &ContainerId,
    spec: &ContainerSpec,
    mounts: &mut [PlannedMount],
) -> Result<()> {
    for planned in mounts {
        let Some(name) = planned.mount.image() else { continue };
        // The image may still be pulled before the start, which reports the error otherwise.
        if let Ok(image) = find(engine, spec, name).await {
            engine.options.images.hold_mounted_image(id.as_str(), &image).await?;
            planned.image = Some(image);
        }
    }
    Ok(())
}

/// Returns the layers of a mount's image, the topmost first.
pub(super) async fn hold_layers(
    engine: &EngineInner,
    record: &ContainerRecord,
    PlannedMount { mount, image, .. }: &PlannedMount,
) -> Result<Vec<PathBuf>> {
    let image = match image {
        Some(image) => image.clone(),
        None => find(engine, &record.spec, mount.image().unwrap_or_default()).await?,
    };
    Ok(engine.options.images.hold_mounted_image(record.id.as_str(), &image).await?)
}

pub(super) async fn prepare(
    engine: &EngineInner,
    record: &ContainerRecord,
    planned: &PlannedMount,
) -> Result<ReadyMount> {
    let mount = &planned.mount;
    let name = mount.image().unwrap_or_default();
    let layers = hold_layers(engine, record, planned).await?;
    let (path, target) = (mount.subpath.as_deref().unwrap_or("/"), mount.target.clone());
    match LayerUnion::new(layers).sources(path).as_slice() {
        [] => Err(EngineError::InvalidParameter(format!(
            "cannot access path {path:?} of image {name:?}: no such file or directory"
        ))),
        // overlayfs needs two layers.
        [source] => {
            let options = BindOptions { read_only: true, ..BindOptions::default() };
            Ok(ReadyMount::Bind { source: source.clone(), target, options })
        }
        lower => Ok(ReadyMount::Overlay { lower: lower.to_vec(), target }),
    }
}

async fn find(engine: &EngineInner, spec: &ContainerSpec, name: &str) -> Result<ImageId> {
    let image = engine.options.images.get(name).await?;
    let is_trusted = spec.run_as.as_ref().is_some_and(|run_as| run_as.trusted.iter().any(|source| source == name));
    if !is_trusted {
        job::check_image_owner(spec, &image)?;
    }
    Ok(image.id)
}
