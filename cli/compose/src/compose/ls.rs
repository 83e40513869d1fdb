//! `hoist compose ls` and `version`.

use hoist_cli_base::{CommandResult, Context, Exit, failure::Failure, format::mark_last_known};
use hoist_docker::dto::node::Node;
use hoist_proto::spec::ProjectSummary;
use serde_json::{Value, json};

use super::{
    args::{LsArgs, VersionArgs},
    rows,
};

/// `hoist compose ls`.
#[hoist_toolbox::boxed(local)]
pub async fn ls(context: &Context, flags: &LsArgs) -> CommandResult {
    let mut projects: Vec<ProjectSummary> =
        context.client.get("/hoist/v1/projects").flag("unrecorded", true).read().await?;
    warn_of_down_nodes(context).await;

    projects.sort_by(|a, b| a.name.cmp(&b.name));
    let running = |project: &ProjectSummary| project.states.keys().any(|state| state != "exited" && state != "created");
    projects.retain(|project| flags.all || running(project));
    for filter in &flags.filters {
        match filter.split_once('=') {
            Some(("name", pattern)) => {
                let pattern = regex::Regex::new(pattern);
                projects.retain(|project| pattern.as_ref().is_ok_and(|pattern| pattern.is_match(&project.name)));
            }
            _ => {
                return Err(Failure::new(format!("invalid filter {filter:?}"))
                    .hint("the only supported filter is name=PATTERN"));
            }
        }
    }
    if flags.quiet {
        for project in &projects {
            context.printer.line(&project.name)?;
        }
        return Ok(Exit::OK);
    }
    let list: Vec<Value> = projects
        .iter()
        .map(|project| {
            json!({ "Name": project.name, "Status": project.status(), "ConfigFiles": project.config_files.join(",") })
        })
        .collect();
    let marked = mark_last_known(context, Some(&flags.format), "Status", list.iter().map(rows::row).collect());
    if flags.format == "json" {
        context.printer.line(Value::Array(list).to_string())?;
        return Ok(Exit::OK);
    }
    let columns = [("NAME", "Name"), ("STATUS", "Status"), ("CONFIG FILES", "ConfigFiles")];
    rows::print_rows(context, Some(&flags.format), &columns, &[], marked)
}

/// A project whose containers are all on such nodes is missing from the list.
async fn warn_of_down_nodes(context: &Context) {
    if context.client.is_limited_to_projects().await {
        return;
    }

    // A standalone machine refuses this request.
    let nodes: Vec<Node> = context.client.get("/nodes").answer().await.unwrap_or_default();
    for node in nodes.iter().filter(|node| node.status.state == "down") {
        context
            .printer
            .warn(format!("node {} is down, so its containers do not count as running", node.description.hostname));
    }
}

/// `hoist compose version`.
pub fn version(context: &Context, flags: &VersionArgs) -> CommandResult {
    use hoist_docker::COMPOSE_VERSION;
    context.printer.line(match (flags.short, flags.format.as_str()) {
        (true, _) => COMPOSE_VERSION.to_owned(),
        (false, "json") => json!({ "version": COMPOSE_VERSION }).to_string(),
        (false, "pretty" | "") if context.printer.is_docker() => format!("Docker Compose version v{COMPOSE_VERSION}"),
        (false, "pretty" | "") => format!("Hoist Compose version {COMPOSE_VERSION}"),
        (false, other) => {
            return Err(Failure::new(format!("invalid format {other:?}")).hint("expected pretty or json"));
        }
    })?;
    Ok(Exit::OK)
}
