//! `release.json`: what a release is, and its files.

use std::{ops::RangeInclusive, path::Path};

use serde::{Deserialize, Serialize};

use super::{Build, ReleaseError};

pub(crate) const MANIFEST_NAME: &str = "release.json";
/// The package with the binary. The others only add names for it.
const MAIN_PACKAGE: &str = "hoist";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub(crate) version: String,
    /// The time of the commit, if it is known.
    #[serde(default)]
    pub(crate) date: Option<String>,
    /// Unknown for a directory without `release.json`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) protocol: Option<ProtocolRange>,
    pub(crate) files: Vec<ReleaseFile>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ProtocolRange {
    pub(crate) oldest: u32,
    pub(crate) newest: u32,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReleaseFile {
    pub(crate) name: String,
    pub(crate) kind: FileKind,
    pub(crate) package: String,
    /// As `uname -m` prints it.
    pub(crate) architecture: String,
    pub(crate) sha256: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum FileKind {
    Archive,
    Deb,
    Rpm,
    /// A later release may have more kinds.
    #[serde(other)]
    Other,
}

impl std::fmt::Display for FileKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Archive => "archive",
            Self::Deb => ".deb",
            Self::Rpm => ".rpm",
            Self::Other => "file",
        })
    }
}

impl Manifest {
    /// Reads a manifest, and keeps the files that can be installed on a node.
    pub(crate) fn read(path: &Path) -> Result<Self, ReleaseError> {
        let invalid = |reason: String| ReleaseError::InvalidManifest { path: path.to_owned(), reason };
        let text = fs_err::read_to_string(path)?;
        let mut manifest: Self = hoist_toolbox::json::from_str(text.trim_start_matches('\u{feff}'))
            .map_err(|error| invalid(error.to_string()))?;

        manifest.files.retain(|file| file.package == MAIN_PACKAGE && file.kind != FileKind::Other);
        match manifest.files.iter().find(|file| !is_plain_name(&file.name)) {
            Some(file) => Err(invalid(format!("{:?} is not the name of a file beside it", file.name))),
            None => Ok(manifest),
        }
    }

    pub(crate) fn file(&self, kind: FileKind, architecture: &str) -> Result<&ReleaseFile, ReleaseError> {
        let of_kind = || self.files.iter().filter(|file| file.kind == kind);
        of_kind().find(|file| file.architecture == architecture).ok_or_else(|| ReleaseError::MissingArchitecture {
            version: self.version.clone(),
            kind,
            architecture: architecture.to_owned(),
            others: of_kind().map(|file| file.architecture.clone()).collect(),
        })
    }

    pub(crate) fn build(&self) -> Build {
        Build::new(&self.version, self.date.as_deref().unwrap_or_default())
    }

    pub(crate) fn protocols(&self) -> Option<RangeInclusive<u32>> {
        self.protocol.map(|range| range.oldest..=range.newest)
    }
}

impl ReleaseFile {
    pub(super) fn new(name: String, kind: FileKind, architecture: &str, sha256: String) -> Self {
        Self { name, kind, package: MAIN_PACKAGE.to_owned(), architecture: architecture.to_owned(), sha256 }
    }
}

/// Returns the kind, version and architecture in the name of a file that `contrib/package` makes.
pub(super) fn parse_file_name(name: &str) -> Option<(FileKind, &str, &str)> {
    let (kind, version, architecture) = if let Some(stem) = name.strip_suffix(".tar.gz") {
        let (version, architecture) = stem.strip_prefix("hoist-")?.split_once("-linux-")?;
        (FileKind::Archive, version, architecture)
    } else if let Some(stem) = name.strip_suffix(".rpm") {
        let (version, architecture) = stem.strip_prefix("hoist-")?.split_once("-1.")?;
        (FileKind::Rpm, version, architecture)
    } else {
        match name.strip_suffix(".deb")?.strip_prefix("hoist_")?.split_once('_')? {
            (version, "amd64") => (FileKind::Deb, version, "x86_64"),
            (version, "arm64") => (FileKind::Deb, version, "aarch64"),
            _ => return None,
        }
    };

    let is_main_package = version.starts_with(|first: char| first.is_ascii_digit());
    (is_main_package && is_plain_name(name)).then_some((kind, version, architecture))
}

/// Names become paths on this machine and on others.
fn is_plain_name(name: &str) -> bool {
    name.starts_with(MAIN_PACKAGE) && name.chars().all(|c| c.is_ascii_alphanumeric() || "._+~-".contains(c))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_names_of_the_main_package_are_parsed() {
        for (name, kind) in [
            ("hoist-0.12.0-linux-aarch64.tar.gz", FileKind::Archive),
            ("hoist_0.12.0_arm64.deb", FileKind::Deb),
            ("hoist-0.12.0-1.aarch64.rpm", FileKind::Rpm),
        ] {
            assert_eq!(parse_file_name(name), Some((kind, "0.12.0", "aarch64")));
        }
        for name in ["hoist-slurm-0.12.0-1.noarch.rpm", "hoist-slurm_0.12.0_all.deb", "hoist-0 1-linux-x.tar.gz"] {
            assert_eq!(parse_file_name(name), None, "{name}");
        }
    }

    #[test]
    fn manifest_cannot_name_a_file_outside_its_directory() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let files = [ReleaseFile::new("hoist/../../x".into(), FileKind::Archive, "x86_64", String::new())];
        fs_err::write(file.path(), serde_json::json!({ "version": "1.0.0", "files": files }).to_string()).unwrap();

        assert!(Manifest::read(file.path()).unwrap_err().to_string().contains("not the name of a file beside it"));
    }
}
