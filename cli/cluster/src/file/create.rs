//! `hoist secret create` and `hoist config create`

use base64::{Engine as _, engine::general_purpose::STANDARD};
use hoist_args::file::CreateArgs;
use hoist_cli_base::{CommandResult, Context, Exit, failure::Failure, spec::key_values};
use hoist_docker::dto::{
    file::{SecretOrConfigCreated, SecretOrConfigSpec},
    service::SwarmDriver,
};

use super::{ClusterFileKind, content};

/// Stores a secret or config and prints its ID.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, kind: ClusterFileKind, args: CreateArgs, driver: Option<String>) -> CommandResult {
    let data = match (&args.file, &driver) {
        (Some(_), Some(_)) => {
            return Err(Failure::new("when using secret driver secret data must be empty"));
        }
        (Some(file), None) => Some(STANDARD.encode(content(file)?)),
        (None, Some(_)) => None,
        (None, None) => return Err(Failure::new("the file with the contents is missing; use - for standard input")),
    };
    let named = |name: String| SwarmDriver { name, ..SwarmDriver::default() };
    let spec = SecretOrConfigSpec {
        name: args.name,
        labels: key_values("label", &args.labels, '=')?,
        data,
        driver: driver.map(named),
        templating: args.template_driver.map(named),
    };
    let created: SecretOrConfigCreated =
        cx.client.post(format!("{}/create", kind.collection())).json(&spec)?.answer().await?;
    cx.printer.line(created.id)?;
    Ok(Exit::OK)
}
