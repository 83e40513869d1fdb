//! Makes a manager stand down once it hears of a recovery that has replaced it.
//!
//! The connections themselves refuse such a manager (`hoist_link::NodeLink`). But several of them may still be a majority
//! among themselves, and would go on running tasks and making backups.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use hoist_link::NodeLink;
use hoist_manager::control::ControlApi;
use hoist_proto::spec::Node;
use tokio::sync::mpsc;

use super::{MembershipCommand, file::KnownManager, remotes::Remotes};

const GREETING_INTERVAL: Duration = Duration::from_secs(3);

/// Saves each later generation. `manager` is set while this node runs as one.
pub async fn follow(
    link: NodeLink,
    remotes: Arc<Remotes>,
    manager: Option<ControlApi>,
    wishes: mpsc::Sender<MembershipCommand>,
) {
    let mut generation = link.generation();
    let mut known = link.credentials().identity().subject.generation;
    loop {
        known = tokio::select! {
            Ok(later) = generation.wait_for(|generation| *generation > known) => *later,
            () = greet_managers(&link, &remotes, manager.as_ref()) => return,
        };
        tracing::warn!(generation = known, "the cluster has been recovered; its former managers no longer count");
        remotes.save_generation(known);

        if let Some(control) = &manager {
            look_among_all_nodes(&remotes, control);
            // The supervisor ends this loop.
            let _ = wishes.send(MembershipCommand::Restart).await;
        }
    }
}

/// A manager that took itself for the only one knows no other, as when two were forced at the same time.
fn look_among_all_nodes(remotes: &Remotes, control: &ControlApi) {
    if remotes.managers().len() > 1 {
        return;
    }

    let address_of =
        |node: &Arc<Node>| KnownManager { node: node.id.to_string(), raft_id: 0, address: node.address.clone() };
    remotes
        .set_managers(control.store().view(|tables| tables.nodes().iter().map(address_of).map(Into::into).collect()));
}

/// A snapshot is restored at the address of a lost manager, but under another id, so raft never connects to it.
///
/// All are greeted at the start, before former managers can elect a leader, and from then on those that are missing.
async fn greet_managers(link: &NodeLink, remotes: &Remotes, manager: Option<&ControlApi>) {
    let Some(control) = manager else { return std::future::pending().await };
    let own = link.credentials().identity().subject.node.to_string();
    let others = remotes.managers().into_iter().filter(|manager| manager.node_id != own);
    let mut addresses: Vec<String> = others.map(|manager| manager.address).collect();

    loop {
        join_all(addresses.iter().map(|address| link.greet(address)).collect::<Vec<_>>()).await;
        tokio::time::sleep(GREETING_INTERVAL).await;

        addresses = control.store().view(|tables| {
            let missing = tables.nodes().iter().filter(|node| node.raft.as_ref().is_some_and(|raft| !raft.reachable));
            missing.map(|node| node.address.clone()).collect()
        });
    }
}
