//! `hoist service rebalance`

use hoist_args::service::RebalanceArgs;
use hoist_cli_base::{CommandResult, Context, Exit};
use hoist_docker::dto::service::RebalanceResponse;

use super::{converge, get, hint};

/// Moves a service's tasks from nodes with many of them to nodes with fewer.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: RebalanceArgs) -> CommandResult {
    let mut exit = Exit::OK;
    for name in &args.services {
        let service = get(cx, name).await?;
        let answer = cx.client.post(format!("/hoist/v1/services/{}/rebalance", service.id)).read().await;
        let moved = match answer {
            Ok(RebalanceResponse { moved }) => moved,
            Err(err) => return Err(hint(cx, err.into(), name).await),
        };

        cx.printer.line(format!("{name}: moving {moved} tasks"))?;
        if moved > 0 && !args.detach && converge::wait(cx, &service.id, args.quiet).await? != Exit::OK {
            exit = Exit::FAILED;
        }
    }
    Ok(exit)
}
