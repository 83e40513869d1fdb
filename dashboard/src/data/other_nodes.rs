//! What only the other nodes know. One that is slow is left out, so that it does not hold up a page.

use std::time::Duration;

use futures_util::future::join_all;
use hoist_proto::spec::Node;
use hoist_toolbox::json;
use serde::de::DeserializeOwned;

use crate::app::DashboardApp;

const NODE_TIMEOUT: Duration = Duration::from_millis(800);

pub struct NodeAnswers<T> {
    /// With the name of the node.
    pub answers: Vec<(String, T)>,
    /// A sentence that names the nodes that have not answered; empty if all have.
    pub note: String,
}

impl DashboardApp {
    /// Returns the name by which the cluster knows this machine.
    pub fn own_name(&self) -> String {
        let own = self
            .state
            .member
            .node()
            .zip(self.state.member.control())
            .and_then(|(id, control)| control.node(id.as_str()).ok());
        own.map_or_else(|| self.state.facts().host_name.clone(), |node| node.display_name().to_owned())
    }

    /// Returns the name for a column of nodes, which a single machine does not need.
    pub fn own_name_in_cluster(&self) -> String {
        if self.state.member.is_active() { self.own_name() } else { String::new() }
    }

    /// Sends a `GET` to all other nodes. A node may answer with several lines of JSON.
    pub async fn ask_other_nodes<T: DeserializeOwned>(&self, path: &str) -> NodeAnswers<T> {
        let mut nodes = self.state.member.control().map(|control| control.nodes()).unwrap_or_default();
        nodes.retain(|node| self.state.member.is_active() && Some(&node.id) != self.state.member.node().as_ref());
        let ask = |node: Node| async move {
            let body = tokio::time::timeout(NODE_TIMEOUT, hoist_api::read_from_node(&self.state, &node, path)).await;
            (node.display_name().to_owned(), body.ok().and_then(Result::ok))
        };
        let (mut answers, mut silent) = (Vec::new(), Vec::new());
        for (node, body) in join_all(nodes.into_iter().map(ask)).await {
            match body {
                Some(body) => answers.extend(
                    body.split(|byte| *byte == b'\n')
                        .filter_map(|line| Some((node.clone(), json::from_slice(line).ok()?))),
                ),
                None => silent.push(node),
            }
        }
        let note = if silent.is_empty() { String::new() } else { format!("No answer from {}.", silent.join(", ")) };
        NodeAnswers { answers, note }
    }
}
