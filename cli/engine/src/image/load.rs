//! `hoist load`

use std::io::IsTerminal;

use hoist_args::image::LoadArgs;
use hoist_cli_base::{
    CommandResult, Context, Exit,
    client::{file_body, reader_body},
    failure::Failure,
};
use hoist_docker::dto::image::ProgressMessage;

use super::platform_json;

/// Loads images from a tar archive and prints their names.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: LoadArgs) -> CommandResult {
    let body = match &args.input {
        Some(path) => file_body(fs_err::tokio::File::open(path).await?),
        None if std::io::stdin().is_terminal() => {
            return Err(Failure::new("no archive to load").hint("use -i FILE, or pipe an archive to standard input"));
        }
        None => reader_body(tokio::io::stdin()),
    };
    let mut request = cx.client.post("/images/load").flag("quiet", args.quiet);
    for platform in &args.platform {
        request = request.query("platform", platform_json(platform)?);
    }
    let mut lines = request.stream(body, "application/x-tar").lines().await?;
    while let Some(message) = lines.next::<ProgressMessage>().await? {
        if let Some(error) = message.error_detail.map(|detail| detail.message).or(message.error) {
            return Err(Failure::new(error));
        }
        // Only the names go to standard output, for scripts; everything else is a message.
        if let Some(text) = message.stream {
            cx.printer.text(text)?;
        } else if let (false, Some(status)) = (args.quiet, message.status) {
            cx.printer.say(status);
        }
    }
    Ok(Exit::OK)
}
