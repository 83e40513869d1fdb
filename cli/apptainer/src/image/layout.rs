//! Reads images from OCI's image layout and from the archives of `docker save`.

use std::path::{Path, PathBuf};

use hoist_image::{AnyManifest, Descriptor, ImageConfig, Index, Platform, decompress};
use hoist_toolbox::json;
use serde::{Deserialize, de::DeserializeOwned};

use super::registry::FetchedImage;
use crate::container::mount_points::find;
use crate::failure::{ApptainerError, ErrorContext, Result};

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DockerArchiveImage {
    config: String,
    #[serde(default)]
    repo_tags: Option<Vec<String>>,
    #[serde(default)]
    layers: Vec<String>,
}

/// Unpacks an archive of images, plain or compressed, to a directory.
pub(crate) fn unpack(archive: &Path, to: &Path) -> Result<()> {
    use std::os::fd::AsFd;
    let file = fs_err::File::open(archive)?;
    let reader = decompress(std::io::BufReader::with_capacity(1 << 20, file))?;
    let owner = Some((rustix::process::geteuid().as_raw(), rustix::process::getegid().as_raw()));
    let options = hoist_image::unpack::UnpackOptions { owner, ..Default::default() };
    let root = fs_err::File::open(to)?;
    let reader = std::io::BufReader::with_capacity(1 << 20, reader);
    hoist_image::unpack::unpack(root.file().as_fd(), reader, &options).doing(|| archive.display().to_string())?;
    Ok(())
}

/// Returns the path of a file in the layout. Names in archives are not trusted and must not lead outside.
fn path_in_layout(root: &Path, name: &str) -> Result<PathBuf> {
    let found = find(root, Path::new(name))?;
    if found.missing.as_os_str().is_empty() && root.join(&found.existing).is_file() {
        return Ok(root.join(found.existing));
    }
    Err(ApptainerError::new(format!("{name} is missing from the image")))
}

fn document<T: DeserializeOwned>(root: &Path, name: &str) -> Result<T> {
    let text = fs_err::read(path_in_layout(root, name)?)?;
    json::from_slice(&text).doing(|| format!("{name} in the image is malformed"))
}

/// Reads an image from the files of `docker save`; `name` selects one of several.
pub(crate) fn docker(root: &Path, name: Option<&str>) -> Result<FetchedImage> {
    let images: Vec<DockerArchiveImage> = document(root, "manifest.json")?;
    let names: Vec<String> = images.iter().flat_map(|image| image.repo_tags.iter().flatten().cloned()).collect();
    let has_name = |image: &&DockerArchiveImage| match name {
        Some(name) => image.repo_tags.iter().flatten().any(|tag| tag == name || tag.ends_with(&format!("/{name}"))),
        None => true,
    };
    let mut chosen = images.iter().filter(has_name);
    let (Some(image), None) = (chosen.next(), chosen.next()) else {
        return Err(ApptainerError::new(format!(
            "the archive has {} images; choose one: {}",
            images.len(),
            names.join(", ")
        )));
    };
    let layers = image.layers.iter().map(|layer| path_in_layout(root, layer)).collect::<Result<_>>()?;
    Ok(FetchedImage { layers, config: document(root, &image.config)? })
}

/// Reads an image from an OCI layout; `tag` selects one of several.
pub(crate) fn oci(root: &Path, tag: Option<&str>, platform: &Platform) -> Result<FetchedImage> {
    let blob = |entry: &Descriptor| format!("blobs/{}/{}", entry.digest.algorithm().name(), entry.digest.hex());
    let mut index: Index = document(root, "index.json")?;
    if let Some(tag) = tag {
        let is_named =
            |entry: &Descriptor| entry.annotations.get("org.opencontainers.image.ref.name").is_some_and(|n| n == tag);
        index.manifests.retain(is_named);
        if index.manifests.is_empty() {
            return Err(ApptainerError::new(format!("the layout has no image with the tag {tag:?}")));
        }
    }
    for _ in 0..4 {
        // A layout with a single image often does not specify a platform.
        let only = (index.manifests.len() == 1).then(|| &index.manifests[0]);
        let entry = only.or_else(|| index.choose(platform));
        let entry = entry.ok_or_else(|| ApptainerError::new(format!("the layout has no image for {platform}")))?;
        let text = fs_err::read(path_in_layout(root, &blob(entry))?)?;
        match AnyManifest::parse(&text, Some(&entry.media_type))? {
            AnyManifest::Index(inner) => index = inner,
            AnyManifest::Image(manifest) => {
                let layers =
                    manifest.layers.iter().map(|layer| path_in_layout(root, &blob(layer))).collect::<Result<_>>()?;
                let config: ImageConfig = document(root, &blob(&manifest.config))?;
                return Ok(FetchedImage { layers, config });
            }
        }
    }
    Err(ApptainerError::new("the layout has too many nested indexes"))
}
