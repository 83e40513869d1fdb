//! `hoist volume rm`

use hoist_args::volume::RmArgs;
use hoist_cli_base::{CommandResult, Context, each::each, failure::Failure};
use hoist_docker::dto::volume::VolumeList;

use super::{hint, path};

/// Removes volumes.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: RmArgs) -> CommandResult {
    let force = args.force;
    each(cx, &args.volumes, |name| async move {
        match cx.client.delete(path(name)).flag("force", force).done().await.map_err(Failure::from) {
            Ok(()) => Ok(name.to_owned()),
            Err(failure) if failure.is_not_found() && force => Ok(String::new()),
            Err(failure) if failure.is_not_found() => Err(explain_absence(cx, failure, name).await),
            Err(failure) => Err(failure),
        }
    })
    .await
}

/// Names the nodes that have the volume. A similar name would be dangerous advice then.
async fn explain_absence(cx: &Context, failure: Failure, name: &str) -> Failure {
    let everywhere = cx.client.get("/hoist/v1/volumes").answer::<VolumeList>().await;
    let copies = everywhere.into_iter().flat_map(|listed| listed.volumes).filter(|volume| volume.name == name);
    let nodes: Vec<String> = copies.filter_map(|volume| volume.node).collect();

    if nodes.is_empty() {
        return hint(cx, failure, name).await;
    }
    failure.hint(format!("it is on node {}; run the command there", nodes.join(", ")))
}
