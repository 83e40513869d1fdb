//! `hoist volume inspect`

use hoist_args::volume::InspectArgs;
use hoist_cli_base::{
    Context, Outcome,
    each::{gather, inspected},
    format::Kind,
};

use super::{hint, path};

/// Shows details of volumes.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: InspectArgs) -> Outcome {
    let (found, failures) = gather(cx, &args.volumes, |name| async move {
        match cx.client.get(path(name)).read().await {
            Ok(value) => Ok(value),
            Err(err) => Err(hint(cx, err.into(), name).await),
        }
    })
    .await;
    inspected(cx, args.format.as_deref(), Kind::Volume, found, &failures)
}
