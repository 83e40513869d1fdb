//! `hoist volume export` and `import`

use std::io::IsTerminal;

use hoist_args::volume::{ExportArgs, ImportArgs};
use hoist_cli_base::{
    CommandResult, Context, Exit,
    client::{file_body, path_segment, reader_body},
    failure::Failure,
};

use crate::container::export;

fn path(volume: &str) -> String {
    format!("/hoist/v1/volumes/{}/archive", path_segment(volume))
}

#[hoist_toolbox::boxed(local)]
pub async fn export(cx: &Context, args: ExportArgs) -> CommandResult {
    export::check(cx, args.output.as_deref())?;
    match cx.client.get(path(&args.volume)).send().await {
        Ok(response) => export::write(cx, response, args.output.as_deref()).await,
        Err(error) => Err(super::hint(cx, error.into(), &args.volume).await),
    }
}

#[hoist_toolbox::boxed(local)]
pub async fn import(cx: &Context, args: ImportArgs) -> CommandResult {
    let body = match &args.input {
        Some(path) => file_body(fs_err::tokio::File::open(path).await?),
        None if std::io::stdin().is_terminal() => {
            return Err(Failure::new("no archive to import").hint("use -i FILE, or pipe an archive to standard input"));
        }
        None => reader_body(tokio::io::stdin()),
    };
    cx.client.put(path(&args.volume)).stream(body, "application/x-tar").done().await?;
    cx.printer.line(&args.volume)?;
    Ok(Exit::OK)
}
