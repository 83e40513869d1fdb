//! `hoist network ls`

use hoist_args::network::LsArgs;
use hoist_cli_base::{
    CommandResult, Context, Exit,
    client::filters,
    format::{ListLayout, ListRow, time},
};
use hoist_docker::dto::network::Network;

use crate::container::ls::short_id;

const NETWORK_TABLE: ListLayout<'_> = ListLayout {
    headings: &[
        ("ID", "NETWORK ID"),
        ("Name", "NAME"),
        ("Driver", "DRIVER"),
        ("Scope", "SCOPE"),
        ("IPv4", "IPV4"),
        ("IPv6", "IPV6"),
        ("Internal", "INTERNAL"),
        ("Labels", "LABELS"),
        ("CreatedAt", "CREATED AT"),
    ],
    columns: "{{.ID}}\t{{.Name}}\t{{.Driver}}\t{{.Scope}}",
    quiet: "{{.ID}}",
    may_drop: &["ID"],
};

/// Lists networks.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: LsArgs) -> CommandResult {
    let mut lines: Vec<Network> =
        cx.client.get("/networks").query_opt("filters", filters(&args.filters)?).answer().await?;
    lines.sort_by(|a, b| a.name.cmp(&b.name));
    let rows = lines
        .into_iter()
        .map(|line| {
            ListRow::new()
                .set("CreatedAt", time::go_timestamp_from_api(&line.created))
                .set("Driver", line.driver)
                .set("ID", short_id(&line.id, args.no_trunc))
                .set("IPv4", line.enable_ipv4.to_string())
                .set("IPv6", line.enable_ipv6.to_string())
                .set("Internal", line.internal.to_string())
                .labels(&line.labels)
                .set("Name", line.name)
                .set("Scope", line.scope)
        })
        .collect();
    NETWORK_TABLE.print(cx.printer, args.format.format.as_deref(), args.quiet, args.no_trunc, rows)?;
    Ok(Exit::OK)
}
