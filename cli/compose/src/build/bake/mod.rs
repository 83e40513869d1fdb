//! `hoist bake`: several builds defined in files in HCL, JSON or Compose format.
//!
//! `files` finds and reads the files; `eval` and `functions` evaluate HCL's expressions; `read` converts blocks to
//! targets; `target` defines targets and how they are merged; `plan` selects the targets to build and their order;
//! `job` converts each target to a build.

mod eval;
mod files;
mod functions;
mod job;
mod plan;
mod read;
mod target;

use std::path::PathBuf;

use hoist_args::build::{BakeArgs, BakeList, BuildProgressMode};
use hoist_cli_base::{CommandResult, Context, Exit, client::path_segment, failure::Failure};
use hoist_compose::model::Project;
use hoist_toolbox::json;
use serde_json::{Map, Value, json};

use super::{MultiBuildOptions, ScheduledBuild, build_all};
use crate::build::builders;

/// `hoist bake`
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: BakeArgs) -> CommandResult {
    builders::activate(cx, &args.builder)?;
    let check = match args.call.as_str() {
        "build" => args.check,
        "check" | "lint" => true,
        other => {
            return Err(Failure::usage(format!(
                "--call {other} is not supported for several targets; use build or check"
            )));
        }
    };
    let args = BakeArgs { check, ..args };
    super::builders::learn_platform_or_warn(cx).await;
    let definitions = files::load(cx, &args.files, &args.variables)?;
    match args.list {
        Some(BakeList::Targets) => return list_targets(cx, &definitions),
        Some(BakeList::Variables) => return list_variables(cx, &definitions),
        None => {}
    }
    let mut overrides =
        args.set.iter().map(|entry| plan::TargetOverride::parse(entry)).collect::<Result<Vec<_>, _>>()?;
    let mut add = |key: &str, value: &str| overrides.push(plan::TargetOverride::all(key, value));
    if args.no_cache {
        add("no-cache", "true");
    }
    if args.pull {
        add("pull", "true");
    }
    for (key, value) in [("provenance", &args.provenance), ("sbom", &args.sbom)] {
        if let Some(value) = value {
            add("attest+", &format!("type={key},{value}"));
        }
    }
    let plan = plan::BakePlan::new(&definitions, &args.targets, &overrides)?;
    if args.print {
        cx.printer.line(json::to_string_pretty(&plan.to_bake_json())?)?;
        return Ok(Exit::OK);
    }
    let progress = if args.quiet { BuildProgressMode::Quiet } else { args.progress };
    let parts: Vec<ScheduledBuild> = plan
        .order
        .iter()
        .map(|name| ScheduledBuild { name: name.clone(), needs: plan.targets[name].bases() })
        .collect();
    let done =
        build_all(cx, ("Target", &parts), MultiBuildOptions { progress, check, at_once: usize::MAX }, |name, built| {
            job::job(name, &plan.targets[name], built, &args, plan.wanted.contains(name))
        })
        .await?;
    let mut metadata = Map::new();
    let mut extra = Vec::new();
    for (name, result) in &done.results {
        if plan.wanted.contains(name) {
            metadata.insert(name.clone(), json!(result.metadata));
        } else if result.names.is_empty() {
            extra.extend(result.image.clone());
        }
    }
    for image in extra {
        // The image was only built as a base for other targets, which keep its layers.
        let _ = cx.client.delete(format!("/images/{}", path_segment(&image))).query("noprune", "1").done().await;
    }
    if let Some(path) = &args.metadata_file {
        write(path, &Value::Object(metadata))?;
    }
    Ok(if check && done.found { Exit::FAILED } else { Exit::OK })
}

/// Returns a file for `hoist bake` that builds these services of a project.
///
/// # Errors
/// Returns an error if a service's build cannot be expressed in such a file.
pub fn bake_file_for(project: &Project, services: &[String]) -> Result<String, Failure> {
    let mut written = read::RawDefinitions::default();
    written.add_evaluated_targets(files::targets(project)?);
    let definitions = written.evaluate(&hoist_oci::Platform::host(), &|_| None)?;
    let targets: Vec<String> = services.iter().map(|service| service.replace('.', "_")).collect();
    Ok(json::to_string_pretty(&plan::BakePlan::new(&definitions, &targets, &[])?.to_bake_json())?)
}

fn write(path: &PathBuf, value: &Value) -> Result<(), Failure> {
    fs_err::write(path, json::to_string_pretty(value)?)?;
    Ok(())
}

fn list_targets(cx: &Context, definitions: &read::BakeDefinitions) -> CommandResult {
    for (name, members) in &definitions.groups {
        cx.printer.line(format!("{name}\tgroup: {}", members.join(", ")))?;
    }
    for (name, target) in &definitions.targets {
        let about = target.attributes.get("description").and_then(Value::as_str).unwrap_or_default();
        cx.printer.line(format!("{name}\t{about}").trim_end())?;
    }
    Ok(Exit::OK)
}

fn list_variables(cx: &Context, definitions: &read::BakeDefinitions) -> CommandResult {
    for (name, value) in &definitions.variables {
        cx.printer.line(format!("{name}\t{value}"))?;
    }
    Ok(Exit::OK)
}
