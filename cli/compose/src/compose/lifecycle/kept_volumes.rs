//! Keeps `down --volumes` from removing more because a compose file or `.env` was ignored, and names the volumes that
//! `rm --volumes` cannot reach.

use std::path::PathBuf;

use hoist_cli_base::{Context, client::path_segment, failure::Failure};
use hoist_compose::{LoadOptions, ServiceErrorPolicy, model::Project};
use hoist_proto::spec::{DataKind, DataState, DataSummary, DownOptions, ProjectSummary};

use super::own_volume_names;
use crate::compose::{
    args::ProjectArgs,
    containers::Container,
    project::{self, IgnoredFile, ResolvedProject},
};

/// Limits `options` to the volumes that the command certainly refers to, and warns about the others.
pub async fn limit_removal(
    context: &Context,
    args: &ProjectArgs,
    known: &ResolvedProject,
    options: &mut DownOptions,
) -> Result<(), Failure> {
    let name = &known.name;
    if args.project_env_only {
        // The command may be meant for a second project that has been removed already.
        options.volumes = false;
        context.printer.warn(format!("keeping the volumes of project {name:?}; add -p {name} to remove them"));
        return Ok(());
    }

    let Some(ignored) = known.ignored_file else { return Ok(()) };
    // To another project's file, every service is an orphan.
    let selects_all = args.profiles.iter().any(|profile| profile == "*")
        || (ignored == IgnoredFile::OtherProject && options.remove_orphans);
    if selects_all || !options.services.is_empty() {
        return Ok(());
    }
    let Some(records) = project::records(context, name).await? else { return Ok(()) };

    let own = load_recorded_files(context, args, &records.summary);
    let removed = own.as_ref().map(own_volume_names).unwrap_or_default();
    for volume in records.volumes.iter().filter(|volume| !volume.external && !removed.contains(&volume.spec.name)) {
        context.printer.warn(format!(
            "keeping volume {0}, which may belong to an inactive profile; remove it with: hoist volume rm {0}",
            volume.spec.name
        ));
    }

    options.volumes = own.is_some();
    options.volume_names = Some(removed);
    Ok(())
}

/// Warns of the anonymous volumes of those `services` of which no container was `found`, because their next `up` gets them
/// back. Fails if the node of one is down.
pub async fn check_anonymous(
    context: &Context,
    known: &ResolvedProject,
    services: &[String],
    found: &[Container],
) -> Result<(), Failure> {
    let path = format!("/hoist/v1/projects/{}/data", path_segment(&known.name));
    let all: Vec<DataSummary> = match context.client.get(path).answer().await {
        Err(error) if error.status() == Some(404) => return Ok(()),
        answer => answer?,
    };

    for one in all.iter().filter(|one| one.data.kind == DataKind::AnonymousVolume) {
        let service = one.short_service(&known.name).to_owned();
        let is_selected =
            if services.is_empty() { !known.inactive().contains(&service) } else { services.contains(&service) };
        if !is_selected {
            continue;
        }

        let volume = format!("{} of service {service:?}", one.data);
        if one.state == DataState::NodeDown && one.is_kept {
            return Err(Failure::new(format!(
                "nothing was removed: {volume} is on node {}, which is down",
                one.node_name
            )));
        }
        if found.iter().all(|container| container.service() != service) {
            context
                .printer
                .warn(format!("keeping {volume}, as no container was found; to delete it: hoist down -v {service}"));
        }
    }
    Ok(())
}

/// Loads the files from which a project was started, if they are on this machine and valid.
fn load_recorded_files(context: &Context, args: &ProjectArgs, summary: &ProjectSummary) -> Option<Project> {
    let files: Vec<PathBuf> = summary.config_files.iter().map(PathBuf::from).collect();
    if files.is_empty() || !files.iter().all(|file| file.is_file()) {
        return None;
    }

    let args = ProjectArgs { files, project_directory: Some(PathBuf::from(&summary.working_dir)), ..args.clone() };
    let options = LoadOptions { faults: ServiceErrorPolicy::PassOver, ..project::options(context, &args).ok()? };
    Some(hoist_compose::load_with(&options, &crate::compose::git::GitFiles).ok()?.project.without_unused_resources())
}
