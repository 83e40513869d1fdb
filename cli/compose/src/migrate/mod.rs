//! `hoist migrate`: copies what Docker or Podman has on this machine to Hoist.
//!
//! [`source`] finds the other engine, and [`inventory`] lists what both engines have. [`plan`] decides what to do, with
//! one module for each kind of object: [`images`], [`networks`], [`volumes`], [`workloads`] (which are [`projects`] or
//! standalone [`containers`]) and [`settings`]. [`execute`] does it. [`guard`] warns users who run `up` instead.
//!
//! The only requests that change the other engine are those that stop and start containers, in [`execute`].

mod containers;
mod execute;
mod guard;
mod image_fallback;
mod images;
mod inventory;
mod networks;
mod plan;
mod projects;
mod settings;
mod source;
mod step;
mod volumes;
mod workloads;

use hoist_args::migrate::{MigrateArgs, PlanFormat};
use hoist_cli_base::{CommandResult, Context, Exit, failure::Failure, format::table};
use hoist_cli_engine::prompt;
use hoist_proto::unit::format_bytes;

pub use self::guard::check_before_up;
use self::{
    plan::Plan,
    source::SourceEngine,
    step::{Action, Step},
};

/// `hoist migrate`
#[hoist_toolbox::boxed(local)]
pub async fn run(context: &Context, args: MigrateArgs) -> CommandResult {
    let source = SourceEngine::connect(context, args.from.as_deref()).await?;
    let plan = Plan::new(context, &source, &args).await?;
    let steps = plan.steps();
    print_steps(context, &steps, args.format)?;
    let migrated = || plan.workloads.iter().filter(|workload| workload.step.action.is_work());
    if migrated().next().is_some() && args.format != PlanFormat::Json {
        context.printer.say("Files that containers have written outside of their volumes and mounts are not migrated.");
    }

    plan.check_space(context)?;
    if args.dry_run {
        return Ok(Exit::OK);
    }
    let mut failures = Vec::new();
    let has_work = steps.iter().any(|step| step.action.is_work());
    if has_work {
        if !args.yes && !confirm(context, &source, &steps)? {
            return Ok(Exit::FAILED);
        }
        failures = execute::run(context, &source, &plan, args.progress).await?;
    }

    let outcome = report(context, &source, &steps, &failures);
    for warning in migrated().flat_map(|workload| workload.reboot_warnings(source.name)) {
        context.printer.warn(warning);
    }
    outcome
}

fn report(context: &Context, source: &SourceEngine, steps: &[&Step], failures: &[Failure]) -> CommandResult {
    for failure in failures {
        context.printer.failure(failure);
    }
    let blocked: Vec<String> =
        steps.iter().filter(|step| step.action == Action::Blocked).map(ToString::to_string).collect();
    if !blocked.is_empty() {
        return Err(
            Failure::new(format!("not migrated: {}", blocked.join(", "))).hint("the plan above has the reasons")
        );
    }
    if !failures.is_empty() {
        return Ok(Exit::FAILED);
    }
    context.printer.say(match steps.iter().any(|step| step.action.is_work()) {
        true => format!("Migration complete. {} still has all its data.", source.name),
        false => "Nothing to migrate.".to_owned(),
    });
    Ok(Exit::OK)
}

fn print_steps(context: &Context, steps: &[&Step], format: PlanFormat) -> Result<(), Failure> {
    if format == PlanFormat::Json {
        return steps.iter().try_for_each(|step| context.printer.line(serde_json::to_string(step)?));
    }
    let mut lines = vec!["KIND\tNAME\tSIZE\tACTION\tNOTES".to_owned()];
    for step in steps {
        let size = step.size.map(format_bytes).unwrap_or_default();
        let mut notes = step.notes.iter().map(String::as_str);
        let first = notes.next().unwrap_or_default();
        lines.push(format!("{}\t{}\t{size}\t{}\t{first}", step.kind.as_str(), step.name, step.action.as_str()));
        lines.extend(notes.map(|note| format!("\t\t\t\t{note}")));
    }
    context.printer.text(table::align(&lines, None, &[]))
}

fn confirm(context: &Context, source: &SourceEngine, steps: &[&Step]) -> Result<bool, Failure> {
    let moved: Vec<String> = steps.iter().filter(|step| step.action == Action::Move).map(ToString::to_string).collect();
    let question = match moved.is_empty() {
        true => format!("{} will not be changed.", source.name),
        false => format!("This stops {} until the volumes are copied.", moved.join(", ")),
    };
    let unasked = || Failure::new("cannot ask for confirmation without a terminal").hint("confirm with --yes");
    prompt::confirm_or(context, &question, unasked)
}
