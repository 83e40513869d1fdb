use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

/// One file to load.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigFile {
    /// A file on disk.
    Path(PathBuf),
    /// Text from elsewhere, such as standard input (named `-`).
    Text {
        /// The name of the text in errors.
        name: PathBuf,
        text: String,
    },
}

impl ConfigFile {
    /// Returns the path, for a file on disk.
    pub fn path(&self) -> Option<&Path> {
        match self {
            ConfigFile::Path(path) => Some(path),
            ConfigFile::Text { .. } => None,
        }
    }
}

/// How to treat services that cannot be started because of their definition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ServiceErrorPolicy {
    /// The project does not load, unless [`LoadOptions::services`] does not need that service.
    #[default]
    Refuse,
    /// Like `Refuse`, but errors that would only occur when the service is started are warnings: the files are checked,
    /// and nothing is started.
    Check,
    /// The errors are ignored, because the command only concerns existing containers.
    PassOver,
}

/// Options for loading a project. [`LoadOptions::new`] returns those of `config` without flags.
#[derive(Debug, Clone)]
pub struct LoadOptions {
    /// The files, in order (`-f`). If empty, those in `COMPOSE_FILE`, or otherwise those that are found in the current
    /// directory and above.
    pub files: Vec<ConfigFile>,
    /// The directory in which relative paths start (`--project-directory`); by default that of the first file.
    pub project_directory: Option<PathBuf>,
    /// The user's current directory, absolute.
    pub current_directory: PathBuf,
    /// The project's name (`-p`).
    pub project_name: Option<String>,
    /// The profiles to activate (`--profile`). If empty, those in `COMPOSE_PROFILES`.
    pub profiles: Vec<String>,
    /// Services that a command names: their profiles are activated. The caller has to reject unknown names.
    pub services: Vec<String>,
    /// How to treat services that cannot be started.
    pub faults: ServiceErrorPolicy,
    /// The process's environment. It overrides all files.
    pub env: BTreeMap<String, String>,
    /// Files with variables (`--env-file`). If empty, those in `COMPOSE_ENV_FILES`, or otherwise `.env` in the
    /// project's directory, if it exists.
    pub env_files: Vec<PathBuf>,
    /// Whether `.env` of the current directory only serves to find the files, if these are in another directory.
    pub project_env_only: bool,
    /// Whether a `.yaml` file always counts before the `.yml` file beside it, as before release 0.8.
    pub prefers_yaml: bool,
    /// Whether variables are replaced (`--no-interpolate`).
    pub interpolate: bool,
    /// Whether paths are made absolute (`--no-path-resolution`).
    pub resolve_paths: bool,
    /// Whether defaults are filled in (`--no-normalize`).
    pub normalize: bool,
    /// Whether references and combinations are checked (`--no-consistency`).
    pub check_consistency: bool,
    /// Whether `environment` is filled from `env_file` and the project's environment (`--no-env-resolution`).
    pub resolve_environment: bool,
}

impl LoadOptions {
    /// Returns options in which every stage is enabled and nothing else is set.
    pub fn new(current_directory: impl Into<PathBuf>) -> LoadOptions {
        LoadOptions {
            files: Vec::new(),
            project_directory: None,
            current_directory: current_directory.into(),
            project_name: None,
            profiles: Vec::new(),
            services: Vec::new(),
            faults: ServiceErrorPolicy::Refuse,
            env: BTreeMap::new(),
            env_files: Vec::new(),
            project_env_only: false,
            prefers_yaml: false,
            interpolate: true,
            resolve_paths: true,
            normalize: true,
            check_consistency: true,
            resolve_environment: true,
        }
    }

    /// Returns the home directory, for `~`.
    pub(super) fn home(&self) -> Option<PathBuf> {
        self.env.get("HOME").filter(|home| !home.is_empty()).map(PathBuf::from)
    }
}
