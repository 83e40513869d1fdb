//! `hoist node ls`

use std::collections::BTreeSet;

use hoist_args::node::LsArgs;
use hoist_cli_base::{
    CommandResult, Context, Exit,
    client::filters,
    format::{ListLayout, ListRow},
};
use hoist_docker::dto::node::Node;
use hoist_docker::dto::system::SwarmInfo;
use hoist_proto::label;

const NODE_LIST: ListLayout<'_> = ListLayout {
    headings: &[
        ("Self", ""),
        ("ID", "ID"),
        ("Hostname", "HOSTNAME"),
        ("Status", "STATUS"),
        ("Availability", "AVAILABILITY"),
        ("ManagerStatus", "MANAGER STATUS"),
        ("EngineVersion", "ENGINE VERSION"),
        ("GitCommit", "COMMIT"),
        ("BuildTime", "COMMIT DATE"),
        ("TLSStatus", "TLS STATUS"),
    ],
    columns: "{{.ID}} {{if .Self}}*{{else}} {{end}}\t{{.Hostname}}\t{{.Status}}\t{{.Availability}}\t{{.ManagerStatus}}\t{{.EngineVersion}}",
    quiet: "{{.ID}}",
    may_drop: &["EngineVersion", "ID"],
};

const COLUMNS_WITH_COMMIT: &str = "{{.ID}} {{if .Self}}*{{else}} {{end}}\t{{.Hostname}}\t{{.Status}}\t{{.Availability}}\t{{.ManagerStatus}}\t{{.EngineVersion}}\t{{.GitCommit}}\t{{.BuildTime}}";

/// Lists nodes.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: LsArgs) -> CommandResult {
    let mut nodes: Vec<Node> = cx.client.get("/nodes").query_opt("filters", filters(&args.filters)?).answer().await?;
    let swarm = cx.client.info().await?.swarm;
    nodes.sort_by(|a, b| a.description.hostname.cmp(&b.description.hostname));

    let is_table = !args.quiet && args.format.format.is_none();

    // During an upgrade, a narrow terminal shows the versions rather than the ids.
    let mut layout = NODE_LIST;
    if nodes.iter().any(|node| node.description.engine.engine_version != env!("CARGO_PKG_VERSION")) {
        layout.may_drop = &["ID", "EngineVersion"];
    }

    // Builds of one version can only be told apart by their commits.
    let commits: BTreeSet<&str> = nodes.iter().map(|node| node.description.engine.git_commit.as_str()).collect();
    if commits.len() > 1 {
        layout.columns = COLUMNS_WITH_COMMIT;
        layout.may_drop = &["ID", "BuildTime", "GitCommit", "EngineVersion"];
    }

    let labels = swarm.cluster.as_ref().and_then(|cluster| cluster.spec.labels.as_ref());
    if let Some(version) = labels.and_then(|labels| labels.get(label::UPGRADE)).filter(|_| is_table) {
        cx.printer.warn(format!(
            "the upgrade to {version} is not finished; once every node runs it, run \"hoist swarm upgrade --finish\""
        ));
    }

    let troubled = nodes.iter().filter(|node| node.status.state == "ready" && !node.status.message.is_empty());
    for node in troubled.filter(|_| is_table) {
        cx.printer.warn(format!("node {}: {}", node.description.hostname, node.status.message));
    }

    let rows = nodes.into_iter().map(|node| row(node, &swarm)).collect();
    layout.print(cx.printer, args.format.format.as_deref(), args.quiet, false, rows)?;
    Ok(Exit::OK)
}

fn capitalize(word: &str) -> String {
    let mut letters = word.chars();
    letters.next().map(|first| first.to_ascii_uppercase().to_string() + letters.as_str()).unwrap_or_default()
}

fn row(node: Node, swarm: &SwarmInfo) -> ListRow {
    let manager = match &node.manager_status {
        None => String::new(),
        Some(status) if status.leader => "Leader".to_owned(),
        Some(status) => capitalize(&status.reachability),
    };
    let root = swarm.cluster.as_ref().and_then(|cluster| cluster.tls_info.trust_root.as_ref());
    let tls = match node.description.tls_info.trust_root.as_ref().zip(root) {
        None => "Unknown",
        Some((own, root)) if own == root => "Ready",
        Some(_) => "Needs Rotation",
    };
    ListRow::new()
        .set("Availability", capitalize(&node.spec.availability))
        .set("BuildTime", node.description.engine.build_time)
        .set("EngineVersion", node.description.engine.engine_version)
        .set("GitCommit", node.description.engine.git_commit)
        .set("Hostname", node.description.hostname)
        .set("ID", node.id.as_str())
        .set("ManagerStatus", manager)
        .set("Self", node.id == swarm.node_id)
        .set("Status", capitalize(&node.status.state))
        .set("TLSStatus", tls)
}
