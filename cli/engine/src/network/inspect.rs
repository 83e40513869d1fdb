//! `hoist network inspect`

use hoist_args::network::InspectArgs;
use hoist_cli_base::{
    CommandResult, Context,
    each::{gather, print_inspected},
    format::ApiObjectKind,
};

use super::{hint, path};

/// Shows details of networks.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: InspectArgs) -> CommandResult {
    let verbose = args.verbose;
    let (found, failures) = gather(cx, &args.networks, |name| async move {
        match cx.client.get(path(name)).flag("verbose", verbose).read().await {
            Ok(value) => Ok(value),
            Err(err) => Err(hint(cx, err.into(), name).await),
        }
    })
    .await;
    print_inspected(cx, args.format.as_deref(), ApiObjectKind::Network, found, &failures)
}
