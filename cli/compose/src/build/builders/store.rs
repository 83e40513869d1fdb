//! Remembers builders, each in a file of its own, so that concurrent scripts do not overwrite each other's. They are
//! kept apart from Docker's, which would start a container for each.

use std::{
    io::ErrorKind,
    path::{Path, PathBuf},
};

use hoist_cli_base::failure::Failure;
use hoist_toolbox::{AtomicWrite, json};
use serde::{Deserialize, Serialize};

/// No builder can have this name.
const CURRENT_FILE: &str = ".current";

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct NamedBuilder {
    pub name: String,
    pub node: String,
    pub platforms: Vec<String>,
    pub status: BuilderStatus,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum BuilderStatus {
    #[default]
    Inactive,
    Running,
}

impl BuilderStatus {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Inactive => "inactive",
            Self::Running => "running",
        }
    }
}

pub(super) fn is_valid_name(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphabetic())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
}

pub(super) struct BuilderStore(PathBuf);

impl BuilderStore {
    pub fn in_config_dir(config_dir: &Path) -> Self {
        Self(config_dir.join("hoist-builders"))
    }

    pub fn get(&self, name: &str) -> Result<Option<NamedBuilder>, Failure> {
        if !is_valid_name(name) {
            return Ok(None);
        }

        let path = self.path(name);
        match fs_err::read(&path) {
            Ok(bytes) => json::from_slice(&bytes).map_err(|error| {
                Failure::new(format!("cannot read {}: {error}", path.display())).hint("remove the file")
            }),
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    pub fn list(&self) -> Result<Vec<NamedBuilder>, Failure> {
        let mut builders: Vec<NamedBuilder> = Vec::new();
        for entry in fs_err::read_dir(&self.0).into_iter().flatten() {
            builders.extend(self.get(&entry?.file_name().to_string_lossy())?);
        }

        builders.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(builders)
    }

    pub fn put(&self, builder: &NamedBuilder) -> Result<(), Failure> {
        fs_err::create_dir_all(&self.0)?;
        Ok(AtomicWrite::PUBLIC.write(&self.path(&builder.name), &serde_json::to_vec(builder)?)?)
    }

    pub fn remove(&self, name: &str) -> Result<(), Failure> {
        if self.current_name() == name {
            self.set_current("")?;
        }
        Ok(fs_err::remove_file(self.path(name))?)
    }

    /// Returns the name of the builder that `use` has selected; it is empty for the default one.
    pub fn current_name(&self) -> String {
        fs_err::read_to_string(self.path(CURRENT_FILE)).unwrap_or_default()
    }

    pub fn set_current(&self, name: &str) -> Result<(), Failure> {
        // `use default` must work without a writable home directory.
        if self.current_name() != name {
            AtomicWrite::PUBLIC.write(&self.path(CURRENT_FILE), name.as_bytes())?;
        }
        Ok(())
    }

    /// As with buildx, case does not matter in names.
    fn path(&self, name: &str) -> PathBuf {
        self.0.join(name.to_ascii_lowercase())
    }
}
