//! Loads a project from the files that are stored with its revision, without its directory.
//!
//! Sent files, built images, and the contents of secrets and configs are those that the services have now. An edit that
//! would need anything else from that directory is refused.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use hoist_compose::{
    ConfigFile, FileAccess, LoadError, LoadOptions, dotenv,
    model::{self, MountKind, Project, hoist_keys},
};
use hoist_convert::{
    WITHHELD_PREFIX, load_with_sources, make_files_executable, needed_files, readable_definition, service_digests,
    service_name,
};
use hoist_proto::{
    label,
    spec::{
        ClientFile, FileContent, ProjectFiles, ProjectFilesOrigin, ProjectRole, SecretText, Service, TaskSpec,
        UpRequest,
    },
};
use hoist_store::Tables;

use super::edited_files::EditedFiles;
use crate::access;

/// Takes the place of a path for [`ProjectFiles::shell`].
pub const SHELL_VARIABLES: &str = "Variables from the shell";

const USE_TERMINAL: &str = "run \"hoist up\" where the project's files are";

/// Why a project cannot be brought up from its stored files.
#[derive(Debug, thiserror::Error)]
pub enum StoredFilesError {
    #[error(transparent)]
    Invalid(#[from] LoadError),
    #[error("{SHELL_VARIABLES}, line {}: {}", .0.line, .0.message)]
    InvalidVariables(dotenv::EnvFileError),
    #[error(
        "service {0} has settings from the client that deployed it (proxies, DOCKER_DEFAULT_PLATFORM, use_api_socket, \
         x-hoist-as-me or a provider), or from a variable that is not stored: {USE_TERMINAL}"
    )]
    ClientSettings(String),
    #[error("the build of service {0} is new or has changed, and the dashboard cannot build images: {USE_TERMINAL}")]
    Build(String),
    #[error(
        "service {service} mounts {path} at {target}, but the dashboard cannot add or change mounts of the project's \
         directory: use a named volume or a config with \"content\", or {USE_TERMINAL}"
    )]
    Mount { service: String, path: String, target: String },
    #[error("{0} is not stored with the project: {USE_TERMINAL}")]
    MissingFile(String),
    #[error("the value of the variable {0} is not stored: enter it, or {USE_TERMINAL}")]
    WithheldVariable(String),
    #[error("the files have more than the {} KiB that can be stored: {USE_TERMINAL}", ProjectFiles::MAX_BYTES >> 10)]
    TooLarge,
    #[error("\"x-hoist-send: false\" forbids storing the files, which the dashboard needs: {USE_TERMINAL}")]
    NotToBeStored,
}

/// What the project's services have now.
#[derive(Default)]
pub struct Deployed {
    services: Vec<Arc<Service>>,
    /// The contents, by their keys in the compose file.
    secrets: BTreeMap<String, Vec<u8>>,
    configs: BTreeMap<String, Vec<u8>>,
}

impl Deployed {
    pub fn read(tables: &Tables, mut services: Vec<Arc<Service>>) -> Self {
        // If services have different versions of a secret, that of the last release counts.
        services.sort_by_key(|service| service.meta.updated);
        let mut deployed = Self::default();

        // An admin may have given a service what is another project's, and an edit could copy that.
        let may_read = |labels: &BTreeMap<String, String>| {
            access::may(ProjectRole::Deploy, labels.get(label::PROJECT).map_or("", String::as_str))
        };

        for spec in services.iter().map(|service| &service.spec) {
            let mounted = spec.task.container.files.iter().filter_map(|file| match &file.content {
                FileContent::Stored(id) => Some((id, Some(&file.source))),
                FileContent::Inline(_) | FileContent::HostPath(_) => None,
            });
            for (id, key) in mounted.chain(spec.route_files().map(|id| (id, None))) {
                if let Some(secret) = id.parse().ok().and_then(|id| tables.secrets().get(&id))
                    && may_read(&secret.labels)
                {
                    let key = key.or(secret.labels.get("com.docker.compose.secret"));
                    deployed.secrets.extend(key.map(|key| (key.clone(), secret.data.clone())));
                }
                if let Some(config) = id.parse().ok().and_then(|id| tables.configs().get(&id))
                    && may_read(&config.labels)
                {
                    let key = key.or(config.labels.get("com.docker.compose.config"));
                    deployed.configs.extend(key.map(|key| (key.clone(), config.data.clone())));
                }
            }
        }
        Self { services, ..deployed }
    }

    fn task(&self, project: &str, service: &str) -> Option<&TaskSpec> {
        let name = service_name(project, service);
        self.services.iter().find(|service| service.spec.name == name).map(|service| &service.spec.task)
    }
}

struct StoredTexts<'a>(&'a ProjectFiles);

impl FileAccess for StoredTexts<'_> {
    fn read(&self, path: &Path) -> io::Result<String> {
        let path = path.display().to_string();
        match self.0.texts.get(&path) {
            Some(text) => Ok(text.0.clone()),
            None if self.0.omitted.contains(&path) => Ok(String::new()),
            None => Err(io::Error::new(io::ErrorKind::NotFound, StoredFilesError::MissingFile(path).to_string())),
        }
    }

    fn is_file(&self, path: &Path) -> bool {
        self.read(path).is_ok()
    }
}

/// Returns the project that the stored files describe after an edit, and the parts of its request that refer to files.
pub fn load(
    name: &str,
    stored: &ProjectFiles,
    edited: EditedFiles,
    profiles: &[String],
    deployed: &Deployed,
) -> Result<(Project, UpRequest), StoredFilesError> {
    let before = if stored.texts.is_empty() { Project::default() } else { load_texts(name, stored, profiles)? };
    let reproduced = service_digests(&before);
    if let Some((service, _)) = stored.digests.iter().find(|(key, digest)| reproduced.get(*key) != Some(digest)) {
        return Err(StoredFilesError::ClientSettings(service.clone()));
    }

    let mut sources = with_edits(stored, edited);
    let mut project = load_texts(name, &sources, profiles)?;
    check_complete(&project, stored)?;
    for service in project.services.values() {
        check_service(&project, service, &before, deployed)?;
    }
    restore_withheld_secrets(&mut project, &before, deployed)?;

    if project.extensions.get(hoist_keys::SEND).is_some_and(|value| hoist_keys::send(value) == Ok(false)) {
        return Err(StoredFilesError::NotToBeStored);
    }
    sources.digests = service_digests(&project);
    sources.inputs.profiles.clone_from(&project.active_profiles);
    if !sources.is_within_limit() {
        return Err(StoredFilesError::TooLarge);
    }

    let mounts = project.services.values().flat_map(|service| &service.volumes);
    let paths = mounts.filter_map(|mount| mount.source.clone());
    let request = UpRequest {
        files: file_contents(&project, &before, &sources, deployed),
        own_paths: paths.filter(|path| Path::new(path).starts_with(&project.working_dir)).collect(),
        inputs: Some(sources.inputs.clone()),
        sources: Some(Box::new(sources)),
        ..UpRequest::default()
    };
    Ok((project, request))
}

fn with_edits(stored: &ProjectFiles, edited: EditedFiles) -> ProjectFiles {
    let is_edited = stored.origin == ProjectFilesOrigin::Editor || !edited.0.is_empty();
    let origin = if is_edited { ProjectFilesOrigin::Editor } else { ProjectFilesOrigin::Revision };
    let mut sources = ProjectFiles { origin, ..stored.clone() };

    for (path, text) in edited.0 {
        if path == Path::new(SHELL_VARIABLES) {
            sources.shell = SecretText(text);
        } else {
            sources.texts.insert(path.display().to_string(), SecretText(text));
        }
    }
    sources
}

fn load_texts(name: &str, files: &ProjectFiles, profiles: &[String]) -> Result<Project, StoredFilesError> {
    let shell = dotenv::parse(&files.shell.0, &|_| None).map_err(StoredFilesError::InvalidVariables)?;
    let home = files.inputs.home.iter().map(|home| ("HOME".to_owned(), home.clone()));
    let profiles: BTreeSet<&String> = files.inputs.profiles.iter().chain(profiles).collect();

    let options = LoadOptions {
        files: files.compose_files.iter().map(|file| ConfigFile::Path(file.into())).collect(),
        project_directory: Some(PathBuf::from(&files.directory)),
        project_name: Some(name.to_owned()),
        env: home.chain(shell.into_iter().filter_map(|(name, value)| Some((name, value?)))).collect(),
        env_files: files.inputs.env_files.iter().map(Into::into).collect(),
        profiles: profiles.into_iter().cloned().collect(),
        ..LoadOptions::new(&files.directory)
    };
    let mut project = load_with_sources(&options, &StoredTexts(files))?.project;

    project.record_docker_hashes();
    make_files_executable(&mut project, &|path| files.executables.contains(path));
    Ok(project.without_unused_resources())
}

/// Refuses a project whose services would get a placeholder, or nothing, for what is not stored.
fn check_complete(project: &Project, stored: &ProjectFiles) -> Result<(), StoredFilesError> {
    let read = project.sources.as_deref().unwrap_or(stored);
    let is_needed = |path: &&String| read.texts.contains_key(*path) && !read.omitted.contains(*path);
    if let Some(path) = stored.omitted.iter().find(is_needed) {
        return Err(StoredFilesError::MissingFile(path.clone()));
    }

    let readable = readable_definition(project);
    let mut used = project.variables.set.iter().chain(&project.variables.unset);
    match used.rfind(|name| readable.contains(&format!("{WITHHELD_PREFIX}{name}"))) {
        Some(name) => Err(StoredFilesError::WithheldVariable(name.clone())),
        None => Ok(()),
    }
}

/// Refuses a build or a mount that needs the project's directory.
fn check_service(
    project: &Project,
    service: &model::Service,
    before: &Project,
    deployed: &Deployed,
) -> Result<(), StoredFilesError> {
    let earlier = before.services.get(&service.name);
    if service.build.is_some() && earlier.is_none_or(|earlier| earlier.build != service.build) {
        return Err(StoredFilesError::Build(service.name.clone()));
    }

    let task = deployed.task(&project.name, &service.name);
    for mount in service.volumes.iter().filter(|mount| mount.kind == MountKind::Bind) {
        let Some(path) = &mount.source else { continue };
        let present = task.map_or(&[][..], |task| &task.container.mounts);

        let at_target = present.iter().find(|one| one.target == mount.target).and_then(|one| one.source.as_ref());
        let is_sent = task.zip(at_target).is_some_and(|(task, image)| task.mount_images.contains_key(image));
        let is_possible = if is_sent {
            mount.read_only && earlier.is_some_and(|earlier| earlier.volumes.contains(mount))
        } else {
            !Path::new(path).starts_with(&project.working_dir) || present.iter().any(|one| one.source == mount.source)
        };

        if !is_possible {
            let relative = Path::new(path).strip_prefix(&project.working_dir);
            let path = relative.map_or_else(|_| path.clone(), |rest| format!("./{}", rest.display()));
            return Err(StoredFilesError::Mount { service: service.name.clone(), path, target: mount.target.clone() });
        }
    }
    Ok(())
}

/// Gives the secrets that come from withheld variables their present contents.
fn restore_withheld_secrets(
    project: &mut Project,
    before: &Project,
    deployed: &Deployed,
) -> Result<(), StoredFilesError> {
    // Secrets that only a build uses were never sent, and are not needed.
    let mut without_builds = project.clone();
    without_builds.services.values_mut().for_each(|service| service.build = None);
    let needed = without_builds.without_unused_resources().secrets;

    for (_, secret) in project.secrets.iter_mut().filter(|(key, _)| needed.contains_key(*key)) {
        let Some((_, variable)) = secret.content.as_ref().and_then(|text| text.split_once(WITHHELD_PREFIX)) else {
            continue;
        };

        let mut same = before.secrets.iter().filter(|(_, earlier)| earlier.content == secret.content);
        let content = same.find_map(|(key, _)| String::from_utf8(deployed.secrets.get(key)?.clone()).ok());
        secret.content = Some(content.ok_or_else(|| StoredFilesError::WithheldVariable(variable.to_owned()))?);
    }
    Ok(())
}

/// Returns the files of secrets, configs and seccomp profiles, by path.
fn file_contents(
    project: &Project,
    before: &Project,
    sources: &ProjectFiles,
    deployed: &Deployed,
) -> BTreeMap<String, ClientFile> {
    let secrets = before.secrets.iter().filter_map(|(key, one)| one.file.as_ref().zip(deployed.secrets.get(key)));
    let configs = before.configs.iter().filter_map(|(key, one)| one.file.as_ref().zip(deployed.configs.get(key)));
    let present: BTreeMap<&String, &Vec<u8>> = secrets.chain(configs).collect();

    let content = |path: &String| {
        let text = sources.texts.get(&project.working_dir.join(path).display().to_string());
        match (present.get(path), text) {
            (Some(data), _) => ClientFile::Bytes(data.to_vec()),
            (None, Some(text)) => ClientFile::Bytes(text.0.clone().into_bytes()),
            (None, None) => ClientFile::Unreadable(StoredFilesError::MissingFile(path.clone()).to_string()),
        }
    };
    needed_files(project).iter().map(|path| (path.clone(), content(path))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const COMPOSE: &str = "services:
  web: {image: web, build: {context: ., args: [TOKEN], secrets: [token]}, init: true}
  tool: {image: tool, env_file: admin.env, profiles: [admin]}
secrets: {token: {environment: TOKEN}}
";

    fn stored() -> ProjectFiles {
        ProjectFiles {
            directory: "/shop".into(),
            compose_files: vec!["/shop/compose.yaml".into()],
            texts: [("/shop/compose.yaml".into(), SecretText(COMPOSE.into()))].into(),
            shell: SecretText("TOKEN=not-stored-TOKEN\n".into()),
            omitted: ["/shop/admin.env".into()].into(),
            ..ProjectFiles::default()
        }
    }

    fn refusal(stored: &ProjectFiles, old: &str, new: &str) -> String {
        let edited = EditedFiles([("/shop/compose.yaml".into(), COMPOSE.replace(old, new))].into());
        load("shop", stored, edited, &[], &Deployed::default()).err().map(|error| error.to_string()).unwrap_or_default()
    }

    #[test]
    fn edits_that_need_the_directory_are_refused_by_name() {
        assert_eq!(refusal(&stored(), "init: true", "volumes: ['/srv/data:/data']"), "");

        let comment = format!("#{}\nservices:", "x".repeat(ProjectFiles::MAX_BYTES));
        for (old, new, expected) in [
            ("init: true", "volumes: ['./data:/data']", "service web mounts ./data"),
            ("init: true", "environment: [TOKEN]", "the variable TOKEN is not stored"),
            ("init: true", "secrets: [token]", "the variable TOKEN is not stored"),
            ("init: true", "env_file: other.env", "/shop/other.env is not stored"),
            (", profiles: [admin]", "", "/shop/admin.env is not stored"),
            ("context: .", "context: ./other", "the build of service web"),
            ("services:", comment.as_str(), "256 KiB"),
        ] {
            let message = refusal(&stored(), old, new);
            assert!(message.contains(expected), "{expected}: {message}");
        }
    }

    #[test]
    fn service_that_its_client_has_changed_is_refused() {
        let stored = ProjectFiles { digests: [("web".into(), "other".into())].into(), ..stored() };
        assert!(refusal(&stored, "true", "false").starts_with("service web has settings from the client"));
    }
}
