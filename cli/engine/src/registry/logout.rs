//! `hoist logout`

use hoist_args::registry::LogoutArgs;
use hoist_cli_base::{CommandResult, Context, Exit, credentials::CredentialsConfig};

use super::server;

/// Removes the credentials of a registry.
pub fn run(cx: &Context, args: LogoutArgs) -> CommandResult {
    let server = server(args.server.as_deref());
    let mut config = CredentialsConfig::load(&cx.config_dir)?;
    let (found, failure) = config.erase(&server);
    if found {
        config.save(&cx.config_dir)?;
    }
    cx.printer.line(match found || failure.is_some() {
        true => format!("Removing login credentials for {server}"),
        false => format!("Not logged in to {server}"),
    })?;
    if let Some(failure) = failure {
        cx.printer.warn(format!("the credential helper may still have the credentials: {}", failure.message));
    }
    Ok(Exit::OK)
}
