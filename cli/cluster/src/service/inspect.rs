//! `hoist service inspect`

use hoist_args::service::InspectArgs;
use hoist_cli_base::{
    CommandResult, Context, Exit,
    client::path_segment,
    each::{gather, print_inspected},
    failure::Failure,
    format::ApiObjectKind,
};
use hoist_docker::dto::{network::Network, service as dto};
use hoist_toolbox::json;

use super::{hint, path, pretty};

/// Shows the details of services.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: InspectArgs) -> CommandResult {
    if args.pretty && args.format.as_deref().is_some_and(|format| !format.is_empty()) {
        return Err(Failure::new("--format is incompatible with human friendly format"));
    }
    let (found, failures) = gather(cx, &args.services, |name| async move {
        match cx.client.get(path(name)).query("insertDefaults", "true").read().await {
            Ok(value) => Ok(value),
            Err(err) => Err(hint(cx, err.into(), name).await),
        }
    })
    .await;
    if !args.pretty {
        return print_inspected(cx, args.format.as_deref(), ApiObjectKind::Service, found, &failures);
    }
    for value in found {
        let mut service: dto::Service = json::from_value(&value)?;
        for network in &mut service.spec.task_template.networks {
            // If the network has been removed meanwhile, keep its ID.
            let asked = cx.client.get(format!("/networks/{}", path_segment(&network.target)));
            if let Ok(Network { name, .. }) = asked.answer().await {
                network.target = name;
            }
        }
        cx.printer.text(pretty::pretty(&service))?;
    }
    for failure in &failures {
        cx.printer.failure(failure);
    }
    Ok(if failures.is_empty() { Exit::OK } else { Exit::FAILED })
}
