//! Reads a project's compose files again, with the env files, profiles and scale that it was brought up with. The
//! variables of the user's shell are not known here, so a project that depends on them is refused.

use std::collections::BTreeSet;
use std::path::Path;

use hoist_api::error::ApiError;
use hoist_compose::{ConfigFile, LoadOptions, load_with, model::UsedVariables};
use hoist_convert::{git_commit, own_paths, project_inputs, read_files};
use hoist_proto::spec::{ProjectInputs, PullPolicy, ServiceMode, UpOptions, UpRequest};
use hoist_toolbox::blocking;
use hoist_toolbox::json;

use super::edited_files::EditedFiles;
use crate::{app::DashboardApp, work::ProjectSource};

/// The key that makes a project run as the user who brings it up.
const AS_ME_EXTENSION_KEY: &str = "x-hoist-as-me";

impl DashboardApp {
    /// Returns where a project's files are, even if it was taken down here.
    pub fn origin(&self, project: &str) -> Option<ProjectSource> {
        let control = self.state.member.control()?;
        let known = control.project(project).ok().filter(|known| !known.services.is_empty()).map(|known| {
            let mut origin = ProjectSource {
                directory: known.summary.working_dir,
                files: known.summary.config_files,
                ..ProjectSource::default()
            };
            for service in known.services {
                let Some(compose) = service.spec.compose else { continue };
                if let ServiceMode::Replicated { replicas } = service.spec.mode
                    && compose.replicas_in_file.is_some_and(|in_file| in_file != replicas)
                {
                    origin.scale.insert(compose.service, replicas);
                }
                if !origin.inputs.contains(&compose.inputs) {
                    origin.inputs.push(compose.inputs);
                }
            }
            origin
        });
        known.or_else(|| self.works.of(project).map(|work| work.origin)).filter(|origin| !origin.files.is_empty())
    }
}

/// Returns the request that brings a project up as its files now describe it, with `edited` in place of those on the disk.
///
/// # Errors
/// Returns an error if the files are invalid, or if the project can only be brought up from a terminal.
pub async fn request(
    project: &str,
    origin: &ProjectSource,
    pull: bool,
    edited: EditedFiles,
) -> Result<UpRequest, ApiError> {
    if let Some(missing) = origin.files.iter().find(|file| !Path::new(file).is_file()) {
        return Err(ApiError::conflict(format!(
            "{missing} is not on this machine: run \"hoist up\" where the project's files are"
        )));
    }
    let refuse = |why: String| ApiError::conflict(format!("{why}: run \"hoist up\" in {}", origin.directory));
    let inputs: Vec<&ProjectInputs> = origin.inputs.iter().flatten().collect();
    let env_files = inputs.first().map(|first| first.env_files.as_slice()).unwrap_or_default();
    if inputs.iter().any(|other| other.env_files != env_files) {
        return Err(refuse("the project's services were started with different env files".into()));
    }
    let home = inputs.first().and_then(|first| first.home.clone());
    let options = LoadOptions {
        files: origin.files.iter().map(|file| ConfigFile::Path(file.into())).collect(),
        project_directory: Some(origin.directory.as_str()).filter(|path| !path.is_empty()).map(Into::into),
        project_name: Some(project.to_owned()),
        env: home.iter().map(|home| ("HOME".to_owned(), home.clone())).collect(),
        env_files: env_files.iter().map(Into::into).collect(),
        profiles: inputs
            .iter()
            .flat_map(|inputs| inputs.profiles.clone())
            .collect::<BTreeSet<_>>()
            .into_iter()
            .collect(),
        ..LoadOptions::new(&origin.directory)
    };
    let loaded = blocking(move || load_with(&options, &edited)).await;
    let mut project =
        loaded.map_err(|error| ApiError::bad_request(error.to_string()))?.project.without_unused_resources();
    hoist_convert::keep_files_executable(&mut project);
    let mut wishes = std::iter::once(&project.extensions).chain(project.services.values().map(|one| &one.extensions));
    if wishes.any(|extensions| extensions.get(AS_ME_EXTENSION_KEY).is_some()) {
        return Err(refuse(format!(
            "the project has {AS_ME_EXTENSION_KEY}, so its containers depend on the user who brings it up"
        )));
    }
    if let Some(why) = origin.inputs.iter().find_map(|inputs| lost_variable(inputs.as_ref(), &project.variables)) {
        return Err(refuse(why));
    }
    let mut sources = project.services.values().flat_map(|one| &one.volumes).filter_map(|mount| mount.source.as_ref());
    if sources.any(|source| Path::new(source).iter().any(|part| part == "~")) {
        return Err(refuse("the project mounts a path in a home directory that is not known here".into()));
    }
    let mut scale = origin.scale.clone();
    scale.retain(|service, _| project.services.contains_key(service));
    let definition = json::to_value(&project).map_err(|error| ApiError::internal(error.to_string()))?;
    let pull = pull.then_some(PullPolicy::Always);
    Ok(UpRequest {
        project: definition,
        options: UpOptions { pull, scale, ..UpOptions::default() },
        files: read_files(&project).await,
        own_paths: own_paths(&project),
        inputs: Some(project_inputs(&project)),
        commit: git_commit(&project).await,
        ..UpRequest::default()
    })
}

/// Returns a message about a variable that was set when a service was brought up, and would be missing now.
fn lost_variable(then: Option<&ProjectInputs>, now: &UsedVariables) -> Option<String> {
    let mut used = now.set.iter().chain(&now.unset);
    let Some(then) = then else {
        return used
            .next()
            .map(|name| format!("an earlier version of Hoist did not record where the variable {name} came from"));
    };
    if let Some(name) = used.find(|name| then.shell_variables.contains(name) && *name != "HOME") {
        return Some(format!("the variable {name} was set in the shell that brought the project up"));
    }
    let name = now.unset.iter().find(|name| then.variables.contains(name))?;
    Some(format!("the variable {name} was set when the project was brought up, and is not set now"))
}
