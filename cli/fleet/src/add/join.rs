//! Makes a machine whose daemon runs a node of an existing cluster.
//!
//! It joins as a paused worker, so it gets no task before its tunnels work, and no vote before the managers reach it.
//! Its SSH address is recorded last, and so marks a node whose addition is complete.

use std::time::Duration;

use hoist_args::node::NodeRole;
use hoist_cli_base::{client::SshHost, failure::Failure};
use hoist_docker::dto::{node::Node, swarm::SwarmJoinRequest, system::SystemInfoResponse};
use hoist_proto::{
    label,
    spec::{DataPath, DataPathState},
};
use tokio::sync::Mutex;

use super::{
    AddError,
    candidate::{Candidate, ExistingCluster, Membership},
    options::AddOptions,
};
use crate::{
    cluster::{self, Cluster},
    progress::ProgressLine,
};

pub(super) const LISTEN_ADDRESS: &str = "0.0.0.0:2377";
pub(super) const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// A new manager first receives the cluster's whole state.
const PROMOTION_TIMEOUT: Duration = Duration::from_mins(3);

#[derive(Debug)]
pub(super) struct AddedNode {
    pub(super) id: String,
    pub(super) role: NodeRole,
    /// False if an earlier command has completed its addition.
    pub(super) is_new: bool,
}

/// Managers are promoted while they hold `promotion_turn`: Raft changes its members one at a time.
pub(super) async fn join(
    existing: &ExistingCluster,
    mut candidate: Candidate,
    options: &AddOptions,
    promotion_turn: &Mutex<()>,
    line: &ProgressLine<'_>,
) -> Result<AddedNode, AddError> {
    let cluster = &existing.cluster;
    line.working("joining");
    let id = match candidate.membership.clone() {
        Membership::Member(id) => id,
        Membership::Outside | Membership::Unknown => join_paused(existing, &mut candidate, options).await?,
    };

    if !cluster.await_node(&id, READY_TIMEOUT, cluster::is_ready).await? {
        return Err(AddError::NotReady);
    }
    let node = cluster.nodes().await?.into_iter().find(|node| node.id == id).ok_or(AddError::NotReady)?;

    let is_unfinished = !node.spec.labels.contains_key(label::SSH_ADDRESS);
    if is_unfinished && node.spec.availability != "active" {
        test_tunnels(cluster, &node, line).await?;
    }

    // A node that was paused after it had been added stays so.
    let activates = is_unfinished && node.spec.availability == "pause";
    record(cluster, &id, &candidate.address, options, activates).await?;

    let role = if cluster::is_manager(&node) { NodeRole::Manager } else { options.role };
    if options.role == NodeRole::Manager {
        candidate.machine.admit_user().await?;

        line.working("becoming a manager");
        let _turn = promotion_turn.lock().await;
        cluster.change_node(&id, |spec| spec.role = "manager".to_owned()).await?;
        if !cluster.await_node(&id, PROMOTION_TIMEOUT, cluster::is_reachable_manager).await? {
            return Err(AddError::NotPromoted);
        }
    }
    Ok(AddedNode { id, role, is_new: is_unfinished })
}

/// Returns the new node's id.
async fn join_paused(
    existing: &ExistingCluster,
    candidate: &mut Candidate,
    options: &AddOptions,
) -> Result<String, AddError> {
    let tokens = existing.swarm.join_tokens.as_ref();
    let token = tokens.ok_or_else(|| Failure::new("the manager does not show the join token to this user"))?;

    // Without an address, the daemon advertises the one from which it reaches the manager.
    let request = SwarmJoinRequest {
        listen_addr: LISTEN_ADDRESS.to_owned(),
        advertise_addr: options.advertise_address.clone().unwrap_or_default(),
        remote_addrs: Some(existing.managers.iter().map(ToString::to_string).collect()),
        join_token: token.worker.clone(),
        availability: "pause".to_owned(),
        ..SwarmJoinRequest::default()
    };
    candidate.machine.post("/swarm/join", &request).await?;

    Ok(candidate.machine.get::<SystemInfoResponse>("/info").await?.swarm.node_id)
}

async fn test_tunnels(cluster: &Cluster, node: &Node, line: &ProgressLine<'_>) -> Result<(), AddError> {
    line.working("testing the tunnels");
    let paths = cluster.test_tunnels(&node.id).await?;
    if paths.is_empty() {
        line.warn("its tunnels cannot be tested now; run \"hoist system check\" on it when it has tasks");
    }

    paths.into_iter().try_for_each(|DataPath { to, port, state }| match state {
        DataPathState::Working => Ok(()),
        DataPathState::Blocked => Err(AddError::TunnelBlocked { from: node.status.addr.clone(), to, port }),
        DataPathState::DropsLargePackets => Err(AddError::TunnelDropsLargePackets { to, port }),
    })
}

/// Sets a node's labels in the same change that activates it, so that no task is placed without them.
pub(super) async fn record(
    cluster: &Cluster,
    id: &str,
    address: &SshHost,
    options: &AddOptions,
    activates: bool,
) -> Result<(), Failure> {
    cluster
        .change_node(id, |spec| {
            spec.labels.extend(options.labels.clone());
            spec.labels.insert(label::SSH_ADDRESS.to_owned(), address.to_string());
            if activates {
                spec.availability = "active".to_owned();
            }
        })
        .await
}
