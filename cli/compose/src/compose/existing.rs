//! Keeps `.env` of the current directory from renaming an existing project, which would hide its volumes.

use std::path::Path;

use hoist_cli_base::{Context, failure::Failure};
use hoist_compose::RenamedProject;
use hoist_docker::dto::volume::VolumeList;
use hoist_proto::label::PROJECT;

use super::{args::ProjectArgs, project};

/// Returns the flags with which to load the project: they ignore that `.env` if the project only exists under its own
/// name. Errors are left to the command, which may need neither the files nor a daemon.
#[hoist_toolbox::boxed(local)]
pub async fn select_project(context: &Context, args: &ProjectArgs) -> ProjectArgs {
    let mut selected = args.clone();
    if args.files.is_empty()
        && let Ok(options) = project::options(context, args)
        && let Some(renamed) = hoist_compose::renamed_project(&options)
        && exists_only_under_own_name(context, &renamed).await.unwrap_or(false)
    {
        let RenamedProject { name, own_name, .. } = renamed;
        context.printer.warn(format!(
            "ignoring .env of the current directory, which would rename the existing project {own_name:?}; \
             use -p {name} for a separate project"
        ));
        selected.project_env_only = true;
    }
    selected
}

async fn exists_only_under_own_name(context: &Context, renamed: &RenamedProject) -> Result<bool, Failure> {
    if project::records(context, &renamed.name).await?.is_some() || has_volumes(context, &renamed.name).await? {
        return Ok(false);
    }

    match project::records(context, &renamed.own_name).await? {
        // Only services record a directory.
        Some(records) => {
            Ok(records.services.is_empty() || renamed.working_dir == Path::new(&records.summary.working_dir))
        }
        None => has_volumes(context, &renamed.own_name).await,
    }
}

/// Also finds the volumes of `compose run`, which have no records.
async fn has_volumes(context: &Context, project: &str) -> Result<bool, Failure> {
    let filters = serde_json::json!({ "label": [format!("{PROJECT}={project}")] }).to_string();
    let listed: VolumeList = context.client.get("/volumes").query("filters", filters).answer().await?;
    Ok(!listed.volumes.is_empty())
}
