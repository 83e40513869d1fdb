//! `hoist stats`

use std::time::Duration;

use futures_util::future::join_all;
use hoist_args::container::StatsArgs;
use hoist_cli_base::{
    CommandResult, Context, Exit,
    failure::Failure,
    format::{ListLayout, ListRow},
};
use hoist_docker::dto::{container::ContainerListEntry, stats::ContainerStatsResponse};

use crate::container::{
    hints,
    ls::short_id,
    path,
    usage::{has_devices, row},
};

const STATS_TABLE: ListLayout<'_> = ListLayout {
    headings: &[
        ("ID", "CONTAINER ID"),
        ("Container", "CONTAINER"),
        ("Name", "NAME"),
        ("CPUPerc", "CPU %"),
        ("MemUsage", "MEM USAGE / LIMIT"),
        ("MemPerc", "MEM %"),
        ("NetIO", "NET I/O"),
        ("BlockIO", "BLOCK I/O"),
        ("PIDs", "PIDS"),
        ("GPUPerc", "GPU %"),
        ("GPUMem", "GPU MEM"),
    ],
    columns: "{{.ID}}\t{{.Name}}\t{{.CPUPerc}}\t{{.MemUsage}}\t{{.MemPerc}}\t{{.NetIO}}\t{{.BlockIO}}\t{{.PIDs}}",
    quiet: "{{.ID}}",
    may_drop: &["ID", "BlockIO", "PIDs", "NetIO", "MemPerc"],
};

/// The columns if a container has devices with measurements.
const STATS_TABLE_WITH_DEVICES: ListLayout<'_> = ListLayout {
    columns: "{{.ID}}\t{{.Name}}\t{{.CPUPerc}}\t{{.MemUsage}}\t{{.MemPerc}}\t{{.GPUPerc}}\t{{.GPUMem}}\t{{.NetIO}}\t{{.BlockIO}}\t{{.PIDs}}",
    ..STATS_TABLE
};

/// The time between two updates of the table.
const REFRESH_INTERVAL: Duration = Duration::from_millis(1000);

/// Shows the resource usage of containers, once or continuously.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: StatsArgs) -> CommandResult {
    let format = args.format.format.as_deref();
    let live =
        !args.no_stream && cx.printer.out_is_terminal() && format.is_none_or(|format| format.starts_with("table"));
    loop {
        let names = names(cx, &args).await?;
        let (mut rows, mut failures, mut devices) = (Vec::new(), Vec::new(), false);
        for (name, result) in names.iter().zip(join_all(names.iter().map(|name| one(cx, name))).await) {
            match result {
                Ok(stats) => {
                    devices |= has_devices(&stats);
                    rows.push(row(name, &stats, |id| short_id(id, args.no_trunc)));
                }
                // The container may have been removed since it was listed.
                Err(failure) if args.containers.is_empty() && failure.is_not_found() => {}
                Err(failure) => failures.push(hints::containers(cx, failure, name).await),
            }
        }
        if let Some(failure) = failures.into_iter().next() {
            return Err(failure);
        }
        show(cx, &args, live, if devices { &STATS_TABLE_WITH_DEVICES } else { &STATS_TABLE }, rows)?;
        if args.no_stream {
            return Ok(Exit::OK);
        }
        tokio::time::sleep(REFRESH_INTERVAL).await;
    }
}

fn show(cx: &Context, args: &StatsArgs, live: bool, list: &ListLayout<'_>, rows: Vec<ListRow>) -> Result<(), Failure> {
    let width = if args.no_trunc { None } else { cx.printer.width() };
    let text = list.render(args.format.format.as_deref(), false, width, rows)?;
    if live { cx.printer.page(&text) } else { cx.printer.text(text) }
}

async fn names(cx: &Context, args: &StatsArgs) -> Result<Vec<String>, Failure> {
    if !args.containers.is_empty() {
        return Ok(args.containers.clone());
    }
    let found: Vec<ContainerListEntry> = cx.client.get("/containers/json").flag("all", args.all).answer().await?;
    Ok(found.into_iter().map(|container| container.id).collect())
}

/// Returns a container's usage, based on two samples, which the CPU share requires.
async fn one(cx: &Context, name: &str) -> Result<ContainerStatsResponse, Failure> {
    Ok(cx.client.get(path(name, "stats")).query("stream", "0").answer().await?)
}
