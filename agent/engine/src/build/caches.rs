//! Converts external caches and indexes to the types of the image store.

use std::path::PathBuf;
use std::sync::Arc;

use hoist_build::{
    BuildError, CacheDocument, ExternalCache, IndexedImage, LayerBlob, NewImage, NewIndex, ProgressCallback,
};
use hoist_image::{
    BuildLayer, BuiltImageOptions, BuiltLayer, CacheManifest, Compression, Descriptor, Error, ImageStore, IndexFormat,
    IndexImage, LayerArchive, Platform, Reference,
};

use super::worker::{digest, engine_error, names};

/// Converts a new image to the image store's build options.
pub(super) fn options(image: &NewImage) -> Result<BuiltImageOptions, BuildError> {
    let layers = image
        .layers
        .iter()
        .map(|(name, layer)| {
            let archive = LayerArchive { diff_id: layer.diff_id.clone(), size: layer.archive, files: layer.files };
            BuiltLayer { name: name.clone(), archive }
        })
        .collect();
    Ok(BuiltImageOptions {
        base: image.base.as_ref().map(|base| digest(&base.id)).transpose()?,
        layers,
        names: names(&image.names)?,
        oci: image.oci,
        annotations: image.annotations.clone(),
    })
}

fn index_images(images: Vec<IndexedImage>) -> Result<Vec<IndexImage>, BuildError> {
    images
        .into_iter()
        .map(|IndexedImage { platform, image, attestations }| {
            let options = options(&image)?;
            Ok(IndexImage { platform, config: image.config, options, attestations })
        })
        .collect()
}

pub(super) fn index(index: NewIndex) -> Result<(Vec<IndexImage>, Vec<Reference>, IndexFormat), BuildError> {
    let form = IndexFormat { oci: index.oci, layers: index.layers, annotations: index.annotations };
    Ok((index_images(index.images)?, names(&index.names)?, form))
}

async fn place(place: ExternalCache) -> Result<hoist_image::CacheLocation, BuildError> {
    Ok(match place {
        ExternalCache::Directory(path) => hoist_image::CacheLocation::Directory(path),
        ExternalCache::Registry { reference, logins } => {
            let reference = Reference::parse(&reference).map_err(|error| engine_error(Error::from(error)))?;
            let auth = logins.for_registry(reference.domain()).await?;
            hoist_image::CacheLocation::Registry { reference: reference.with_default_tag(), auth }
        }
    })
}

fn blob(descriptor: &Descriptor) -> LayerBlob {
    LayerBlob {
        media_type: descriptor.media_type.clone(),
        digest: descriptor.digest.to_string(),
        size: descriptor.size,
    }
}

fn descriptor(blob: &LayerBlob) -> Result<Descriptor, BuildError> {
    Ok(Descriptor::new(&blob.media_type, digest(&blob.digest)?, blob.size))
}

pub(super) async fn read(
    images: &ImageStore,
    from: ExternalCache,
    platform: &Platform,
) -> Result<Option<CacheDocument>, BuildError> {
    let found = images.read_cache(&place(from).await?, platform).await.map_err(engine_error)?;
    Ok(found.map(|found| CacheDocument {
        kind: found.config_type,
        config: found.config,
        layers: found.layers.iter().map(blob).collect(),
    }))
}

pub(super) async fn fetch_layer(
    images: &ImageStore,
    from: ExternalCache,
    layer: &LayerBlob,
    diff_id: &str,
    below: Vec<PathBuf>,
    report: ProgressCallback,
) -> Result<BuildLayer, BuildError> {
    let layer = descriptor(layer)?;
    let (part, total) = (format!("Downloading {}", layer.digest.short()), layer.size);
    let heard = move |n| report(part.clone(), n, Some(total));
    images.fetch_cache_layer(&place(from).await?, &layer, &digest(diff_id)?, below, &heard).await.map_err(engine_error)
}

pub(super) async fn put_layer(
    images: &ImageStore,
    to: ExternalCache,
    name: &str,
    known: Option<&LayerBlob>,
    (compression, level): (Compression, Option<i32>),
    report: ProgressCallback,
) -> Result<LayerBlob, BuildError> {
    let known = known.map(descriptor).transpose()?;
    let how = (compression, level);
    let part: Arc<str> = format!("Pushing {}", name.get(..12).unwrap_or(name)).into();
    let sent = move |n, total| report(part.to_string(), n, Some(total));
    let put = images.put_cache_layer(&place(to).await?, name, known.as_ref(), how, &sent).await;
    put.map(|put| blob(&put)).map_err(engine_error)
}

pub(super) async fn put(images: &ImageStore, to: ExternalCache, document: CacheDocument) -> Result<String, BuildError> {
    let layers = document.layers.iter().map(descriptor).collect::<Result<_, _>>()?;
    let manifest = CacheManifest { config_type: document.kind, config: document.config, layers };
    let digest = images.put_cache(&place(to).await?, &manifest).await.map_err(engine_error)?;
    Ok(digest.to_string())
}
