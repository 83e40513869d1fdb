//! The cluster, as one of its managers shows it. That manager, or the leader, may be restarting.

use std::{net::SocketAddr, time::Duration};

use hoist_cli_base::{
    Context,
    client::{Client, ClientError, DaemonHost, SshHost, UNIT_RUN_ROOT},
    failure::Failure,
};
use hoist_cli_cluster::{node, swarm};
use hoist_docker::dto::{
    node::{Node, NodeSpec},
    swarm::{Swarm, SwarmUnlockKey},
};
use hoist_proto::{label, spec::DataPath};
use jiff::{SignedDuration, Timestamp};
use tokio::time::{Instant, sleep, timeout};

use crate::prompt::parse_address;

/// How long a change is tried again: enough for a restart of the manager and an election.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(45);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(300);

#[derive(Debug)]
pub(crate) struct Cluster {
    cx: Context,
    /// The node that answers.
    own_node: String,
    /// How far that node's clock is ahead of this machine's.
    pub(crate) clock_offset: SignedDuration,
}

impl Cluster {
    pub(crate) async fn open(cx: &Context) -> Result<Self, Failure> {
        let mut cx = cx.clone();
        if let DaemonHost::Ssh(address) = cx.client.host()
            && address.socket().is_none()
        {
            cx.client = Client::new(DaemonHost::Ssh(with_machine_socket(address)));
        }

        let info = cx.client.info().await?;
        // A daemon that is started while its binary is replaced would be the earlier one.
        cx.client = cx.client.without_autostart();
        if !info.swarm.control_available || info.swarm.local_node_state != "active" {
            let state = if info.swarm.local_node_state == "locked" { "locked" } else { "not a manager of a cluster" };
            return Err(Failure::new(format!("the daemon of context {:?} is {state}", cx.name))
                .hint("select a manager with -c CONTEXT")
                .hint("hoist node add --init NAME ssh://USER@HOST creates a cluster"));
        }

        let now = Timestamp::now();
        let clock_offset = info.system_time.parse().unwrap_or(now).duration_since(now);
        Ok(Self { cx, own_node: info.swarm.node_id, clock_offset })
    }

    pub(crate) fn own_node(&self) -> &str {
        &self.own_node
    }

    pub(crate) async fn swarm(&self) -> Result<Swarm, Failure> {
        patiently(async || swarm::inspect(&self.cx).await).await
    }

    pub(crate) async fn nodes(&self) -> Result<Vec<Node>, Failure> {
        patiently(async || Ok(self.cx.client.get("/nodes").answer().await?)).await
    }

    /// Returns the nodes as soon as they meet a condition, or as they are after `limit`.
    pub(crate) async fn nodes_when(
        &self,
        limit: Duration,
        is_met: impl Fn(&[Node]) -> bool,
    ) -> Result<Vec<Node>, Failure> {
        let deadline = Instant::now() + limit;
        loop {
            let nodes = self.nodes().await?;
            if is_met(&nodes) || Instant::now() >= deadline {
                return Ok(nodes);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns whether a node has met a condition within `limit`.
    pub(crate) async fn await_node(
        &self,
        id: &str,
        limit: Duration,
        is_met: fn(&Node) -> bool,
    ) -> Result<bool, Failure> {
        let holds = |nodes: &[Node]| nodes.iter().any(|node| node.id == id && is_met(node));
        Ok(holds(&self.nodes_when(limit, holds).await?))
    }

    pub(crate) async fn change_node(&self, id: &str, change: impl Fn(&mut NodeSpec)) -> Result<(), Failure> {
        let change = |spec: &mut NodeSpec| {
            change(spec);
            Ok(())
        };
        patiently(async || node::change(&self.cx, id, change).await).await
    }

    /// Records the version that is being installed, which keeps the protocol where it is; or ends that.
    pub(crate) async fn set_upgrade(&self, version: Option<&str>) -> Result<(), Failure> {
        patiently(async || {
            let mut swarm = swarm::inspect(&self.cx).await?;
            let labels = swarm.spec.labels.get_or_insert_default();
            match version {
                Some(version) => labels.insert(label::UPGRADE.to_owned(), version.to_owned()),
                None => labels.remove(label::UPGRADE),
            };
            swarm::put(&self.cx, &swarm, &[]).await
        })
        .await
    }

    /// Keeps a node from being declared down for some time; or ends that.
    pub(crate) async fn set_restarting(&self, id: &str, time: Option<Duration>) -> Result<(), Failure> {
        let now = Timestamp::now().as_second() + self.clock_offset.as_secs();
        let until = time.map(|time| now.saturating_add_unsigned(time.as_secs()));

        self.change_node(id, |spec| {
            match until {
                Some(until) => spec.labels.insert(label::RESTARTING_UNTIL.to_owned(), until.to_string()),
                None => spec.labels.remove(label::RESTARTING_UNTIL),
            };
        })
        .await
    }

    /// Fails unless this is the key that unlocks the managers after their restart.
    pub(crate) async fn check_unlock_key(&self, key: Option<&str>) -> Result<(), Failure> {
        let hint = "hoist swarm unlock-key -q prints the key";
        let missing =
            || Failure::new("managers are locked after a restart: give their key with --unlock-key-stdin").hint(hint);
        let key = key.ok_or_else(missing)?;

        let current: SwarmUnlockKey = self.cx.client.get("/swarm/unlockkey").answer().await?;
        if key.trim() == current.unlock_key { Ok(()) } else { Err(Failure::new("the unlock key is wrong").hint(hint)) }
    }

    /// Tests the tunnels between a paused node and the others. The list is empty if the managers cannot do that.
    pub(crate) async fn test_tunnels(&self, id: &str) -> Result<Vec<DataPath>, Failure> {
        match self.cx.client.get(format!("/hoist/v1/nodes/{id}/tunnels")).read().await {
            Err(ClientError::Refused { status: 404, .. }) => Ok(Vec::new()),
            other => Ok(other?),
        }
    }

    /// Returns the address that `node add` has recorded, or else the one by which the context reaches the node.
    pub(crate) fn ssh_address(&self, node: &Node) -> Option<SshHost> {
        let recorded = node.spec.labels.get(label::SSH_ADDRESS).and_then(|text| parse_address(text).ok());
        recorded.or_else(|| match self.cx.client.host() {
            DaemonHost::Ssh(address) if node.id == self.own_node => Some(address.with_socket(None)),
            _ => None,
        })
    }
}

/// Names the socket of the machine's daemon. Without that, a user gets a daemon of their own whenever it is down.
pub(crate) fn with_machine_socket(address: &SshHost) -> SshHost {
    address.with_socket(Some(format!("{UNIT_RUN_ROOT}/hoist.sock")))
}

/// Repeats a request that is safe to repeat, while its failure may be that of a restart or an election.
async fn patiently<T>(request: impl AsyncFn() -> Result<T, Failure>) -> Result<T, Failure> {
    let deadline = Instant::now() + OUTAGE_TIMEOUT;
    loop {
        let silent = |_| Failure::new(format!("the manager has not answered for {} s", REQUEST_TIMEOUT.as_secs()));
        match timeout(REQUEST_TIMEOUT, request()).await.map_err(silent)? {
            Err(failure) if matches!(failure.status, None | Some(409 | 500..)) && Instant::now() < deadline => {
                sleep(POLL_INTERVAL * 3).await;
            }
            result => return result,
        }
    }
}

pub(crate) fn is_ready(node: &Node) -> bool {
    node.status.state == "ready"
}

pub(crate) fn is_manager(node: &Node) -> bool {
    node.manager_status.is_some()
}

pub(crate) fn is_leader(node: &Node) -> bool {
    node.manager_status.as_ref().is_some_and(|status| status.leader)
}

pub(crate) fn is_reachable_manager(node: &Node) -> bool {
    is_ready(node) && node.manager_status.as_ref().is_some_and(|status| status.reachability == "reachable")
}

/// Returns the addresses at which nodes can join, the leader's first.
pub(crate) fn manager_addresses(nodes: &[Node]) -> Vec<SocketAddr> {
    let mut managers: Vec<&Node> = nodes.iter().filter(|node| is_reachable_manager(node)).collect();
    managers.sort_by_key(|node| !is_leader(node));
    managers.iter().filter_map(|node| node.manager_status.as_ref()?.addr.parse().ok()).collect()
}

/// Returns the version of an upgrade that has begun and is not finished.
pub(crate) fn unfinished_upgrade(swarm: &Swarm) -> Option<&str> {
    swarm.spec.labels.as_ref()?.get(label::UPGRADE).map(String::as_str)
}
