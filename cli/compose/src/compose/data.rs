//! `hoist compose data`.

use hoist_cli_base::{
    CommandResult, Context,
    client::path_segment,
    format::{ListRow, time},
};
use hoist_proto::spec::DataSummary;
use serde_json::Value;

use super::{
    args::{DataArgs, ProjectArgs},
    project, rows,
};

const COLUMNS: [(&str, &str); 7] = [
    ("SERVICE", "Name"),
    ("PATH", "Path"),
    ("SOURCE", "Source"),
    ("NODE", "Node"),
    ("SIZE", "Size"),
    ("LAST BACKUP", "LastBackup"),
    ("STATE", "State"),
];
const OTHER_COLUMNS: [(&str, &str); 6] = [
    ("SERVICE", "Service"),
    ("SLOT", "Slot"),
    ("KIND", "Kind"),
    ("BYTES", "Bytes"),
    ("LAST BACKUP AT", "LastBackupAt"),
    ("STAYS", "Stays"),
];

#[hoist_toolbox::boxed(local)]
pub async fn run(context: &Context, args: &ProjectArgs, flags: &DataArgs) -> CommandResult {
    let name = project::resolve_project(context, args).await?.name;
    let request = context.client.get(format!("/hoist/v1/projects/{}/data", path_segment(&name))).flag("size", true);
    let all: Vec<DataSummary> = request.read().await?;

    let rows = all.iter().map(|one| row(&name, one)).collect();
    rows::print_rows(context, Some(&flags.format), &COLUMNS, &OTHER_COLUMNS, rows)
}

fn row(project: &str, one: &DataSummary) -> ListRow {
    let backed_up = one.last_backup.map(|at| at.as_second());

    ListRow::new()
        .set("Name", one.short_owner(project))
        .set("Service", one.short_service(project))
        .set("Slot", Value::from(one.owner.slot))
        .set("Path", one.data.target.clone())
        .set("Kind", one.data.kind.to_string())
        .set("Source", one.data.short_source())
        .set("Node", one.place())
        .set("Size", one.size.map_or_else(|| "-".to_owned(), |size| size.to_string()))
        .set("Bytes", Value::from(one.size.map(|size| size.bytes)))
        .set("LastBackup", backed_up.map_or_else(|| "none".to_owned(), time::ago))
        .set("LastBackupAt", Value::from(backed_up.map(time::rfc3339)))
        .set("State", one.state.to_string())
        .set("Stays", Value::from(one.is_kept))
}
