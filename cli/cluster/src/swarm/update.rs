//! `hoist swarm update`

use hoist_args::swarm::UpdateArgs;
use hoist_cli_base::{Context, Exit, Outcome, failure::Failure};

use super::{inspect, put, set};

/// Changes the cluster's settings.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: UpdateArgs) -> Outcome {
    let mut swarm = inspect(cx).await?;
    let locked = swarm["Spec"]["EncryptionConfig"]["AutoLockManagers"] == true;
    if !set(&mut swarm["Spec"], &args.settings)? {
        return Err(Failure::new("nothing to change").hint("hoist swarm update --help lists the flags"));
    }
    put(cx, &swarm, &[]).await?;
    cx.printer.line("Swarm updated.")?;
    if args.settings.autolock == Some(true) && !locked {
        super::unlock::tell(cx).await?;
    }
    Ok(Exit::OK)
}
