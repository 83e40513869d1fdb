//! `hoist logs`

use hoist_args::container::LogsArgs;
use hoist_cli_base::{
    CommandResult, Context, Exit,
    failure::Failure,
    follow::{LogRange, LogReader, LogRequest},
    format::time,
};
use hoist_docker::dto::container::ContainerInspectResponse;

use crate::container::{hints, path};

/// Shows a container's output.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: LogsArgs) -> CommandResult {
    show(cx, &mut open(cx, args).await?).await
}

#[hoist_toolbox::boxed(local)]
async fn open(cx: &Context, args: LogsArgs) -> Result<LogReader, Failure> {
    if args.tail != "all" && args.tail.parse::<i64>().is_err() {
        return Err(Failure::new(format!("invalid value {:?} for --tail: expected a number or all", args.tail)));
    }
    let since = args.since.as_deref().map(|text| time::parse("since", text)).transpose()?;
    let until = args.until.as_deref().map(|text| time::parse("until", text)).transpose()?;
    // The log of a task outlives its container.
    let container = cx.client.get(path(&args.container, "json")).answer::<ContainerInspectResponse>().await.ok();

    // While the daemon is away, another container may take the name.
    let id = container.as_ref().map_or(&args.container, |container| &container.id);
    let range = LogRange { follow: args.follow, timestamps: args.timestamps, since, until, tail: Some(args.tail) };
    let request = LogRequest {
        details: args.details,
        is_multiplexed: container.as_ref().is_some_and(|container| !container.config.tty),
        ..LogRequest::of_container(id, &args.container, range)
    };
    match LogReader::open(cx, request).await {
        Ok(log) => Ok(log),
        Err(failure) => Err(hints::containers(cx, failure, &args.container).await),
    }
}

#[hoist_toolbox::boxed(local)]
pub async fn show(cx: &Context, log: &mut LogReader) -> CommandResult {
    if log.is_truncated() {
        cx.printer
            .warn("the oldest lines were removed by log rotation; to keep more, see --log-opt max-size and max-file");
    }
    while let Some(piece) = log.next().await? {
        if piece.is_stderr { cx.printer.raw_err(&piece.bytes)? } else { cx.printer.raw(&piece.bytes)? }
    }
    Ok(Exit::OK)
}
