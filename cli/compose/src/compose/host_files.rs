//! The client's part in mounting secrets and configs from the daemon's own machine.

use std::collections::{BTreeMap, BTreeSet};

use hoist_cli_base::{Context, client::DaemonHost, failure::Failure};
use hoist_compose::model::Project;
use hoist_convert::{ConversionInputs, HostFile, project_inputs};
use hoist_proto::spec::PathState;

use super::identity;

/// Returns the inputs with which a container of `run` gets the same files and labels as those of its service.
pub(super) async fn one_off_inputs(context: &Context, project: &Project) -> Result<ConversionInputs, Failure> {
    let host_files = shared_with_daemon(context, project).await?;
    let legacy_defaults = !host_files.is_empty() && identity::is_legacy(context, &project.name).await;
    let env_files = project_inputs(project).env_files;

    Ok(ConversionInputs { host_files, legacy_defaults, env_files, ..ConversionInputs::default() })
}

/// Warns about private files that stay readable by all users in the containers of an older project.
pub(super) async fn warn_about_public_files(context: &Context, project: &Project) {
    let files = shared_with_daemon(context, project).await.unwrap_or_default();

    let mut names = BTreeSet::new();
    for service in project.services.values() {
        let secrets =
            service.secrets.iter().filter_map(|mount| Some((mount, &project.secrets.get(&mount.source)?.file)));
        let configs =
            service.configs.iter().filter_map(|mount| Some((mount, &project.configs.get(&mount.source)?.file)));
        for (mount, path) in secrets.chain(configs) {
            let file = path.as_ref().and_then(|path| files.get(path));
            if file.is_some_and(|file| file.is_private() && file.decides_permissions_of(mount)) {
                names.insert(mount.source.as_str());
            }
        }
    }

    if !names.is_empty() && identity::is_legacy(context, &project.name).await {
        context.printer.warn(format!(
            "every user in the container can read these secrets or configs, as the project is from before Hoist 0.8: {}; \
             set \"mode: 0400\" and \"uid\" in the service to restrict them, or \"mode: 0444\" to keep this after a down",
            Vec::from_iter(names).join(", ")
        ));
    }
}

/// Returns the files of secrets and configs that the daemon has too, unless it is remote or in a cluster.
async fn shared_with_daemon(context: &Context, project: &Project) -> Result<BTreeMap<String, HostFile>, Failure> {
    let secrets = project.secrets.values().flat_map(|secret| &secret.file);
    let configs = project.configs.values().flat_map(|config| &config.file);
    let mut files: BTreeMap<String, HostFile> =
        secrets.chain(configs).filter_map(|path| Some((path.clone(), HostFile::at(path)?))).collect();

    let is_local = matches!(context.client.host(), DaemonHost::Unix(_));
    if files.is_empty() || !is_local || !context.client.info().await?.swarm.node_addr.is_empty() {
        return Ok(BTreeMap::new());
    }

    // The client may run in a container that has the daemon's socket.
    let request = context.client.post("/hoist/v1/paths").json(&Vec::from_iter(files.keys()))?;
    let on_daemon: BTreeMap<String, PathState> = request.read().await.unwrap_or_default();
    files.retain(|path, _| on_daemon.get(path) == Some(&PathState::of(path)));
    Ok(files)
}
