//! `hoist secret ls` and `hoist config ls`

use hoist_args::file::LsArgs;
use hoist_cli_base::{
    CommandResult, Context, Exit,
    client::filters,
    format::{ListLayout, ListRow, time},
};
use hoist_docker::dto::file::SecretOrConfig;
use jiff::Timestamp;

use super::ClusterFileKind;

const COLUMN_HEADINGS: &[(&str, &str)] = &[
    ("ID", "ID"),
    ("Name", "NAME"),
    ("Driver", "DRIVER"),
    ("CreatedAt", "CREATED"),
    ("UpdatedAt", "UPDATED"),
    ("Labels", "LABELS"),
];

/// Lists secrets or configs.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, kind: ClusterFileKind, args: LsArgs) -> CommandResult {
    let list = ListLayout {
        headings: COLUMN_HEADINGS,
        columns: match kind {
            ClusterFileKind::Secret => "{{.ID}}\t{{.Name}}\t{{.Driver}}\t{{.CreatedAt}}\t{{.UpdatedAt}}",
            ClusterFileKind::Config => "{{.ID}}\t{{.Name}}\t{{.CreatedAt}}\t{{.UpdatedAt}}",
        },
        quiet: "{{.ID}}",
        may_drop: &[],
    };
    let files: Vec<SecretOrConfig> =
        cx.client.get(kind.collection()).query_opt("filters", filters(&args.filters)?).answer().await?;
    let rows = files.iter().map(row).collect();
    list.print(cx.printer, args.format.format.as_deref(), args.quiet, false, rows)?;
    Ok(Exit::OK)
}

fn row(file: &SecretOrConfig) -> ListRow {
    let ago = |at: &str| at.parse::<Timestamp>().map_or_else(|_| String::new(), |at| time::ago(at.as_second()));
    ListRow::new()
        .set("ID", file.id.clone())
        .set("Name", file.spec.name.clone())
        .set("Driver", file.spec.driver.as_ref().map(|driver| driver.name.clone()).unwrap_or_default())
        .set("CreatedAt", ago(&file.created_at))
        .set("UpdatedAt", ago(&file.updated_at))
        .labels(&file.spec.labels)
}
