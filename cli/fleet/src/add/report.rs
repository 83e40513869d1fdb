//! Prints the plan and the results of `node add`.

use hoist_args::node::{AddArgs, NodeRole};
use hoist_cli_base::{
    CommandResult, Context, Exit,
    client::SshHost,
    failure::Failure,
    format::{ListLayout, ListRow},
};

use super::{
    AddError,
    candidate::{Candidate, Destination, Membership, Software},
    join::AddedNode,
    options::AddOptions,
    source::ReleaseSource,
};
use crate::prompt;

const PLAN: ListLayout<'_> = ListLayout {
    headings: &[("Address", "ADDRESS"), ("Hostname", "HOSTNAME"), ("Plan", "PLAN"), ("Error", "ERROR")],
    columns: "{{.Address}}\t{{.Hostname}}\t{{.Plan}}",
    quiet: "{{.Address}}",
    may_drop: &[],
};

const RESULTS: ListLayout<'_> = ListLayout {
    headings: &[
        ("Address", "ADDRESS"),
        ("ID", "ID"),
        ("Hostname", "HOSTNAME"),
        ("Role", "ROLE"),
        ("Result", "RESULT"),
        ("Error", "ERROR"),
    ],
    columns: "{{.Address}}\t{{.Hostname}}\t{{.Role}}\t{{.Result}}",
    quiet: "{{.ID}}",
    may_drop: &[],
};

/// Returns the exit code for the case that the command ends with the plan.
pub(super) fn print_plan(
    cx: &Context,
    args: &AddArgs,
    options: &AddOptions,
    candidates: &[Result<Candidate, AddError>],
    destination: &Destination,
    source: &ReleaseSource,
) -> CommandResult {
    let row = |(address, candidate): (&SshHost, &Result<Candidate, AddError>)| {
        let row = ListRow::new().set("Address", address.to_string());
        match candidate {
            Ok(candidate) => row
                .set("Hostname", candidate.survey.hostname.as_str())
                .set("Plan", planned_steps(candidate, options, destination, source).join(", "))
                .set("Error", ""),
            Err(error) => row.set("Hostname", "").set("Plan", "refused").set("Error", error.to_string()),
        }
    };
    let rows = options.addresses.iter().zip(candidates).map(row).collect();

    let is_last_output = args.dry_run || candidates.iter().all(Result::is_err);
    prompt::print_plan(cx, &PLAN, rows, is_last_output, args.format.format.as_deref())?;
    Ok(if is_last_output || !args.yes { print_errors(cx, options, candidates) } else { Exit::OK })
}

fn planned_steps(
    candidate: &Candidate,
    options: &AddOptions,
    destination: &Destination,
    source: &ReleaseSource,
) -> Vec<String> {
    let mut steps = vec![match candidate.software {
        Software::Keep => "keep its installation".to_owned(),
        Software::Install => format!("install {}", source.describe()),
        Software::Replace => format!("replace its installation by {}", source.describe()),
    }];

    if options.settings.is_some() && candidate.survey.settings_digest.is_none() {
        steps.push("write daemon.json".to_owned());
    }

    steps.push(match (&candidate.membership, destination) {
        (Membership::Member(_), _) => "apply the flags (it is a node already)".to_owned(),
        (_, Destination::New(new)) => format!("create the cluster and the context {}", new.context),
        (_, Destination::Existing(_)) => format!("join as a {}", options.role),
    });

    let login = &candidate.machine.login;
    if options.role == NodeRole::Manager && !login.is_root() {
        steps.push(format!("add {} to the group hoist (which equals root)", login.user));
        steps.extend(destination.as_existing().is_none().then(|| "make that user an admin of the queue".to_owned()));
    }
    steps
}

/// A machine that was refused before the plan has an empty entry in `hostnames`.
pub(super) fn print_results(
    cx: &Context,
    args: &AddArgs,
    options: &AddOptions,
    hostnames: &[String],
    results: &[Result<AddedNode, AddError>],
) -> CommandResult {
    let row = |((address, hostname), result): ((&SshHost, &String), &Result<AddedNode, AddError>)| {
        let node = result.as_ref().ok();
        ListRow::new()
            .set("Address", address.to_string())
            .set("ID", node.map_or("", |node| &node.id))
            .set("Hostname", hostname.as_str())
            .set("Role", node.map(|node| node.role.to_string()).unwrap_or_default())
            .set("Result", node.map_or("failed", |node| if node.is_new { "added" } else { "added before" }))
            .set("Error", result.as_ref().err().map(ToString::to_string).unwrap_or_default())
    };
    let rows = options.addresses.iter().zip(hostnames).zip(results).map(row).collect();
    RESULTS.print(cx.printer, args.format.format.as_deref(), false, true, rows)?;

    let exit = print_errors(cx, options, results);
    if let Some(context) = args.init.as_ref().filter(|_| exit == Exit::OK) {
        cx.printer.say(format!("Add further machines with: hoist -c {context} node add ssh://USER@HOST"));
    }
    Ok(exit)
}

fn print_errors<T>(cx: &Context, options: &AddOptions, results: &[Result<T, AddError>]) -> Exit {
    let mut exit = Exit::OK;
    for (address, result) in options.addresses.iter().zip(results) {
        if let Err(error) = result {
            cx.printer.failure(&Failure::new(format!("cannot add {address}: {error}")));
            exit = Exit::FAILED;
        }
    }
    exit
}
