//! Where a project's definition is: in files on this machine, or in those that are stored with its newest revision.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use hoist_api::error::ApiError;
use hoist_proto::spec::{ComposeOrigin, ProjectFiles, ProjectFilesOrigin, SecretText, Service};
use hoist_store::RecordIndex;

use crate::{access, app::DashboardApp};

/// The directory of a project that was created in the dashboard is below this one, which exists on no machine.
const VIRTUAL_DIRECTORY: &str = "/hoist-dashboard";

/// The files that define a project.
#[derive(Debug, Clone, Default)]
pub struct ProjectSource {
    pub directory: String,
    pub files: Vec<String>,
    /// The project's services, or those that it had before it was taken down.
    pub services: Vec<Arc<Service>>,
    pub stored: Option<Box<ProjectFiles>>,
    /// The texts of the last edit by path, each after the digest of the text that it replaces. They outlive a release
    /// that fails before it has a revision.
    pub draft: BTreeMap<String, (String, SecretText)>,
}

impl ProjectSource {
    /// Returns the source of a project that does not exist yet.
    pub fn empty(project: &str) -> Self {
        let directory = format!("{VIRTUAL_DIRECTORY}/{project}");
        let files = vec![format!("{directory}/compose.yaml")];
        let stored = ProjectFiles {
            directory: directory.clone(),
            compose_files: files.clone(),
            origin: ProjectFilesOrigin::Editor,
            ..ProjectFiles::default()
        };
        Self { directory, files, stored: Some(Box::new(stored)), ..Self::default() }
    }

    /// Returns the stored files if they count, and not those on this machine's disk. For members they always do.
    pub fn stored_in_use(&self) -> Option<&ProjectFiles> {
        let is_on_disk = |stored: &ProjectFiles| {
            let mut files = stored.compose_files.iter().chain(&self.files);
            stored.origin != ProjectFilesOrigin::Editor && files.all(|file| Path::new(file).is_file())
        };
        self.stored.as_deref().filter(|stored| access::is_member() || !is_on_disk(stored))
    }

    pub fn origins(&self) -> impl Iterator<Item = &ComposeOrigin> {
        self.services.iter().filter_map(|service| service.spec.compose.as_ref())
    }

    /// Says where the files are.
    pub fn describe(&self) -> String {
        match self.stored_in_use() {
            None => self.files.join(", "),
            Some(stored) if stored.directory.starts_with(VIRTUAL_DIRECTORY) => "Created in the dashboard".to_owned(),
            Some(stored) if stored.origin == ProjectFilesOrigin::Editor => {
                format!("Stored copy of {}, edited in the dashboard", stored.compose_files.join(", "))
            }
            Some(stored) => format!("Stored copy of {}", stored.compose_files.join(", ")),
        }
    }
}

impl DashboardApp {
    /// Returns where a project's files are, even if it was taken down here.
    pub fn origin(&self, project: &str) -> Option<ProjectSource> {
        let services = self.services_of(project);
        let earlier = self.works.of(project).map(|work| work.origin).unwrap_or_default();

        let source = if services.is_empty() {
            earlier
        } else {
            let control = self.state.member.control()?;
            let summary = control.project(project).ok()?.summary;
            let stored = control.store().view(|tables| tables.revisions_of(project).last()?.files.clone());
            ProjectSource { directory: summary.working_dir, files: summary.config_files, services, stored, ..earlier }
        };
        (!source.files.is_empty() || source.stored.is_some()).then_some(source)
    }

    /// Returns the files that the user may read and deploy.
    pub fn known_origin(&self, project: &str) -> Result<ProjectSource, ApiError> {
        let origin = self.origin(project);
        let origin =
            origin.ok_or_else(|| ApiError::not_found(format!("the files of project {project} are not known")))?;

        // The paths come from a client, and the daemon could read and write any file.
        if access::is_member() && origin.stored.is_none() {
            return Err(ApiError::conflict(format!(
                "no files are stored with project {project}, and only admins can use those on this machine: run \"hoist up\" \
                 where the project's files are"
            )));
        }
        Ok(origin)
    }

    /// Returns a project's services, by name.
    pub fn services_of(&self, project: &str) -> Vec<Arc<Service>> {
        let Some(control) = self.state.member.control() else { return Vec::new() };
        let mut services: Vec<Arc<Service>> =
            control.store().view(|tables| tables.services().by(RecordIndex::Project, project).cloned().collect());

        services.sort_by(|a, b| a.spec.name.cmp(&b.spec.name));
        services
    }
}
