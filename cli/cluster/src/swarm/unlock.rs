//! `hoist swarm unlock` and `hoist swarm unlock-key`

use std::io::{self, BufRead, IsTerminal};

use hoist_args::swarm::UnlockKeyArgs;
use hoist_cli_base::{CommandResult, Context, Exit, failure::Failure};
use hoist_docker::dto::swarm::SwarmUnlockKey;

use super::{inspect, put};

async fn key(cx: &Context) -> Result<String, Failure> {
    let key = cx.client.get("/swarm/unlockkey").answer::<SwarmUnlockKey>().await?.unlock_key;
    if key.is_empty() {
        return Err(Failure::new("no unlock key is set"));
    }
    Ok(key)
}

/// Prints the unlock key, with a reminder to store it.
#[hoist_toolbox::boxed(local)]
pub async fn print_unlock_key(cx: &Context) -> Result<(), Failure> {
    let key = key(cx).await?;
    cx.printer.line(format!(
        "To unlock a swarm manager after it restarts, run the `hoist swarm unlock`\ncommand and provide the following key:\n\n    {key}\n\nPlease remember to store this key in a password manager, since without it you\nwill not be able to restart the manager."
    ))
}

/// Shows or rotates the unlock key.
#[hoist_toolbox::boxed(local)]
pub async fn show(cx: &Context, args: UnlockKeyArgs) -> CommandResult {
    if args.rotate {
        let swarm = inspect(cx).await?;
        if !swarm.spec.is_autolocked() {
            return Err(Failure::new("cannot rotate because autolock is not turned on"));
        }
        put(cx, &swarm, &["rotateManagerUnlockKey"]).await?;
        if !args.quiet {
            cx.printer.line("Successfully rotated manager unlock key.\n")?;
        }
    }
    if args.quiet {
        cx.printer.line(key(cx).await?)?;
    } else {
        print_unlock_key(cx).await?;
    }
    Ok(Exit::OK)
}

/// Unlocks a manager after a restart.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context) -> CommandResult {
    if io::stdin().is_terminal() {
        cx.printer.raw_err(b"Enter unlock key: ")?;
    }
    let mut line = String::new();
    io::stdin().lock().read_line(&mut line)?;
    cx.client.post("/swarm/unlock").json(&SwarmUnlockKey { unlock_key: line.trim().into() })?.done().await?;
    Ok(Exit::OK)
}
