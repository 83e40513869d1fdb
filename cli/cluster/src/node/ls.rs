//! `hoist node ls`

use hoist_args::node::LsArgs;
use hoist_cli_base::{
    CommandResult, Context, Exit,
    client::filters,
    format::{ListLayout, ListRow},
};
use serde_json::Value;

const NODE_LIST: ListLayout<'_> = ListLayout {
    headings: &[
        ("Self", ""),
        ("ID", "ID"),
        ("Hostname", "HOSTNAME"),
        ("Status", "STATUS"),
        ("Availability", "AVAILABILITY"),
        ("ManagerStatus", "MANAGER STATUS"),
        ("EngineVersion", "ENGINE VERSION"),
        ("TLSStatus", "TLS STATUS"),
    ],
    columns: "{{.ID}} {{if .Self}}*{{else}} {{end}}\t{{.Hostname}}\t{{.Status}}\t{{.Availability}}\t{{.ManagerStatus}}\t{{.EngineVersion}}",
    quiet: "{{.ID}}",
    may_cut: &["Hostname"],
};

/// Lists nodes.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: LsArgs) -> CommandResult {
    let mut nodes: Vec<Value> = cx.client.get("/nodes").query_opt("filters", filters(&args.filters)?).read().await?;
    let info: Value = cx.client.get("/info").read().await?;
    let swarm = &info["Swarm"];
    nodes.sort_by(|a, b| text(&a["Description"]["Hostname"]).cmp(&text(&b["Description"]["Hostname"])));
    let rows = nodes.iter().map(|node| row(node, swarm)).collect();
    NODE_LIST.print(cx.printer, args.format.format.as_deref(), args.quiet, false, rows)?;
    Ok(Exit::OK)
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// Capitalizes a word.
fn capital(value: &Value) -> String {
    let word = text(value);
    let mut letters = word.chars();
    letters.next().map(|first| first.to_ascii_uppercase().to_string() + letters.as_str()).unwrap_or_default()
}

fn row(node: &Value, swarm: &Value) -> ListRow {
    let status = &node["ManagerStatus"];
    let manager = match status {
        Value::Null => String::new(),
        status if status["Leader"] == true => "Leader".to_owned(),
        status => capital(&status["Reachability"]),
    };
    let root = &swarm["Cluster"]["TLSInfo"]["TrustRoot"];
    let tls = match (&node["Description"]["TLSInfo"]["TrustRoot"], root) {
        (Value::Null, _) | (_, Value::Null) => "Unknown",
        (own, root) if own == root => "Ready",
        _ => "Needs Rotation",
    };
    ListRow::new()
        .set("Availability", capital(&node["Spec"]["Availability"]))
        .set("EngineVersion", text(&node["Description"]["Engine"]["EngineVersion"]))
        .set("Hostname", text(&node["Description"]["Hostname"]))
        .set("ID", text(&node["ID"]))
        .set("ManagerStatus", manager)
        .set("Self", node["ID"] == swarm["NodeID"])
        .set("Status", capital(&node["Status"]["State"]))
        .set("TLSStatus", tls)
}
