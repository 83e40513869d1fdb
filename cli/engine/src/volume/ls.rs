//! `hoist volume ls`

use hoist_args::volume::LsArgs;
use hoist_cli_base::{
    CommandResult, Context, Exit,
    client::filters,
    format::{ListLayout, ListRow},
};
use hoist_docker::dto::volume::{Volume, VolumeList};
use hoist_proto::unit;

const VOLUME_TABLE: ListLayout<'_> = ListLayout {
    headings: &[
        ("Name", "VOLUME NAME"),
        ("Driver", "DRIVER"),
        ("Scope", "SCOPE"),
        ("Mountpoint", "MOUNTPOINT"),
        ("Labels", "LABELS"),
        ("Links", "LINKS"),
        ("Size", "SIZE"),
        ("Availability", "AVAILABILITY"),
        ("Group", "GROUP"),
        ("Status", "STATUS"),
        ("Node", "NODE"),
    ],
    columns: "{{.Driver}}\t{{.Name}}",
    quiet: "{{.Name}}",
    may_drop: &[],
};

const VOLUME_TABLE_ALL_NODES: ListLayout<'_> =
    ListLayout { columns: "{{.Driver}}\t{{.Name}}\t{{.Node}}", ..VOLUME_TABLE };

/// Lists volumes.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: LsArgs) -> CommandResult {
    if args.deleted {
        return super::deleted::list(cx, args).await;
    }

    let (path, list) =
        if args.all_nodes { ("/hoist/v1/volumes", VOLUME_TABLE_ALL_NODES) } else { ("/volumes", VOLUME_TABLE) };
    let listed: VolumeList = cx.client.get(path).query_opt("filters", filters(&args.filters)?).answer().await?;
    for warning in listed.warnings.iter().flatten() {
        cx.printer.warn(warning);
    }
    let mut volumes = listed.volumes;
    volumes.sort_by(|a, b| (&a.name, &a.node).cmp(&(&b.name, &b.node)));
    let rows = volumes.iter().map(row).collect();
    list.print(cx.printer, args.format.format.as_deref(), args.quiet, false, rows)?;
    Ok(Exit::OK)
}

/// Returns a volume's fields for templates.
pub fn row(volume: &Volume) -> ListRow {
    let usage = volume.usage_data.clone();
    let (links, size) = match usage.filter(|usage| usage.size >= 0) {
        Some(usage) => (usage.ref_count.to_string(), unit::format_bytes(usage.size.unsigned_abs())),
        None => ("N/A".to_owned(), "N/A".to_owned()),
    };
    let row = ListRow::new()
        .set("Availability", "N/A")
        .set("Driver", volume.driver.clone())
        .set("Group", "N/A")
        .labels(&volume.labels.clone().unwrap_or_default())
        .set("Links", links)
        .set("Mountpoint", volume.mountpoint.clone())
        .set("Name", volume.name.clone())
        .set("Scope", volume.scope.clone())
        .set("Size", size)
        .set("Status", "N/A");
    match &volume.node {
        Some(node) => row.set("Node", node.clone()),
        None => row,
    }
}
