//! `hoist swarm leave`

use std::collections::BTreeSet;

use hoist_args::swarm::LeaveArgs;
use hoist_cli_base::{CommandResult, Context, Exit};
use hoist_docker::dto::container::ContainerListEntry;
use hoist_proto::{
    label,
    spec::{Claim, ProjectSummary},
};

/// Leaves the cluster.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: LeaveArgs) -> CommandResult {
    // Older daemons do not have this route.
    let claims: Vec<Claim> = cx.client.get("/hoist/v1/node/claims").read().await.unwrap_or_default();
    let before = projects_with_containers(cx).await;
    cx.client.post("/swarm/leave").flag("force", args.force).done().await?;

    let kept: Vec<ProjectSummary> = cx.client.get("/hoist/v1/projects").read().await.unwrap_or_default();
    let kept: BTreeSet<String> = kept.into_iter().map(|project| project.name).collect();
    for project in &kept {
        cx.printer.say(format!("Project {project} stays on this machine."));
    }
    for project in before.difference(&kept) {
        cx.printer.warn(format!(
            "the containers of project {project} are removed from this machine, because it depends on the cluster; \
             \"hoist up\" creates them again"
        ));
    }

    for claim in claims.iter().filter(|claim| claim.project.as_ref().is_none_or(|project| !kept.contains(project))) {
        for data in claim.data.iter().filter(|data| !data.is_shared) {
            cx.printer.warn(format!("{data} of service {} stays on this machine", claim.owner.service_name));
        }
    }
    cx.printer.line("Node left the swarm.")?;
    Ok(Exit::OK)
}

/// Returns the Compose projects that have tasks on this machine. It needs no manager, which may be out of reach.
async fn projects_with_containers(cx: &Context) -> BTreeSet<String> {
    let request = cx.client.get("/containers/json").flag("all", true);
    let containers: Vec<ContainerListEntry> = request.answer().await.unwrap_or_default();

    let all_labels = containers.into_iter().map(|container| container.labels);
    let of_tasks = all_labels.filter(|labels| labels.contains_key(label::TASK) && !labels.contains_key(label::STACK));
    of_tasks.filter_map(|mut labels| labels.remove(label::PROJECT)).collect()
}
