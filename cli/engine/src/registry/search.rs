//! `hoist search`

use hoist_args::registry::SearchArgs;
use hoist_cli_base::{
    CommandResult, Context, Exit,
    client::filters,
    credentials,
    format::{ListLayout, ListRow},
};
use hoist_docker::dto::image::SearchResult;

use crate::container::ls::ellipsis;

const SEARCH_TABLE: ListLayout<'_> = ListLayout {
    headings: &[
        ("Name", "NAME"),
        ("Description", "DESCRIPTION"),
        ("StarCount", "STARS"),
        ("IsOfficial", "OFFICIAL"),
        ("IsAutomated", "AUTOMATED"),
    ],
    columns: "{{.Name}}\t{{.Description}}\t{{.StarCount}}\t{{.IsOfficial}}",
    quiet: "{{.Name}}",
    may_drop: &["IsOfficial", "StarCount"],
};

/// Searches Docker Hub.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: SearchArgs) -> CommandResult {
    let found: Vec<SearchResult> = cx
        .client
        .get("/images/search")
        .query("term", &args.term)
        .query_opt("limit", args.limit.map(|limit| limit.to_string()))
        .query_opt("filters", filters(&args.filters)?)
        .header_opt("x-registry-auth", credentials::header_for(cx, &args.term)?)
        .answer()
        .await?;
    let rows = found
        .into_iter()
        .map(|line| {
            let text = line.description.replace(['\n', '\r', '\t'], " ");
            ListRow::new()
                .set("Description", if args.no_trunc { text } else { ellipsis(&text, 45) })
                .set("IsAutomated", "")
                .set("IsOfficial", if line.is_official { "[OK]" } else { "" })
                .set("Name", line.name)
                .set("StarCount", line.star_count.to_string())
        })
        .collect();
    SEARCH_TABLE.print(cx.printer, args.format.as_deref(), false, args.no_trunc, rows)?;
    Ok(Exit::OK)
}
