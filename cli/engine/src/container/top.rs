//! `hoist top`

use hoist_args::container::TopArgs;
use hoist_cli_base::{CommandResult, Context, Exit, format::table};
use hoist_docker::dto::container::ContainerTopResponse;

use crate::container::{hints, path};

/// The minimum width of a column, as in Docker.
const MIN_COLUMN_WIDTH: usize = 20;

/// Lists the processes of a container.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: TopArgs) -> CommandResult {
    let words: Vec<String> = args.words.iter().map(|word| word.to_string_lossy().into_owned()).collect();
    let options = words[1..].join(" ");
    let request = cx.client.get(path(&words[0], "top"));
    let request = if options.is_empty() { request } else { request.query("ps_args", &options) };
    let top: ContainerTopResponse = match request.answer().await {
        Ok(top) => top,
        Err(err) => return Err(hints::containers(cx, err.into(), &words[0]).await),
    };
    let lines: Vec<String> = std::iter::once(&top.titles).chain(&top.processes).map(|cells| cells.join("\t")).collect();
    cx.printer.text(table::align_at_least(MIN_COLUMN_WIDTH, &lines, None, &[]))?;
    Ok(Exit::OK)
}
