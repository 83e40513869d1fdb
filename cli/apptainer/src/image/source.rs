//! Parses the names and sources of images.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use hoist_image::Reference;

use crate::failure::{ApptainerError, ErrorContext, Result};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ImageSource {
    /// `docker://NAME`: an image in a registry.
    Docker(Reference),
    /// `oras://NAME`: a .sif file in a registry.
    Oras(Reference),
    /// `docker-archive:FILE`, as `docker save` writes it.
    DockerArchive(PathBuf, Option<String>),
    /// `oci-archive:FILE`.
    OciArchive(PathBuf, Option<String>),
    /// `oci:DIRECTORY[:TAG]`.
    Oci(PathBuf, Option<String>),
    /// `instance://NAME`.
    Instance(String),
    /// A file or directory.
    Path(PathBuf),
}

/// Unsupported kinds of sources, each with an alternative.
const UNSUPPORTED_SOURCES: [(&str, &str); 7] = [
    ("library", "pull the image with Apptainer, or use the one in a registry (docker://)"),
    ("shub", "Singularity Hub is closed; its images are at datasets.datalad.org/shub"),
    ("docker-daemon", "write the image to a file first: docker save -o image.tar NAME, then docker-archive:image.tar"),
    (
        "containers-storage",
        "write the image to a file first: podman save -o image.tar NAME, then docker-archive:image.tar",
    ),
    ("http", "download the file first"),
    ("https", "download the file first"),
    ("ftp", "download the file first"),
];

impl ImageSource {
    pub fn parse(text: &OsStr) -> Result<ImageSource> {
        let path = || ImageSource::Path(text.into());
        let bytes = text.as_bytes();
        let Some(colon) = bytes.iter().position(|byte| *byte == b':') else { return Ok(path()) };
        let (Ok(kind), rest) = (std::str::from_utf8(&bytes[..colon]), OsStr::from_bytes(&bytes[colon + 1..])) else {
            return Ok(path());
        };
        let kind = kind.to_ascii_lowercase();
        let reference = |text: &OsStr| {
            let name = text.to_string_lossy();
            let name = name.trim_start_matches("//");
            Reference::parse(name).map(Reference::with_default_tag).doing(|| format!("invalid image {name:?}"))
        };
        Ok(match kind.as_str() {
            "docker" => ImageSource::Docker(reference(rest)?),
            "oras" => ImageSource::Oras(reference(rest)?),
            "docker-archive" | "oci-archive" | "oci" => {
                let (path, tag) = tagged(rest);
                match kind.as_str() {
                    "oci" => ImageSource::Oci(path, tag),
                    "oci-archive" => ImageSource::OciArchive(path, tag),
                    _ => ImageSource::DockerArchive(path, tag),
                }
            }
            "instance" => ImageSource::Instance(rest.to_string_lossy().trim_start_matches("//").to_owned()),
            _ => match UNSUPPORTED_SOURCES.iter().find(|(name, _)| *name == kind) {
                Some((name, hint)) => {
                    return Err(ApptainerError::new(format!("images from {name}: are not supported; {hint}")));
                }
                None => path(),
            },
        })
    }

    /// Returns the default file name for a downloaded image, such as `python_3.13.sif`.
    pub fn file_name(&self) -> String {
        let name = match self {
            ImageSource::Docker(name) | ImageSource::Oras(name) => {
                let last = name.path().rsplit('/').next().unwrap_or_default();
                let tag = name.digest().map_or_else(|| name.tag().unwrap_or("latest"), |digest| digest.short());
                format!("{last}_{tag}")
            }
            ImageSource::DockerArchive(path, _)
            | ImageSource::OciArchive(path, _)
            | ImageSource::Oci(path, _)
            | ImageSource::Path(path) => path.file_stem().unwrap_or_default().to_string_lossy().into_owned(),
            ImageSource::Instance(name) => name.clone(),
        };
        format!("{name}.sif")
    }
}

/// Splits a path from the tag or image name that follows it.
fn tagged(text: &OsStr) -> (PathBuf, Option<String>) {
    let bytes = text.as_bytes();
    let bytes = bytes.strip_prefix(b"//").unwrap_or(bytes);
    match bytes.iter().position(|byte| *byte == b':') {
        Some(colon) => {
            let tag = String::from_utf8_lossy(&bytes[colon + 1..]).into_owned();
            (OsStr::from_bytes(&bytes[..colon]).into(), Some(tag).filter(|tag| !tag.is_empty()))
        }
        None => (OsStr::from_bytes(bytes).into(), None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn image_sources_are_parsed_by_prefix() {
        let parse = |text: &str| ImageSource::parse(text.as_ref());
        let name = |text: &str| parse(text).unwrap().file_name();
        assert_eq!(name("docker://python"), "python_latest.sif");
        assert_eq!(name("docker://ghcr.io/org/tool:1.2"), "tool_1.2.sif");
        assert_eq!(parse("./a:b.sif").unwrap(), ImageSource::Path("./a:b.sif".into()));
        assert_eq!(parse("oci:/a/b:latest").unwrap(), ImageSource::Oci("/a/b".into(), Some("latest".into())));
        assert_eq!(parse("docker-archive:/x.tar").unwrap(), ImageSource::DockerArchive("/x.tar".into(), None));
        assert_eq!(parse("instance://web").unwrap(), ImageSource::Instance("web".into()));
        for (text, wanted) in [("library://alpine", "library:"), ("docker://A b", "invalid image")] {
            assert!(parse(text).unwrap_err().message.contains(wanted), "{text}");
        }
    }
}
