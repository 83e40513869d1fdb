//! `hoist diff`

use hoist_args::container::OneArgs;
use hoist_cli_base::{Context, Exit, Outcome};
use hoist_docker::dto::container::Change;

use crate::container::{hints, path};

/// Shows the changes in a container's file system.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: OneArgs) -> Outcome {
    let changes: Vec<Change> = match cx.client.get(path(&args.container, "changes")).answer().await {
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
