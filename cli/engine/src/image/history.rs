//! `hoist history`

use hoist_args::image::HistoryArgs;
use hoist_cli_base::{
    CommandResult, Context, Exit,
    format::{ListLayout, ListRow, time},
};
use hoist_docker::dto::image::ImageHistoryItem;
use hoist_proto::unit;

use super::{path, platform_json};
use crate::container::{
    hints,
    ls::{ellipsis, short_id},
};

const HISTORY_TABLE: ListLayout<'_> = ListLayout {
    headings: &[
        ("ID", "IMAGE"),
        ("CreatedSince", "CREATED"),
        ("CreatedAt", "CREATED AT"),
        ("CreatedBy", "CREATED BY"),
        ("Size", "SIZE"),
        ("Comment", "COMMENT"),
    ],
    columns: "{{.ID}}\t{{.CreatedSince}}\t{{.CreatedBy}}\t{{.Size}}\t{{.Comment}}",
    quiet: "{{.ID}}",
    may_drop: &["Comment", "CreatedSince", "ID"],
};

/// Shows the steps that created an image.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: HistoryArgs) -> CommandResult {
    let request = cx
        .client
        .get(path(&args.image, "history"))
        .query_opt("platform", args.platform.as_deref().map(platform_json).transpose()?);
    let lines: Vec<ImageHistoryItem> = match request.answer().await {
        Ok(lines) => lines,
        Err(err) => return Err(hints::images(cx, err.into(), &args.image).await),
    };
    let rows = lines
        .into_iter()
        .map(|line| {
            let by = line.created_by.replace('\t', " ");
            let since = if args.human { time::ago(line.created) } else { time::rfc3339(line.created) };
            ListRow::new()
                .set("Comment", line.comment)
                .set("CreatedAt", time::rfc3339(line.created))
                .set("CreatedBy", if args.no_trunc { by } else { ellipsis(&by, 45) })
                .set("CreatedSince", if line.created > 0 { since } else { "N/A".to_owned() })
                .set("ID", short_id(&line.id, args.no_trunc))
                .set("Size", if args.human { unit::format_bytes_short(line.size) } else { line.size.to_string() })
        })
        .collect();
    let exact = HISTORY_TABLE.columns.replace("CreatedSince", "CreatedAt");
    let list = if args.human { HISTORY_TABLE } else { ListLayout { columns: &exact, ..HISTORY_TABLE } };
    list.print(cx.printer, args.format.format.as_deref(), args.quiet, args.no_trunc, rows)?;
    Ok(Exit::OK)
}
