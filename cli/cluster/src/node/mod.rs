//! Commands for nodes.

pub mod inspect;
pub mod ls;
pub mod ps;
pub mod rm;
pub mod role;
pub mod update;

use std::time::Duration;

use hoist_cli_base::{
    Context,
    client::{ClientError, path_segment},
    failure::Failure,
};
use hoist_docker::dto::node::{Node, NodeSpec};
use hoist_proto::spec::NodeData;

const MAX_UPDATE_ATTEMPTS: usize = 20;
const UPDATE_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Returns a node's path in the API.
pub fn path(name: &str) -> String {
    format!("/nodes/{}", path_segment(name))
}

pub(crate) async fn get(cx: &Context, name: &str) -> Result<Node, ClientError> {
    cx.client.get(path(name)).answer().await
}

/// Reads a node, changes its spec and writes it back. Retries if the node was modified concurrently.
pub async fn change(
    cx: &Context,
    name: &str,
    change: impl Fn(&mut NodeSpec) -> Result<(), Failure>,
) -> Result<(), Failure> {
    // Nodes report their status continually, and each report creates a new version.
    for _ in 0..MAX_UPDATE_ATTEMPTS {
        let mut node = get(cx, name).await?;
        change(&mut node.spec)?;
        let request =
            cx.client.post(format!("{}/update", path(&node.id))).query("version", node.version.index.to_string());
        match request.json(&node.spec)?.done().await {
            Err(err) if err.status() == Some(409) => tokio::time::sleep(UPDATE_RETRY_DELAY).await,
            other => return Ok(other?),
        }
    }
    Err(Failure::new(format!("cannot update node {name}, because it changes too often; try again")))
}

/// Returns what only a node has. Older daemons do not know.
async fn data_on(cx: &Context, node: &str) -> NodeData {
    cx.client.get(format!("/hoist/v1/nodes/{}/data", path_segment(node))).read().await.unwrap_or_default()
}
