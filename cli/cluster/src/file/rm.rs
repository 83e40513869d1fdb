//! `hoist secret rm` and `hoist config rm`

use hoist_args::file::RmArgs;
use hoist_cli_base::{CommandResult, Context, each::each};

use super::{ClusterFileKind, hint};

/// Removes secrets or configs.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, kind: ClusterFileKind, args: RmArgs) -> CommandResult {
    each(cx, &args.names, |name| async move {
        match cx.client.delete(kind.path(name)).done().await {
            Ok(()) => Ok(name.to_owned()),
            Err(err) => Err(hint(cx, kind, err.into(), name).await),
        }
    })
    .await
}
