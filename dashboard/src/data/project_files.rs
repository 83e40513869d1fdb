//! Reads a project's compose files again, as `hoist up` in its directory would, but without the variables of a shell.

use std::path::Path;

use hoist_api::error::ApiError;
use hoist_compose::{ConfigFile, LoadOptions, load};
use hoist_convert::{own_paths, read_files};
use hoist_proto::spec::{PullPolicy, UpOptions, UpRequest};
use hoist_toolbox::blocking;
use hoist_toolbox::json;

use crate::{app::App, work::Origin};

/// The key by which a project asks to run as the person who brings it up.
const AS_ME: &str = "x-hoist-as-me";

impl App {
    /// Returns where a project's files are, even if it was taken down here.
    pub fn origin(&self, project: &str) -> Option<Origin> {
        let control = self.state.member.control()?;
        let known = control.projects().into_iter().find(|known| known.name == project);
        let known = known.map(|known| Origin { directory: known.working_dir, files: known.config_files });
        known.or_else(|| self.works.of(project).map(|work| work.origin)).filter(|origin| !origin.files.is_empty())
    }
}

/// Returns the request that brings a project up as its files now describe it.
///
/// # Errors
/// Names what is wrong with the files, or why only a person at a terminal can bring the project up.
pub async fn request(project: &str, origin: &Origin, pull: bool) -> Result<UpRequest, ApiError> {
    if let Some(missing) = origin.files.iter().find(|file| !Path::new(file).is_file()) {
        return Err(ApiError::conflict(format!(
            "{missing} is not on this machine: run \"hoist up\" where the project's files are"
        )));
    }
    let options = LoadOptions {
        files: origin.files.iter().map(|file| ConfigFile::Path(file.into())).collect(),
        project_directory: Some(origin.directory.as_str()).filter(|path| !path.is_empty()).map(Into::into),
        project_name: Some(project.to_owned()),
        ..LoadOptions::new(&origin.directory)
    };
    let loaded = blocking(move || load(&options)).await;
    let project = loaded.map_err(|error| ApiError::bad_request(error.to_string()))?.project.without_unused_resources();
    let mut wishes = std::iter::once(&project.extensions).chain(project.services.values().map(|one| &one.extensions));
    if wishes.any(|extensions| extensions.get(AS_ME).is_some()) {
        return Err(ApiError::conflict(format!(
            "the project has {AS_ME}, so its containers depend on who brings it up: run \"hoist up\" in {}",
            origin.directory
        )));
    }
    let definition = json::to_value(&project).map_err(|error| ApiError::internal(error.to_string()))?;
    let pull = pull.then_some(PullPolicy::Always);
    Ok(UpRequest {
        project: definition,
        options: UpOptions { pull, ..UpOptions::default() },
        files: read_files(&project).await,
        own_paths: own_paths(&project),
        ..UpRequest::default()
    })
}
