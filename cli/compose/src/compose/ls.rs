//! `hoist compose ls` and `version`.

use hoist_cli_base::{CommandResult, Context, Exit, failure::Failure};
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
    if flags.format == "json" {
        context.printer.line(Value::Array(list).to_string())?;
        return Ok(Exit::OK);
    }
    rows::print(
        context,
        &flags.format,
        &[("NAME", "Name"), ("STATUS", "Status"), ("CONFIG FILES", "ConfigFiles")],
        &list,
    )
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
