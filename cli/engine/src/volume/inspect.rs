//! `hoist volume inspect`

use hoist_args::volume::InspectArgs;
use hoist_cli_base::{
    CommandResult, Context,
    each::{gather, print_inspected},
    format::ApiObjectKind,
};

use super::{hint, path};

/// Shows details of volumes.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: InspectArgs) -> CommandResult {
    let (found, failures) = gather(cx, &args.volumes, |name| async move {
        match cx.client.get(path(name)).read().await {
            Ok(value) => Ok(value),
            Err(err) => Err(hint(cx, err.into(), name).await),
        }
    })
    .await;
    print_inspected(cx, args.format.as_deref(), ApiObjectKind::Volume, found, &failures)
}
