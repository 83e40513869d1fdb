//! Converts the name of an image to a directory that can be a container's root.

pub(crate) mod cache;
mod flatten;
pub(crate) mod in_use;
mod layout;
pub(crate) mod metadata;
pub(crate) mod registry;
pub(crate) mod source;

use std::path::{Path, PathBuf};

use hoist_image::{ContainerConfig, Platform};

use crate::args::RegistryFlags;
use crate::failure::{ApptainerError, ErrorContext, Result};
use crate::sif::SifImage;
use crate::squashfs;
use cache::ImageCache;
use registry::FetchedImage;
use source::ImageSource;

/// Returns the root directory of an image that a container is started from. It is unpacked first if necessary.
pub(crate) fn root(source: &ImageSource, registry: &RegistryFlags) -> Result<PathBuf> {
    match source {
        ImageSource::Path(path) if path.is_dir() => Ok(fs_err::canonicalize(path)?),
        ImageSource::Path(path) if !path.exists() => {
            let (name, file) = (path.display(), path.extension().is_some() || path.is_absolute());
            let hint = if file { String::new() } else { format!("; for an image in a registry, use docker://{name}") };
            Err(ApptainerError::new(format!("image {name} does not exist{hint}")))
        }
        ImageSource::Path(path) => of_file(path, &path.display().to_string()),
        ImageSource::Docker(name) => {
            let cache = ImageCache::open()?;
            let platform = Platform::host();
            let found = registry::wait(registry::find(name, &platform, registry))?;
            cache.image(&format!("oci-{}", found.digest), &name.familiar(), |to| {
                let fetched = registry::wait(found.fetch(&cache))?;
                write_oci(&fetched, to)?;
                remove_uncached_blobs(&cache, registry, &fetched.layers)
            })
        }
        ImageSource::Oras(name) => {
            let cache = ImageCache::open()?;
            let file = registry::wait(async {
                registry::find(name, &Platform::host(), registry).await?.fetch_sif(&cache).await
            })?;
            of_file(&file, &name.familiar())
        }
        ImageSource::DockerArchive(path, _) | ImageSource::OciArchive(path, _) => {
            let cache = ImageCache::open()?;
            let digest = cache.digest(&fs_err::File::open(path)?)?;
            cache.image(&format!("archive-{digest}"), &path.display().to_string(), |to| {
                write_oci(&local(source, &cache, &Platform::host())?.fetched, to)
            })
        }
        ImageSource::Oci(..) => {
            Err(ApptainerError::new("an OCI layout must be built first: apptainer build image.sif oci:DIRECTORY"))
        }
        ImageSource::Instance(name) => Err(ApptainerError::new(format!("instance://{name} is not an image"))),
    }
}

fn of_file(path: &Path, what: &str) -> Result<PathBuf> {
    // Open the file first, because a wrong file name is the most common error.
    let file = fs_err::File::open(path)?;
    let image = SifImage::open(path).doing(|| what.to_owned())?;
    let cache = ImageCache::open()?;
    let reader = image.root().doing(|| what.to_owned())?;
    let digest = cache.digest(&file)?;
    cache.image(&digest, what, |to| Ok(squashfs::extract(&reader, to)?))
}

/// Removes downloaded layers if the cache must not keep them.
pub(crate) fn remove_uncached_blobs(cache: &ImageCache, registry: &RegistryFlags, layers: &[PathBuf]) -> Result<()> {
    if registry.disable_cache {
        for layer in layers.iter().filter(|layer| layer.starts_with(cache.blobs())) {
            // The same layer may occur twice.
            let _ = fs_err::remove_file(layer);
        }
    }
    Ok(())
}

/// An image on the disk, and the directory to which its archive was unpacked.
pub(crate) struct LocalImage {
    pub fetched: FetchedImage,
    _directory: Option<cache::BuildTempDir>,
}

/// Reads an image from an archive or a layout.
pub(crate) fn local(source: &ImageSource, cache: &ImageCache, platform: &Platform) -> Result<LocalImage> {
    let unpacked = |archive: &Path| -> Result<cache::BuildTempDir> {
        let directory = cache.temporary()?;
        layout::unpack(archive, directory.path())?;
        Ok(directory)
    };
    Ok(match source {
        ImageSource::DockerArchive(path, name) => {
            let directory = unpacked(path)?;
            LocalImage { fetched: layout::docker(directory.path(), name.as_deref())?, _directory: Some(directory) }
        }
        ImageSource::OciArchive(path, tag) => {
            let directory = unpacked(path)?;
            LocalImage {
                fetched: layout::oci(directory.path(), tag.as_deref(), platform)?,
                _directory: Some(directory),
            }
        }
        ImageSource::Oci(path, tag) => LocalImage {
            fetched: layout::oci(&fs_err::canonicalize(path)?, tag.as_deref(), platform)?,
            _directory: None,
        },
        _ => return Err(ApptainerError::new("not an archive or a layout")),
    })
}

/// Writes an OCI image as a directory with Apptainer's files in it.
pub(crate) fn write_oci(image: &FetchedImage, to: &Path) -> Result<()> {
    flatten::flatten(&image.layers, to)?;
    let config: &ContainerConfig = &image.config.config;
    metadata::add_base(to)?;
    metadata::add_oci(to, config)?;
    metadata::write_labels(to, &config.labels)
}
