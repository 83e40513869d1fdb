//! Removes what `compose run` has created without the control plane, which therefore has no records of it.

use hoist_cli_base::{
    Context,
    client::{DaemonRequest, path_segment},
    failure::Failure,
    progress::{ProgressBoard, ProgressStatus},
};
use hoist_docker::dto::{network::Network, volume::VolumeList};
use hoist_proto::{label::PROJECT, spec::ProjectDetail};

use super::send_to_each;
use crate::compose::{
    containers::{self, Container, ContainerSelection},
    project::ResolvedProject,
};

/// Returns the request that removes a container, optionally with its anonymous volumes.
fn removal<'a>(context: &'a Context, container: &Container, volumes: bool) -> DaemonRequest<'a> {
    context.client.delete(format!("/containers/{}", path_segment(&container.id))).flag("force", true).flag("v", volumes)
}

/// Removes the project's one-off containers. Returns whether there were any.
pub async fn remove_containers(
    context: &Context,
    board: &mut ProgressBoard,
    project: &str,
    volumes: bool,
) -> Result<bool, Failure> {
    let mut found = containers::list(context, project, &[], ContainerSelection::WithOneOff).await?;
    found.retain(Container::is_one_off);
    let remove = |container: &Container| removal(context, container, volumes);
    send_to_each(board, &found, ("Removing", "Removed"), remove).await?;
    Ok(!found.is_empty())
}

/// Removes the file's networks, and optionally its volumes, that have the project's label but no record. Returns whether
/// there were any. Without a file, it removes all such networks and no volume.
pub async fn remove_resources(
    context: &Context,
    board: &mut ProgressBoard,
    known: &ResolvedProject,
    records: Option<&ProjectDetail>,
    volumes: bool,
) -> Result<bool, Failure> {
    let filters = serde_json::json!({ "label": [format!("{PROJECT}={}", known.name)] }).to_string();
    let mut found = Vec::new();
    let networks: Vec<Network> = context.client.get("/networks").query("filters", &filters).answer().await?;
    for Network { name, .. } in networks {
        let in_file = known
            .project
            .as_ref()
            .is_none_or(|project| project.networks.values().any(|one| one.name == name && !one.external));
        if in_file && !records.iter().flat_map(|records| &records.networks).any(|one| one.spec.name == name) {
            found.push((format!("Network {name}"), format!("/networks/{}", path_segment(&name))));
        }
    }
    if let Some(project) = known.project.as_ref().filter(|_| volumes) {
        let listed: VolumeList = context.client.get("/volumes").query("filters", &filters).answer().await?;
        for name in listed.volumes.into_iter().map(|volume| volume.name) {
            let in_file = project.volumes.values().any(|one| one.name == name && !one.external);
            if in_file && !records.iter().flat_map(|records| &records.volumes).any(|one| one.spec.name == name) {
                found.push((format!("Volume {name}"), format!("/volumes/{}?undoable=1", path_segment(&name))));
            }
        }
    }
    for (thing, path) in &found {
        board.set(thing, thing, "Removing", ProgressStatus::Working, None);
        match context.client.delete(path).done().await {
            Ok(()) => board.set(thing, thing, "Removed", ProgressStatus::Done, None),
            // A container still uses it.
            Err(error) if matches!(error.status(), Some(403 | 409)) => {
                board.set(thing, thing, &format!("Kept  {error}"), ProgressStatus::Warned, None);
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(!found.is_empty())
}
