//! Parses `--cache-from` and `--cache-to` before the build does any work.

use std::{collections::BTreeMap, path::PathBuf};

use crate::{BuildError, BuildRequest, CacheLocation, Compression, ExternalCache};

/// A cache to be written.
#[derive(Debug, Clone)]
pub(crate) struct CacheExportTarget {
    /// The name for progress messages, as the user wrote it.
    pub name: String,
    pub place: ExternalCache,
    /// Whether the steps of all stages are included, not only those of the result.
    pub all: bool,
    pub compression: Compression,
    /// The compression level, on the algorithm's own scale; `None` means the default.
    pub level: Option<i32>,
    /// Whether layers that already exist with another compression are compressed again.
    pub force: bool,
    /// Whether the build succeeds even if this cache cannot be written.
    pub optional: bool,
}

/// All caches to be written.
#[derive(Debug, Clone, Default)]
pub(crate) struct CacheExportTargets {
    /// Whether a cache is written into the image itself.
    pub inline: bool,
    pub others: Vec<CacheExportTarget>,
}

/// Kinds that BuildKit supports and that need an external service.
const UNSUPPORTED_CACHE_TYPES: [&str; 3] = ["gha", "s3", "azblob"];

struct CacheOptionParser<'l> {
    flag: &'static str,
    kind: &'l str,
    left: BTreeMap<&'l str, &'l str>,
}

impl<'l> CacheOptionParser<'l> {
    fn new(flag: &'static str, location: &'l CacheLocation) -> Self {
        let left =
            location.options.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect::<BTreeMap<_, _>>();
        Self { flag, kind: &location.kind, left }
    }

    fn wrong(&self, why: impl std::fmt::Display) -> BuildError {
        BuildError::Request(format!("{} type={}: {why}", self.flag, self.kind))
    }

    fn needs(&mut self, key: &str) -> Result<&'l str, BuildError> {
        let value = self.left.remove(key).filter(|value| !value.is_empty());
        value.ok_or_else(|| self.wrong(format!("needs {key}=…")))
    }

    fn flag(&mut self, key: &str, default: bool) -> Result<bool, BuildError> {
        match self.left.remove(key) {
            None => Ok(default),
            Some(value) => hoist_toolbox::parse_bool(value)
                .ok_or_else(|| self.wrong(format!("{key} must be true or false, not {value:?}"))),
        }
    }

    /// Parses `compression-level`, which must be on the compression's scale.
    fn level(&mut self, compression: Compression) -> Result<Option<i32>, BuildError> {
        let Some(text) = self.left.remove("compression-level") else { return Ok(None) };
        let (name, range) = match compression {
            Compression::Gzip => ("gzip", 0..=9),
            Compression::Zstd => ("zstd", 1..=22),
            Compression::Uncompressed => {
                return Err(self.wrong("compression-level needs compression=gzip or compression=zstd"));
            }
        };
        let level = text.parse().ok().filter(|level| range.contains(level));
        let (first, last) = (range.start(), range.end());
        let wrong = || self.wrong(format!("invalid compression-level {text:?}: expected {first} to {last} for {name}"));
        level.map(Some).ok_or_else(wrong)
    }

    /// Refuses options that have not been read.
    fn end(self) -> Result<(), BuildError> {
        match self.left.keys().next() {
            Some(key) => Err(self.wrong(format!("the key {key} is not supported"))),
            None => Ok(()),
        }
    }

    fn unknown(&self, known: &str) -> BuildError {
        let why = if UNSUPPORTED_CACHE_TYPES.contains(&self.kind) {
            "is a service that is not supported"
        } else {
            "is unknown"
        };
        self.wrong(format!("this kind of cache {why}; the supported types are {known}"))
    }
}

/// Returns the caches to read, each with its name for progress messages.
///
/// # Errors
/// If an option is invalid or unsupported.
pub(crate) fn sources(request: &BuildRequest) -> Result<Vec<(String, ExternalCache)>, BuildError> {
    let mut found = Vec::new();
    for location in &request.cache_from {
        let mut options = CacheOptionParser::new("--cache-from", location);
        found.push(match location.kind.as_str() {
            "registry" => {
                let reference = options.needs("ref")?.to_owned();
                (reference.clone(), ExternalCache::Registry { reference, logins: request.logins.clone() })
            }
            "local" => {
                let name = options.left.remove("name");
                let path = options.needs("src")?;
                (name.unwrap_or(path).to_owned(), ExternalCache::Directory(PathBuf::from(path)))
            }
            "inline" => return Err(options.wrong("an inline cache is read from its image: type=registry,ref=IMAGE")),
            _ => return Err(options.unknown("registry and local")),
        });
        options.end()?;
    }
    Ok(found)
}

/// Returns the caches to write.
///
/// # Errors
/// If an option is invalid or unsupported.
pub(crate) fn targets(request: &BuildRequest) -> Result<CacheExportTargets, BuildError> {
    let mut targets =
        CacheExportTargets { inline: request.bool_setting("BUILDKIT_INLINE_CACHE")?, ..CacheExportTargets::default() };
    for location in &request.cache_to {
        let mut options = CacheOptionParser::new("--cache-to", location);
        let all = match options.left.remove("mode") {
            None | Some("min") => false,
            Some("max") => true,
            Some(other) => return Err(options.wrong(format!("mode must be min or max, not {other:?}"))),
        };
        let (name, place) = match location.kind.as_str() {
            "inline" => {
                if all {
                    return Err(options.wrong("an image contains only its own layers, so mode=max is not possible"));
                }
                targets.inline = true;
                options.end()?;
                continue;
            }
            "registry" => {
                let reference = options.needs("ref")?.to_owned();
                (reference.clone(), ExternalCache::Registry { reference, logins: request.logins.clone() })
            }
            "local" => {
                let name = options.left.remove("name");
                let path = options.needs("dest")?;
                (name.unwrap_or(path).to_owned(), ExternalCache::Directory(PathBuf::from(path)))
            }
            _ => return Err(options.unknown("registry, local and inline")),
        };
        let compression = match options.left.remove("compression") {
            None | Some("gzip") => Compression::Gzip,
            Some("zstd") => Compression::Zstd,
            Some("uncompressed") => Compression::Uncompressed,
            Some("estargz") => {
                return Err(options.wrong("compression=estargz is not supported: use gzip, zstd or uncompressed"));
            }
            Some(other) => {
                return Err(options.wrong(format!("compression must be gzip, zstd or uncompressed, not {other:?}")));
            }
        };
        let level = options.level(compression)?;
        let force = options.flag("force-compression", false)?;
        let optional = options.flag("ignore-error", false)?;
        for key in ["oci-mediatypes", "image-manifest"] {
            if !options.flag(key, true)? {
                return Err(options.wrong(format!("{key}=false is not supported: caches are written as OCI images")));
            }
        }
        options.end()?;
        targets.others.push(CacheExportTarget { name, place, all, compression, level, force, optional });
    }
    Ok(targets)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn location(text: &str) -> CacheLocation {
        let mut options: BTreeMap<String, String> =
            text.split(',').filter_map(|part| part.split_once('=')).map(|(k, v)| (k.into(), v.into())).collect();
        CacheLocation { kind: options.remove("type").unwrap(), options }
    }

    #[test]
    fn error_names_the_unsupported_cache_option() {
        let to = |text: &str| {
            let request = BuildRequest { cache_to: vec![location(text)], ..BuildRequest::default() };
            targets(&request).map_err(|error| error.to_string())
        };
        let from = |text: &str| {
            let request = BuildRequest { cache_from: vec![location(text)], ..BuildRequest::default() };
            sources(&request).map_err(|error| error.to_string())
        };
        let target = to("type=registry,ref=x/y:c,mode=max,compression=zstd,ignore-error=true").unwrap();
        let target = &target.others[0];
        assert!(target.all && target.optional && target.compression == Compression::Zstd);
        assert_eq!((target.level, target.force), (None, false));
        let target =
            &to("type=registry,ref=x,compression=zstd,compression-level=19,force-compression=1").unwrap().others[0];
        assert_eq!((target.level, target.force), (Some(19), true));
        assert!(to("type=inline").unwrap().inline);
        for (text, words) in [
            ("type=registry", "needs ref="),
            ("type=registry,ref=a,mode=all", "mode must be min or max"),
            ("type=registry,ref=a,force-compression=perhaps", "force-compression must be true or false"),
            ("type=registry,ref=a,image-manifest=false", "image-manifest=false is not supported"),
            ("type=inline,mode=max", "mode=max is not possible"),
            ("type=registry,ref=a,compression=estargz", "compression=estargz is not supported"),
            ("type=registry,ref=a,compression-level=10", "expected 0 to 9 for gzip"),
            ("type=registry,ref=a,compression=zstd,compression-level=x", "expected 1 to 22 for zstd"),
            ("type=registry,ref=a,compression=uncompressed,compression-level=1", "needs compression=gzip"),
            ("type=registry,ref=a,squash=1", "the key squash is not supported"),
            ("type=gha", "a service that is not supported"),
            ("type=s3,region=x,bucket=y", "a service that is not supported"),
            ("type=azblob,name=x", "a service that is not supported"),
        ] {
            assert!(to(text).unwrap_err().contains(words), "{text}");
        }
        assert!(from("type=local,src=/x").is_ok());
        assert!(from("type=inline").unwrap_err().contains("type=registry,ref=IMAGE"));
        assert!(from("type=locl").unwrap_err().contains("is unknown; the supported types are registry and local"));
    }
}
