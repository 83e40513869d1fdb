//! `hoist update`

use hoist_args::container::UpdateArgs;
use hoist_cli_base::{CommandResult, Context, each::each, failure::Failure, spec};
use hoist_docker::dto::container::ContainerUpdateResponse;

use crate::container::{hints, path};

/// Changes limits and restart policies.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: UpdateArgs) -> CommandResult {
    let body = &spec::update(&args)?;
    each(cx, &args.containers, |name| async move {
        let request = cx.client.post(path(name, "update")).json(body).map_err(Failure::from)?;
        match request.answer::<ContainerUpdateResponse>().await {
            Ok(updated) => {
                for warning in updated.warnings {
                    cx.printer.warn(warning);
                }
                Ok(name.to_owned())
            }
            Err(err) => Err(hints::containers(cx, err.into(), name).await),
        }
    })
    .await
}
