//! `hoist node rm`

use hoist_args::node::RmArgs;
use hoist_cli_base::{CommandResult, Context, client::path_segment, each::each};
use hoist_proto::spec::{DataKind, DataSummary, NodeData};

use super::{data_on, path};

/// Removes nodes from the cluster.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: RmArgs) -> CommandResult {
    let force = args.force;
    each(cx, &args.nodes, |name| async move {
        let left = data_on(cx, name).await;
let images = images_only_on(cx, name).await;
        cx.client.delete(path(name)).flag("force", force).done().await?;

        warn_of_loss(cx, name, &left);
        for image in images {
            cx.printer.warn(format!(
                "node {name} has the only copy of image {image}, which the cluster needs: let it join again, or build or load the image and deploy again"
            ));
        }
        Ok(name.to_owned())
    })
    .await
}

/// Returns the needed images that only a node has. Older daemons do not know.
async fn images_only_on(cx: &Context, node: &str) -> Vec<String> {
    cx.client.get(format!("/hoist/v1/nodes/{}/images", path_segment(node))).read().await.unwrap_or_default()
}

fn warn_of_loss(cx: &Context, node: &str, left: &NodeData) {
    for DataSummary { owner, data, last_backup, .. } in
        left.data.iter().filter(|one| one.is_kept && one.owner.slot != 0)
    {
        let source = data.short_source();
        let restore = match data.kind {
            _ if last_backup.is_some() => {
                format!("restore it with \"hoist backup restore {source} --node NODE\", or ")
            }
            DataKind::Volume => format!("bring a copy with \"hoist volume import {source}\", or "),
            _ => String::new(),
        };
        cx.printer.warn(format!(
            "service {} waits for its {data}, which stays on {node}: {restore}start empty with \"hoist volume forget {source}\"",
            owner.service_name
        ));
    }

    for session in &left.sessions {
        cx.printer.warn(format!("session {session} cannot start again unless {node} joins again, which has its files"));
    }
}
