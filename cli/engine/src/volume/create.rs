//! `hoist volume create`

use hoist_args::volume::CreateArgs;
use hoist_cli_base::{CommandResult, Context, Exit, failure::Failure, spec::key_values};
use hoist_docker::dto::volume::{Volume, VolumeCreateRequest};

/// Creates a volume and prints its name.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: CreateArgs) -> CommandResult {
    if args.name.is_some() && args.old_name.is_some() {
        return Err(Failure::new("the volume's name cannot be given both as --name and as an argument"));
    }
    let body = VolumeCreateRequest {
        name: args.name.or(args.old_name).unwrap_or_default(),
        driver: args.driver,
        driver_opts: key_values("opt", &args.opts, '=')?,
        labels: key_values("label", &args.labels, '=')?,
        ..VolumeCreateRequest::default()
    };
    let created: Volume = cx.client.post("/volumes/create").json(&body)?.answer().await?;
    cx.printer.line(created.name)?;
    Ok(Exit::OK)
}
