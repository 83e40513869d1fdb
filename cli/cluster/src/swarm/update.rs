//! `hoist swarm update`

use hoist_args::swarm::UpdateArgs;
use hoist_cli_base::{CommandResult, Context, Exit, failure::Failure};

use super::{inspect, put, set};

/// Changes the cluster's settings.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: UpdateArgs) -> CommandResult {
    let mut swarm = inspect(cx).await?;
    let locked = swarm.spec.is_autolocked();
    if !set(&mut swarm.spec, &args.settings)? {
        return Err(Failure::new("nothing to change").hint("hoist swarm update --help lists the flags"));
    }
    put(cx, &swarm, &[]).await?;
    cx.printer.line("Swarm updated.")?;
    if args.settings.autolock == Some(true) && !locked {
        super::unlock::print_unlock_key(cx).await?;
    }
    Ok(Exit::OK)
}
