//! Keeps `.env` of the current directory from renaming an existing project, which would hide its volumes.

use std::path::Path;

use hoist_cli_base::{Context, failure::Failure};
use hoist_compose::RenamedProject;
use hoist_docker::dto::volume::{Volume, VolumeList};
use hoist_proto::label::{COMPOSE_VERSION, PROJECT};

use super::{args::ProjectArgs, identity, project};

/// The version in the labels of all releases that could ignore a name in that `.env`.
const UNNUMBERED_VERSION: &str = "0.1.0";

/// The project that exists under the files' own name, while none has the name from that `.env`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ExistingProject {
    /// A release that could ignore the name has created it, perhaps from this very directory.
    Unnumbered,
    Numbered,
}

/// Returns the flags with which to load the project: they ignore that `.env` if the project only exists under its own
/// name.
#[hoist_toolbox::boxed(local)]
pub async fn select_project(context: &Context, args: &ProjectArgs) -> ProjectArgs {
    let args = &identity::choose(context, args).await;
    match find_renamed(context, args).await {
        // Naming both the files and the project is the usual way to start a second project, such as for staging.
        Some((renamed, ExistingProject::Numbered)) if renamed.names_files => args.clone(),
        Some((renamed, _)) => with_own_name(context, args, &renamed),
        None => args.clone(),
    }
}

/// Like [`select_project`], for a command that removes containers. Repeating it for a second project that is gone must
/// not remove the first.
pub(super) async fn select_project_to_remove(context: &Context, args: &ProjectArgs) -> ProjectArgs {
    let args = &identity::choose(context, args).await;
    match find_renamed(context, args).await {
        Some((renamed, ExistingProject::Unnumbered)) => with_own_name(context, args, &renamed),
        Some((RenamedProject { name, own_name, .. }, ExistingProject::Numbered)) => {
            context.printer.warn(format!(
                ".env of the current directory names project {name:?}, which does not exist; \
                 project {own_name:?} is only removed with -p {own_name}"
            ));
            args.clone()
        }
        None => args.clone(),
    }
}

fn with_own_name(context: &Context, args: &ProjectArgs, renamed: &RenamedProject) -> ProjectArgs {
    let RenamedProject { name, own_name, .. } = renamed;
    context.printer.warn(format!(
        "ignoring .env of the current directory, which would rename the existing project {own_name:?}; \
         use -p {name} for a separate project"
    ));
    ProjectArgs { project_env_only: true, ..args.clone() }
}

/// Errors are left to the command, which may need neither the files nor a daemon.
async fn find_renamed(context: &Context, args: &ProjectArgs) -> Option<(RenamedProject, ExistingProject)> {
    if !args.files.is_empty() {
        return None;
    }

    let renamed = hoist_compose::renamed_project(&project::options(context, args).ok()?)?;
    let existing = existing_project(context, &renamed).await.ok()??;
    Some((renamed, existing))
}

async fn existing_project(context: &Context, renamed: &RenamedProject) -> Result<Option<ExistingProject>, Failure> {
    if project::records(context, &renamed.name).await?.is_some() || !volumes(context, &renamed.name).await?.is_empty() {
        return Ok(None);
    }

    let records = project::records(context, &renamed.own_name).await?;
    let volumes = volumes(context, &renamed.own_name).await?;
    let exists = match &records {
        // Only services record a directory.
        Some(records) => records.services.is_empty() || renamed.working_dir == Path::new(&records.summary.working_dir),
        None => !volumes.is_empty(),
    };

    let networks = records.iter().flat_map(|records| &records.networks);
    let is_unnumbered = volumes
        .iter()
        .flat_map(|volume| &volume.labels)
        .chain(networks.map(|network| &network.spec.labels))
        .any(|labels| labels.get(COMPOSE_VERSION).is_some_and(|version| version == UNNUMBERED_VERSION));

    Ok(exists.then_some(if is_unnumbered { ExistingProject::Unnumbered } else { ExistingProject::Numbered }))
}

/// Also finds the volumes of `compose run`, which have no records.
pub(super) async fn volumes(context: &Context, project: &str) -> Result<Vec<Volume>, Failure> {
    let filters = serde_json::json!({ "label": [format!("{PROJECT}={project}")] }).to_string();
    let listed: VolumeList = context.client.get("/volumes").query("filters", filters).answer().await?;
    Ok(listed.volumes)
}
