//! `hoist container inspect`

use hoist_args::container::InspectArgs;
use hoist_cli_base::{
    CommandResult, Context,
    each::{gather, print_inspected},
    format::ApiObjectKind,
};

use crate::container::{hints, path};

/// Shows details of containers.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: InspectArgs) -> CommandResult {
    let size = args.size;
    let (found, failures) = gather(cx, &args.containers, |name| async move {
        match cx.client.get(path(name, "json")).flag("size", size).read().await {
            Ok(value) => Ok(value),
            Err(err) => Err(hints::containers(cx, err.into(), name).await),
        }
    })
    .await;
    print_inspected(cx, args.format.as_deref(), ApiObjectKind::Container, found, &failures)
}
