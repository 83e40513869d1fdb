//! `hoist export`

use std::{io::IsTerminal, path::Path};

use hoist_args::container::ExportArgs;
use hoist_cli_base::{CommandResult, Context, Exit, client::ClientError, failure::Failure};
use http_body_util::BodyExt;
use hyper::{Response, body::Incoming};
use tokio::io::AsyncWriteExt;

use crate::container::{hints, path};

/// Writes a container's file system as a tar archive.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: ExportArgs) -> CommandResult {
    check(cx, args.output.as_deref())?;
    let response = match cx.client.get(path(&args.container, "export")).send().await {
        Ok(response) => response,
        Err(err) => return Err(hints::containers(cx, err.into(), &args.container).await),
    };
    write(cx, response, args.output.as_deref()).await
}

/// Returns an error if the archive would be written to a terminal.
pub fn check(cx: &Context, output: Option<&Path>) -> Result<(), Failure> {
    if output.is_none() && cx.printer.out_is_terminal() && std::io::stdout().is_terminal() {
        return Err(
            Failure::new("refusing to write an archive to a terminal").hint("use -o FILE, or redirect standard output")
        );
    }
    Ok(())
}

/// Writes a response's body to standard output or to a file. The file is created only if the download succeeds.
#[hoist_toolbox::boxed(local)]
pub async fn write(cx: &Context, response: Response<Incoming>, output: Option<&Path>) -> CommandResult {
    let mut body = response.into_body();
    let Some(output) = output else {
        while let Some(frame) = body.frame().await {
            if let Ok(data) = frame.map_err(ClientError::Broken)?.into_data() {
                cx.printer.raw(&data)?;
            }
        }
        return Ok(Exit::OK);
    };
    let mut name = output.file_name().map(std::ffi::OsStr::to_owned).unwrap_or_default();
    name.push(format!(".part{}", std::process::id()));
    let part = output.with_file_name(name);
    let written = async {
        let mut file = fs_err::tokio::File::create(&part).await?;
        while let Some(frame) = body.frame().await {
            if let Ok(data) = frame.map_err(ClientError::Broken)?.into_data() {
                file.write_all(&data).await?;
            }
        }
        file.sync_all().await?;
        fs_err::tokio::rename(&part, output).await?;
        Ok::<_, Failure>(Exit::OK)
    };
    let written = written.await;
    if written.is_err() {
        let _ = fs_err::tokio::remove_file(&part).await;
    }
    written
}
