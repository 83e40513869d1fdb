//! `hoist lab ls`

use hoist_args::lab::LabLsArgs;
use hoist_cli_base::{
    failure::Failure,
    format::{ListLayout, ListRow},
    printer::Printer,
};

use super::{machine, state::LabState};

const MACHINE_LIST: ListLayout<'_> = ListLayout {
    headings: &[
        ("Lab", "LAB"),
        ("Name", "NAME"),
        ("Role", "ROLE"),
        ("Address", "ADDRESS"),
        ("State", "STATE"),
        ("Context", "CONTEXT"),
        ("Faults", "FAULTS"),
    ],
    columns: "{{.Name}}\t{{.Role}}\t{{.Address}}\t{{.State}}\t{{.Context}}\t{{.Faults}}",
    quiet: "{{.Name}}",
    may_drop: &["Context", "Address"],
};

/// The columns if there are several labs.
const MULTI_LAB_LIST: ListLayout<'_> = ListLayout {
    columns: "{{.Lab}}\t{{.Name}}\t{{.Role}}\t{{.Address}}\t{{.State}}\t{{.Context}}\t{{.Faults}}",
    ..MACHINE_LIST
};

pub fn list(args: &LabLsArgs, labs: &[LabState], printer: Printer) -> Result<(), Failure> {
    let mut rows = Vec::new();
    for (state, node) in labs.iter().flat_map(|state| state.record.nodes.iter().map(move |node| (state, node))) {
        let runs = machine::daemon(&state.place, &node.name)?.is_some();
        let deaf = |from: &str, to: &str| state.record.cuts.contains(&(from.to_owned(), to.to_owned()));
        let mut faults: Vec<String> = state
            .record
            .nodes
            .iter()
            .filter_map(|other| match (deaf(&other.name, &node.name), deaf(&node.name, &other.name)) {
                (true, true) => Some(format!("cut off from {}", other.name)),
                (true, false) => Some(format!("does not hear {}", other.name)),
                (false, true) => Some(format!("not heard by {}", other.name)),
                (false, false) => None,
            })
            .collect();
        if !node.slow.is_empty() {
            faults.push(format!("slow ({})", node.slow));
        }
        rows.push(
            ListRow::new()
                .set("Address", node.address.to_string())
                .set("Context", state.place.context(&node.name))
                .set("Faults", faults.join(", "))
                .set("Lab", state.place.name.as_str())
                .set("Name", node.name.as_str())
                .set("Role", if node.manager { "manager" } else { "worker" })
                .set("State", if runs { "running" } else { "down" }),
        );
    }
    let list = if labs.len() > 1 { MULTI_LAB_LIST } else { MACHINE_LIST };
    list.print(printer, args.format.format.as_deref(), args.quiet, false, rows)
}
