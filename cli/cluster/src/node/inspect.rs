//! `hoist node inspect`

use std::fmt::Write;

use hoist_args::node::InspectArgs;
use hoist_cli_base::{
    CommandResult, Context,
    each::{gather, print_inspected},
    failure::Failure,
    format::ApiObjectKind,
};
use hoist_docker::dto::node::Node;
use hoist_proto::unit;

use super::{get, path};

/// Shows details of nodes.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: InspectArgs) -> CommandResult {
    if args.pretty && args.format.is_some() {
        return Err(Failure::new("--format is incompatible with human friendly format"));
    }
    if args.pretty {
        let (found, failures) = gather(cx, &args.nodes, |name| async move { Ok(get(cx, name).await?) }).await;
        cx.printer.text(found.iter().map(pretty).collect::<Vec<_>>().join("\n"))?;
        return print_inspected(cx, Some(""), ApiObjectKind::Node, Vec::new(), &failures);
    }
    let (found, failures) =
        gather(cx, &args.nodes, |name| async move { Ok(cx.client.get(path(name)).read().await?) }).await;
    print_inspected(cx, args.format.as_deref(), ApiObjectKind::Node, found, &failures)
}

fn pretty(node: &Node) -> String {
    let mut out = String::new();
    let mut line = |indent: usize, name: &str, value: &str| {
        let _ = writeln!(out, "{}{:<width$}{value}", " ".repeat(indent), format!("{name}:"), width = 23 - indent);
    };
    let description = &node.description;
    line(0, "ID", &node.id);
    if !node.spec.labels.is_empty() {
        line(0, "Labels", "");
        for (key, value) in &node.spec.labels {
            line(1, "-", &format!("{key}={value}"));
        }
    }
    line(0, "Hostname", &description.hostname);
    line(0, "Joined at", &node.created_at);
    line(0, "Status", "");
    line(1, "State", &node.status.state);
    if !node.status.message.is_empty() {
        line(1, "Message", &node.status.message);
    }
    line(1, "Availability", &node.spec.availability);
    line(1, "Address", &node.status.addr);
    if let Some(manager) = &node.manager_status {
        line(0, "Manager Status", "");
        line(1, "Address", &manager.addr);
        line(1, "Raft Status", &manager.reachability);
        line(1, "Leader", if manager.leader { "Yes" } else { "No" });
    }
    line(0, "Platform", "");
    line(1, "Operating System", &description.platform.os);
    line(1, "Architecture", &description.platform.architecture);
    line(0, "Resources", "");
    line(1, "CPUs", &(description.resources.nano_cpus / 1_000_000_000).to_string());
    line(1, "Memory", &unit::format_bytes_binary(description.resources.memory_bytes));
    line(0, "Engine Version", &description.engine.engine_version);
    out
}
