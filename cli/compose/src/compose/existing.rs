//! Keeps `.env` of the current directory from renaming an existing project, which would hide its volumes.

use std::path::Path;

use hoist_cli_base::{Context, failure::Failure};
use hoist_compose::RenamedProject;
use hoist_docker::dto::volume::{Volume, VolumeList};
use hoist_proto::label::{COMPOSE_VERSION, PROJECT};

use super::{args::ProjectArgs, project};

/// The version in the labels of all releases that could ignore a name in that `.env`.
const UNNUMBERED_VERSION: &str = "0.1.0";

/// Returns the flags with which to load the project: they ignore that `.env` if the project only exists under its own
/// name. Errors are left to the command, which may need neither the files nor a daemon.
#[hoist_toolbox::boxed(local)]
pub async fn select_project(context: &Context, args: &ProjectArgs) -> ProjectArgs {
    let mut selected = args.clone();
    if args.files.is_empty()
        && let Ok(options) = project::options(context, args)
        && let Some(renamed) = hoist_compose::renamed_project(&options)
        && means_existing_project(context, &renamed).await.unwrap_or(false)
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

async fn means_existing_project(context: &Context, renamed: &RenamedProject) -> Result<bool, Failure> {
    if project::records(context, &renamed.name).await?.is_some() || !volumes(context, &renamed.name).await?.is_empty() {
        return Ok(false);
    }

    let records = project::records(context, &renamed.own_name).await?;
    let volumes = volumes(context, &renamed.own_name).await?;

    // Naming both the files and the project is the usual way to start a second project, such as for staging. It can
    // only mean the first one if a release that ignored the name has created that.
    if renamed.names_files {
        let networks = records.iter().flat_map(|records| &records.networks);
        let labels =
            volumes.iter().flat_map(|volume| &volume.labels).chain(networks.map(|network| &network.spec.labels));
        if !labels.filter_map(|labels| labels.get(COMPOSE_VERSION)).any(|version| version == UNNUMBERED_VERSION) {
            return Ok(false);
        }
    }

    Ok(match records {
        // Only services record a directory.
        Some(records) => records.services.is_empty() || renamed.working_dir == Path::new(&records.summary.working_dir),
        None => !volumes.is_empty(),
    })
}

/// Also finds the volumes of `compose run`, which have no records.
async fn volumes(context: &Context, project: &str) -> Result<Vec<Volume>, Failure> {
    let filters = serde_json::json!({ "label": [format!("{PROJECT}={project}")] }).to_string();
    let listed: VolumeList = context.client.get("/volumes").query("filters", filters).answer().await?;
    Ok(listed.volumes)
}
