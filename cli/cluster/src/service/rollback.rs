//! `hoist service rollback`

use hoist_args::service::RollbackArgs;
use hoist_cli_base::{CommandResult, Context, Exit};

use super::{converge, get, post};

/// Rolls a service back to its previous definition.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: RollbackArgs) -> CommandResult {
    let service = get(cx, &args.service).await?;
    post(cx, &service, &service.spec, true, None).await?;
    cx.printer.line(&args.service)?;
    if args.detach {
        return Ok(Exit::OK);
    }
    converge::wait(cx, &service.id, args.quiet).await
}
