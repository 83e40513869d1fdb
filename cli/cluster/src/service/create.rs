//! `hoist service create`

use hoist_args::service::CreateArgs;
use hoist_cli_base::{
    CommandResult, Context, Exit, credentials,
    spec::{self, CallerEnvironment},
};
use hoist_docker::dto::service as dto;

use super::{converge, files, image};

/// Creates a service, prints its ID, and waits until it has converged.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: CreateArgs) -> CommandResult {
    let files = files(cx, !args.secret.is_empty(), !args.config.is_empty()).await?;
    let mut spec = spec::service::create(&args, &files, &CallerEnvironment::from_process())?;
    let auth = match args.shared.with_registry_auth {
        true => credentials::header_for(cx, &args.image)?,
        false => None,
    };
    if !args.shared.no_resolve_image {
        image::resolve(cx, &mut spec).await;
    }
    let created: dto::ServiceCreateResponse =
        cx.client.post("/services/create").header_opt("x-registry-auth", auth).json(&spec)?.answer().await?;
    for warning in created.warnings.iter().flatten() {
        cx.printer.warn(warning);
    }
    cx.printer.line(&created.id)?;
    if args.shared.detach {
        return Ok(Exit::OK);
    }
    converge::wait(cx, &created.id, args.shared.quiet).await
}
