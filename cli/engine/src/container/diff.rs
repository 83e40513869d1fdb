//! `hoist diff`

use hoist_args::container::SingleContainerArgs;
use hoist_cli_base::{CommandResult, Context, Exit};
use hoist_docker::dto::container::FilesystemChange;

use crate::container::{hints, path};

/// Shows the changes in a container's file system.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: SingleContainerArgs) -> CommandResult {
    let changes: Vec<FilesystemChange> = match cx.client.get(path(&args.container, "changes")).answer().await {
        Ok(changes) => changes,
        Err(err) => return Err(hints::containers(cx, err.into(), &args.container).await),
    };
    let lines: String = changes
        .into_iter()
        .map(|change| {
            let letter = match change.kind {
                0 => 'C',
                1 => 'A',
                _ => 'D',
            };
            format!("{letter} {}\n", change.path)
        })
        .collect();
    cx.printer.text(lines)?;
    Ok(Exit::OK)
}
