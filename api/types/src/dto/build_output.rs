//! Attributes of outputs that hold an image, as `--output` and BuildKit's clients write them.

use std::collections::BTreeSet;

use hoist_build_base::{ImageOutput, PushMode};
use hoist_oci::Compression;

use super::build::RequestedOutput;
use crate::InvalidRequest;

/// The attributes of an output, parsed one by one.
#[derive(Debug, Default)]
pub struct ImageAttributes {
    how: ImageOutput,
    oci: Option<bool>,
    push: bool,
    by_digest: bool,
    canonical: bool,
    rewrite: bool,
}

/// Parses `true` or `false`; an empty value means true.
///
/// # Errors
/// Fails for any other value.
pub fn parse_bool_attribute(key: &str, value: &str) -> Result<bool, InvalidRequest> {
    if value.is_empty() {
        return Ok(true);
    }
    hoist_toolbox::parse_bool(value)
        .ok_or_else(|| InvalidRequest::new(format!("invalid {key} {value:?}: expected true or false")))
}

impl ImageAttributes {
    /// All keys except those of annotations.
    pub const SUPPORTED_KEYS: [&str; 9] = [
        "name",
        "push",
        "push-by-digest",
        "name-canonical",
        "oci-mediatypes",
        "rewrite-timestamp",
        "compression",
        "force-compression",
        "compression-level",
    ];

    /// Parses one attribute, and returns false if it is not an image attribute.
    ///
    /// # Errors
    /// Fails with the reason if the attribute is malformed or not supported.
    pub fn read(&mut self, key: &str, value: &str) -> Result<bool, InvalidRequest> {
        let how = &mut self.how;
        match key {
            "name" => {
                let names = value.split(',').map(str::trim).filter(|name| !name.is_empty());
                how.names.extend(names.map(str::to_owned));
                let mut seen = BTreeSet::new();
                how.names.retain(|name| seen.insert(name.clone()));
            }
            "push" => self.push = parse_bool_attribute(key, value)?,
            "push-by-digest" => self.by_digest = parse_bool_attribute(key, value)?,
            "name-canonical" => self.canonical = parse_bool_attribute(key, value)?,
            "oci-mediatypes" => self.oci = Some(parse_bool_attribute(key, value)?),
            "rewrite-timestamp" => self.rewrite = parse_bool_attribute(key, value)?,
            "force-compression" => how.layers.force = parse_bool_attribute(key, value)?,
            "compression" => {
                how.layers.compression = Some(match value {
                    "gzip" => Compression::Gzip,
                    "zstd" => Compression::Zstd,
                    "uncompressed" => Compression::Uncompressed,
                    "estargz" => {
                        return Err(InvalidRequest::new(
                            "compression=estargz is not supported: expected gzip, zstd or uncompressed",
                        ));
                    }
                    other => {
                        return Err(InvalidRequest::new(format!(
                            "compression={other} is unknown: expected gzip, zstd or uncompressed"
                        )));
                    }
                });
            }
            "compression-level" => {
                let level = value
                    .parse()
                    .map_err(|_| InvalidRequest::new(format!("compression-level={value}: expected a number")))?;
                how.layers.level = Some(level);
            }
            "store" | "unpack" if !parse_bool_attribute(key, value)? => {
                return Err(InvalidRequest::new(format!(
                    "{key}=false is not supported: images are always stored and unpacked"
                )));
            }
            "store" | "unpack" => {}
            "dangling-name-prefix" => {
                return Err(InvalidRequest::new(
                    "dangling-name-prefix is not supported: refer to an unnamed image by its id",
                ));
            }
            "registry.insecure" => {
                return Err(InvalidRequest::new(
                    "registry.insecure is not supported: configure insecure registries in the daemon's settings",
                ));
            }
            _ => return self.annotation(key, value),
        }
        Ok(true)
    }

    fn annotation(&mut self, key: &str, value: &str) -> Result<bool, InvalidRequest> {
        let Some((kind, name)) = key.split_once('.').filter(|(kind, _)| kind.starts_with("annotation")) else {
            return Ok(false);
        };
        let to = match kind {
            "annotation" | "annotation-manifest" => &mut self.how.annotations,
            "annotation-index" => &mut self.how.index_annotations,
            _ => {
                return Err(InvalidRequest::new(format!(
                    "{kind}.… is not supported: annotations apply to all manifests of an output, or to its index"
                )));
            }
        };
        to.insert(name.to_owned(), value.to_owned());
        Ok(true)
    }

    /// Checks the attributes together, and returns them for an output of this type. `epoch` is true if the build has a
    /// `SOURCE_DATE_EPOCH`.
    ///
    /// # Errors
    /// Fails if attributes contradict each other.
    pub fn finish(mut self, kind: &str, epoch: bool) -> Result<ImageOutput, InvalidRequest> {
        let layers = self.how.layers;
        let image = matches!(kind, "image" | "registry" | "moby");
        let push = image && (self.push || kind == "registry");
        if self.push && !image {
            return Err(InvalidRequest::new(format!("type={kind} cannot be pushed: use type=image")));
        }
        if self.rewrite && !epoch {
            return Err(InvalidRequest::new("rewrite-timestamp=true requires a timestamp: set SOURCE_DATE_EPOCH"));
        }
        if self.by_digest && !push {
            return Err(InvalidRequest::new("push-by-digest=true applies only to pushed images: add push=true"));
        }
        if self.canonical && !push {
            return Err(InvalidRequest::new("name-canonical=true applies only to pushed images: add push=true"));
        }
        if self.by_digest
            && let Some(name) = self.how.names.iter().find(|name| tagged(name))
        {
            return Err(InvalidRequest::new(format!(
                "push-by-digest=true does not push a tag: remove the tag from {name:?}"
            )));
        }
        let range = match layers.compression {
            Some(Compression::Zstd) => 1..=22,
            None | Some(Compression::Gzip) => 0..=9,
            Some(Compression::Uncompressed) => i32::MAX..=i32::MAX,
        };
        if let Some(level) = layers.level.filter(|level| !range.contains(level)) {
            return Err(InvalidRequest::new(format!(
                "compression-level={level} is out of range: expected 0 to 9 for gzip, 1 to 22 for zstd"
            )));
        }
        if (layers.force || layers.level.is_some()) && layers.compression.is_none() {
            self.how.layers.compression = Some(Compression::Gzip);
        }
        let kept = image && !push;
        if kept && (layers.compression == Some(Compression::Zstd) || layers.level.is_some() || layers.force) {
            return Err(InvalidRequest::new(
                "locally stored images are not compressed: compression requires push=true or a file output",
            ));
        }
        if layers.compression == Some(Compression::Zstd) {
            if self.oci == Some(false) || kind == "docker" {
                return Err(InvalidRequest::new(
                    "compression=zstd requires OCI media types: use oci-mediatypes=true, or type=oci for a file",
                ));
            }
            self.oci = Some(true);
        }
        match (kind, self.oci) {
            ("docker", Some(true)) => {
                return Err(InvalidRequest::new(
                    "an archive for docker load always uses Docker media types: use type=oci",
                ));
            }
            ("oci", Some(false)) => {
                return Err(InvalidRequest::new("type=oci always uses OCI media types: use type=docker"));
            }
            _ => self.how.oci = self.oci.unwrap_or(false),
        }
        if push {
            self.how.push = Some(if self.by_digest { PushMode::Digest } else { PushMode::Tag });
        }
        Ok(self.how)
    }
}

fn tagged(name: &str) -> bool {
    hoist_registry::Reference::parse(name).is_ok_and(|name| name.tag().is_some() || name.digest().is_some())
}

impl RequestedOutput {
    /// The attributes of the image in the output.
    pub fn image(&self) -> Option<&ImageOutput> {
        match self {
            Self::Image(how) | Self::Docker(how) | Self::Oci(how) => Some(how),
            _ => None,
        }
    }

    /// Returns an output for an image that is stored locally and optionally pushed.
    pub fn stored_image(push: bool) -> Self {
        Self::Image(ImageOutput { push: push.then_some(PushMode::Tag), ..ImageOutput::default() })
    }

    pub fn pushes(&self) -> bool {
        self.image().is_some_and(|how| how.push.is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(kind: &str, attributes: &[(&str, &str)]) -> Result<ImageOutput, String> {
        let mut image = ImageAttributes::default();
        for (key, value) in attributes {
            assert!(image.read(key, value).map_err(|error| error.message)?, "{key}");
        }
        image.finish(kind, false).map_err(|error| error.message)
    }

    #[test]
    fn image_output_attributes_are_parsed() {
        let how =
            read("image", &[("name", "a/b, c"), ("push", "true"), ("push-by-digest", ""), ("name-canonical", "true")]);
        let how = how.unwrap();
        assert_eq!((how.names, how.push), (vec!["a/b".to_owned(), "c".to_owned()], Some(PushMode::Digest)));
        let how = read("registry", &[("compression", "zstd"), ("compression-level", "19"), ("force-compression", "1")]);
        let how = how.unwrap();
        assert_eq!((how.oci, how.layers.compression, how.layers.level), (true, Some(Compression::Zstd), Some(19)));
        let how =
            read("oci", &[("annotation.a", "1"), ("annotation-index.b", "2"), ("compression-level", "9")]).unwrap();
        assert_eq!((how.annotations["a"].as_str(), how.index_annotations["b"].as_str()), ("1", "2"));
        assert_eq!(how.layers.compression, Some(Compression::Gzip));
        assert!(!ImageAttributes::default().read("dest", "x").unwrap());
        // Every key is known, even if its value is refused.
        assert!(
            ImageAttributes::SUPPORTED_KEYS.iter().all(|key| ImageAttributes::default().read(key, "x") != Ok(false))
        );
    }

    #[test]
    fn unsupported_output_attributes_are_rejected_with_reason() {
        for (kind, attributes, words) in [
            ("image", [("compression", "zstd")].as_slice(), "locally stored images are not compressed"),
            ("image", &[("compression", "estargz")], "compression=estargz is not supported"),
            ("image", &[("compression", "lz4")], "compression=lz4 is unknown"),
            ("registry", &[("compression-level", "10")], "compression-level=10"),
            ("registry", &[("compression", "uncompressed"), ("compression-level", "1")], "compression-level=1"),
            ("registry", &[("compression", "zstd"), ("oci-mediatypes", "false")], "requires OCI media types"),
            ("docker", &[("compression", "zstd")], "requires OCI media types"),
            ("docker", &[("oci-mediatypes", "true")], "use type=oci"),
            ("oci", &[("push", "true")], "type=oci cannot be pushed"),
            ("image", &[("push-by-digest", "true")], "add push=true"),
            ("registry", &[("push-by-digest", "true"), ("name", "a:1")], "remove the tag from \"a:1\""),
            ("image", &[("name-canonical", "true")], "applies only to pushed images"),
            ("image", &[("store", "false")], "store=false is not supported"),
            ("image", &[("unpack", "false")], "unpack=false is not supported"),
            ("image", &[("dangling-name-prefix", "x")], "unnamed image by its id"),
            ("image", &[("rewrite-timestamp", "true")], "set SOURCE_DATE_EPOCH"),
            ("image", &[("annotation-manifest-descriptor.a", "1")], "apply to all manifests"),
            ("image", &[("push", "perhaps")], "expected true or false"),
        ] {
            let error = read(kind, attributes).unwrap_err();
            assert!(error.contains(words), "{kind} {attributes:?}: {error}");
        }
    }
}
