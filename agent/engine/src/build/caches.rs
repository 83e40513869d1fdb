//! Converts external caches and indexes to the types of the image store.

use std::path::PathBuf;
use std::sync::Arc;

use hoist_build::{BuildError, CacheDocument, CachePlace, IndexedImage, LayerBlob, NewImage, NewIndex, Report};
use hoist_image::{
    BuildLayer, BuildOptions, BuiltLayer, CacheManifest, Compression, Descriptor, Error, Images, IndexForm, IndexImage,
    LayerArchive, Platform, Reference,
};

use super::worker::{digest, engine_error, names};

/// Converts a new image to the image store's build options.
pub(super) fn options(image: &NewImage) -> Result<BuildOptions, BuildError> {
    let layers = image
        .layers
        .iter()
        .map(|(name, layer)| {
            let archive = LayerArchive { diff_id: layer.diff_id.clone(), size: layer.archive, files: layer.files };
            BuiltLayer { name: name.clone(), archive }
        })
        .collect();
    Ok(BuildOptions {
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

pub(super) fn index(index: NewIndex) -> Result<(Vec<IndexImage>, Vec<Reference>, IndexForm), BuildError> {
    let form = IndexForm { oci: index.oci, layers: index.layers, annotations: index.annotations };
    Ok((index_images(index.images)?, names(&index.names)?, form))
}

async fn place(place: CachePlace) -> Result<hoist_image::CachePlace, BuildError> {
    Ok(match place {
        CachePlace::Directory(path) => hoist_image::CachePlace::Directory(path),
        CachePlace::Registry { reference, logins } => {
            let reference = Reference::parse(&reference).map_err(|error| engine_error(Error::from(error)))?;
            let auth = logins.of(reference.domain()).await?;
            hoist_image::CachePlace::Registry { reference: reference.with_default_tag(), auth }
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
    images: &Images,
    from: CachePlace,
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
    images: &Images,
    from: CachePlace,
    layer: &LayerBlob,
    diff_id: &str,
    below: Vec<PathBuf>,
    report: Report,
) -> Result<BuildLayer, BuildError> {
    let layer = descriptor(layer)?;
    let (part, total) = (format!("Downloading {}", layer.digest.short()), layer.size);
    let heard = move |n| report(part.clone(), n, Some(total));
    images.fetch_cache_layer(&place(from).await?, &layer, &digest(diff_id)?, below, &heard).await.map_err(engine_error)
}

pub(super) async fn put_layer(
    images: &Images,
    to: CachePlace,
    name: &str,
    known: Option<&LayerBlob>,
    (compression, level): (Compression, Option<i32>),
    report: Report,
) -> Result<LayerBlob, BuildError> {
    let known = known.map(descriptor).transpose()?;
    let how = (compression, level);
    let part: Arc<str> = format!("Pushing {}", name.get(..12).unwrap_or(name)).into();
    let sent = move |n, total| report(part.to_string(), n, Some(total));
    let put = images.put_cache_layer(&place(to).await?, name, known.as_ref(), how, &sent).await;
    put.map(|put| blob(&put)).map_err(engine_error)
}

pub(super) async fn put(images: &Images, to: CachePlace, document: CacheDocument) -> Result<String, BuildError> {
    let layers = document.layers.iter().map(descriptor).collect::<Result<_, _>>()?;
    let manifest = CacheManifest { config_type: document.kind, config: document.config, layers };
    let digest = images.put_cache(&place(to).await?, &manifest).await.map_err(engine_error)?;
    Ok(digest.to_string())
}
