//! `hoist swarm join-token`

use hoist_args::swarm::JoinTokenArgs;
use hoist_cli_base::{CommandResult, Context, Exit, failure::Failure};
use hoist_docker::dto::swarm::Swarm;

use super::{inspect, put};

/// Shows how other machines can join, or rotates the token.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: JoinTokenArgs) -> CommandResult {
    let flag = match args.role.as_str() {
        "worker" => "rotateWorkerToken",
        "manager" => "rotateManagerToken",
        other => return Err(Failure::new(format!("unknown role {other:?}: expected worker or manager"))),
    };
    let mut swarm = inspect(cx).await?;
    if args.rotate {
        put(cx, &swarm, &[flag]).await?;
        swarm = inspect(cx).await?;
        if !args.quiet {
            cx.printer.line(format!("Successfully rotated {} join token.\n", args.role))?;
        }
    }
    if args.quiet {
        cx.printer.line(join_token(&swarm, &args.role))?;
    } else {
        print_join_command(cx, &swarm, &args.role).await?;
    }
    Ok(Exit::OK)
}

fn join_token<'a>(swarm: &'a Swarm, role: &str) -> &'a str {
    swarm.join_tokens.as_ref().map_or("", |tokens| if role == "worker" { &tokens.worker } else { &tokens.manager })
}

/// Prints the command with which another machine can join.
#[hoist_toolbox::boxed(local)]
pub async fn print_join_command(cx: &Context, swarm: &Swarm, role: &str) -> Result<(), Failure> {
    let info = cx.client.info().await?.swarm;
    let managers = info.remote_managers.unwrap_or_default();
    let own = managers.iter().find(|manager| manager.node_id == info.node_id).or(managers.first());
    let address = own.map_or("", |manager| &manager.addr);
    let token = join_token(swarm, role);
    cx.printer.line(format!(
        "To add a {role} to this swarm, run the following command:\n\n    hoist swarm join --token {token} {address}\n"
    ))
}
