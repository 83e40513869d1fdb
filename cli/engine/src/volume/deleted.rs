//! `hoist volume ls --deleted` and `undelete`

use hoist_args::volume::{LsArgs, UndeleteArgs};
use hoist_cli_base::{
    CommandResult, Context, Exit,
    client::path_segment,
    format::{ListLayout, ListRow, time},
};
use hoist_proto::{
    spec::{DeletedVolume, DeletedVolumeList},
    unit,
};

const DELETED_VOLUMES_PATH: &str = "/hoist/v1/deleted-volumes";
const DELETED_VOLUME_TABLE: ListLayout<'_> = ListLayout {
    headings: &[
        ("ID", "ID"),
        ("Name", "VOLUME NAME"),
        ("Service", "SERVICE"),
        ("Node", "NODE"),
        ("Size", "SIZE"),
        ("Deleted", "DELETED"),
        ("DeletedAt", "DELETED AT"),
        ("Cause", "CAUSE"),
    ],
    columns: "{{.ID}}\t{{.Name}}\t{{.Service}}\t{{.Node}}\t{{.Size}}\t{{.Deleted}}\t{{.Cause}}",
    quiet: "{{.Name}}",
    may_drop: &["Service", "Node", "Cause"],
};

#[hoist_toolbox::boxed(local)]
pub async fn list(cx: &Context, args: LsArgs) -> CommandResult {
    let listed: DeletedVolumeList = cx.client.get(DELETED_VOLUMES_PATH).read().await?;
    listed.warnings.iter().for_each(|warning| cx.printer.warn(warning));

    let row = |volume: DeletedVolume| {
        ListRow::new()
            .set("ID", volume.id)
            .set("Name", volume.name)
            .set("Service", volume.service.unwrap_or_default())
            .set("Node", volume.node_name)
            .set("Size", unit::format_bytes(volume.bytes))
            .set("Deleted", time::ago(volume.deleted.as_second()))
            .set("DeletedAt", time::rfc3339(volume.deleted.as_second()))
            .set("Cause", volume.cause.to_string())
    };
    let rows = listed.volumes.into_iter().map(row).collect();
    DELETED_VOLUME_TABLE.print(cx.printer, args.format.format.as_deref(), args.quiet, false, rows)?;
    Ok(Exit::OK)
}

#[hoist_toolbox::boxed(local)]
pub async fn undelete(cx: &Context, args: UndeleteArgs) -> CommandResult {
    let request = cx.client.post(format!("{DELETED_VOLUMES_PATH}/{}/undelete", path_segment(&args.name)));
    let request = request.query_opt("as", args.new_name).query_opt("replace", args.replace.then_some("1"));
    let name: String = request.read().await?;
    cx.printer.line(name)?;
    Ok(Exit::OK)
}
