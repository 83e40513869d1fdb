//! `hoist node rm`

use hoist_args::node::RmArgs;
use hoist_cli_base::{CommandResult, Context, each::each};

use super::path;

/// Removes nodes from the cluster.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: RmArgs) -> CommandResult {
    let force = args.force;
    each(cx, &args.nodes, |name| async move {
        cx.client.delete(path(name)).flag("force", force).done().await?;
        Ok(name.to_owned())
    })
    .await
}
