//! `hoist container inspect`

use hoist_args::container::InspectArgs;
use hoist_cli_base::{
    Context, Outcome,
    each::{gather, inspected},
    format::Kind,
};

use crate::container::{hints, path};

/// Shows details of containers.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: InspectArgs) -> Outcome {
    let size = args.size;
    let (found, failures) = gather(cx, &args.containers, |name| async move {
        match cx.client.get(path(name, "json")).flag("size", size).read().await {
            Ok(value) => Ok(value),
            Err(err) => Err(hints::containers(cx, err.into(), name).await),
        }
    })
    .await;
    inspected(cx, args.format.as_deref(), Kind::Container, found, &failures)
}
