//! Prints the plan and the results of `swarm upgrade`.

use hoist_args::swarm::UpgradeArgs;
use hoist_cli_base::{
    CommandResult, Context, Exit,
    failure::Failure,
    format::{ListLayout, ListRow},
};
use hoist_docker::dto::swarm::Swarm;

use super::{
    plan::{Action, Direction, PlannedNode, UpgradePlan, name},
    rollout::Outcome,
};
use crate::{cluster, prompt, release::FileKind};

/// With fewer managers, the cluster has no majority while one restarts.
const MANAGERS_FOR_AVAILABILITY: usize = 3;

const PLAN: ListLayout<'_> = ListLayout {
    headings: &[("ID", "ID"), ("Hostname", "HOSTNAME"), ("Role", "ROLE"), ("Version", "VERSION"), ("Plan", "PLAN")],
    columns: "{{.Hostname}}\t{{.Role}}\t{{.Version}}\t{{.Plan}}",
    quiet: "{{.ID}}",
    may_drop: &[],
};

const RESULTS: ListLayout<'_> = ListLayout {
    headings: &[
        ("ID", "ID"),
        ("Hostname", "HOSTNAME"),
        ("Role", "ROLE"),
        ("Version", "VERSION"),
        ("Result", "RESULT"),
        ("Error", "ERROR"),
    ],
    columns: "{{.Hostname}}\t{{.Role}}\t{{.Version}}\t{{.Result}}",
    quiet: "{{.ID}}",
    may_drop: &[],
};

fn node_row(entry: &PlannedNode<'_>) -> ListRow {
    ListRow::new()
        .set("ID", entry.node.id.as_str())
        .set("Hostname", name(&entry.node))
        .set("Role", if cluster::is_manager(&entry.node) { "manager" } else { "worker" })
        .set("Version", entry.build.version.as_str())
}

pub(super) fn print_plan(cx: &Context, args: &UpgradeArgs, plan: &UpgradePlan<'_>) -> Result<(), Failure> {
    let has_work = plan.pending().next().is_some();
    if !has_work && !args.dry_run {
        return Ok(());
    }

    let version = &plan.release.manifest.version;
    let verb = if plan.direction == Direction::Back { "go back to" } else { "upgrade to" };
    let row = |entry: &PlannedNode<'_>| {
        let action = match &entry.action {
            Action::Keep => "nothing: it runs this release".to_owned(),
            Action::Skip => "skip: it is down".to_owned(),
            Action::Replace(pending) if pending.installation.kind == FileKind::Archive => format!("{verb} {version}"),
            Action::Replace(pending) => format!("{verb} {version}, with the {}", pending.installation.kind),
        };
        node_row(entry).set("Plan", action)
    };
    prompt::print_plan(cx, &PLAN, plan.entries.iter().map(row).collect(), args.dry_run, args.format.format.as_deref())?;

    if has_work {
        cx.printer.say(interruptions(plan));
    }
    Ok(())
}

fn interruptions(plan: &UpgradePlan<'_>) -> String {
    let mut lines = vec![
        "Containers keep running. While a node's daemon restarts, these are interrupted:",
        "  - exec and attach to its containers, and SSH connections to its sessions",
        "  - its traffic on encrypted networks, if its kernel has no WireGuard",
    ];

    let managers = plan.entries.iter().filter(|entry| cluster::is_manager(&entry.node)).count();
    let restarts_manager = plan.pending().any(|entry| cluster::is_manager(&entry.node));
    if restarts_manager && managers < MANAGERS_FOR_AVAILABILITY {
        lines.push("  - the cluster's API, as there are fewer than three managers");
    }
    lines.join("\n")
}

/// `swarm` is the cluster after the upgrade.
pub(super) fn print_results(
    cx: &Context,
    args: &UpgradeArgs,
    plan: &UpgradePlan<'_>,
    outcomes: &[Outcome],
    swarm: &Swarm,
) -> CommandResult {
    let row = |(entry, outcome): (&PlannedNode<'_>, &Outcome)| {
        let (result, error) = match outcome {
            Outcome::Upgraded if plan.direction == Direction::Back => ("went back", String::new()),
            Outcome::Upgraded => ("upgraded", String::new()),
            Outcome::Unchanged => ("unchanged", String::new()),
            Outcome::Skipped => ("skipped", String::new()),
            Outcome::NotBegun => ("not begun", String::new()),
            Outcome::Failed(error) => ("failed", error.to_string()),
        };
        let version = if outcome.has_release() { &plan.release.manifest.version } else { &entry.build.version };
        node_row(entry).set("Version", version.as_str()).set("Result", result).set("Error", error)
    };
    let rows = plan.entries.iter().zip(outcomes).map(row).collect();
    RESULTS.print(cx.printer, args.format.format.as_deref(), false, true, rows)?;

    let mut exit = Exit::OK;
    for (entry, outcome) in plan.entries.iter().zip(outcomes) {
        let node = name(&entry.node);
        match outcome {
            Outcome::Skipped => {
                cx.printer.warn(format!("{node} is down and was skipped; repeat the command when it is back"))
            }
            Outcome::Failed(error) => {
                error.print(cx, &node);
                exit = Exit::FAILED;
            }
            _ => {}
        }
    }

    if exit == Exit::OK && plan.direction == Direction::Forward && cluster::unfinished_upgrade(swarm).is_some() {
        cx.printer.say(
            "The cluster can still go back, with --from and the earlier release. To use the new release's features, \
             end that with: hoist swarm upgrade --finish",
        );
    }
    Ok(exit)
}
