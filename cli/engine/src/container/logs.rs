//! `hoist logs`

use bytes::{Bytes, BytesMut};
use hoist_args::container::LogsArgs;
use hoist_cli_base::{
    CommandResult, Context, Exit, client::ClientError, failure::Failure, format::time, stream::SessionProtocol,
};
use hoist_docker::dto::container::ContainerInspectResponse;
use http_body_util::BodyExt;

use crate::container::{hints, path};

/// Shows a container's output.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: LogsArgs) -> CommandResult {
    if args.tail != "all" && args.tail.parse::<i64>().is_err() {
        return Err(Failure::new(format!("invalid value {:?} for --tail: expected a number or all", args.tail)));
    }
    let since = args.since.as_deref().map(|text| time::parse("since", text)).transpose()?;
    let until = args.until.as_deref().map(|text| time::parse("until", text)).transpose()?;
    // The log of a task outlives its container.
    let container = cx.client.get(path(&args.container, "json")).answer::<ContainerInspectResponse>().await.ok();
    let tail = if args.tail.starts_with('-') { "all" } else { &args.tail };
    let response = cx
        .client
        .get(path(&args.container, "logs"))
        .flag("stdout", true)
        .flag("stderr", true)
        .flag("follow", args.follow)
        .flag("timestamps", args.timestamps)
        .flag("wholelines", true)
        .flag("details", args.details)
        .query("tail", tail)
        .query_opt("since", since)
        .query_opt("until", until)
        .send()
        .await;
    let response = match response {
        Ok(response) => response,
        Err(err) => return Err(hints::containers(cx, err.into(), &args.container).await),
    };
    if response.headers().contains_key(hoist_docker::LOG_TRUNCATED_HEADER) {
        cx.printer
            .warn("the oldest lines were removed by log rotation; to keep more, see --log-opt max-size and max-file");
    }
    // Before version 1.42 of the API, the content type does not say this.
    let is_multiplexed =
        response.headers().get("content-type").is_some_and(|kind| kind == "application/vnd.docker.multiplexed-stream");
    let wire = SessionProtocol::Container {
        id: String::new(),
        multiplexed: container.map_or(is_multiplexed, |container| !container.config.tty),
    };
    let mut body = response.into_body();
    let mut buffer = BytesMut::new();
    while let Some(frame) = body.frame().await {
        let data: Bytes = frame.map_err(ClientError::Broken)?.into_data().unwrap_or_default();
        buffer.extend_from_slice(&data);
        wire.forward_output(&mut buffer, cx.printer)?;
    }
    Ok(Exit::OK)
}
