//! Keeps new connections away from machines that do not answer, while there is no leader to say which are down.

use std::{collections::BTreeSet, io::ErrorKind, net::IpAddr, time::Duration};

use futures_util::future::join_all;
use hoist_proto::spec::NetworkMember;
use tokio::{net::TcpStream, time::timeout};

use super::EngineMachine;
use crate::NetworkChanges;

const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// Long enough for the kernel to send its request a second time.
const PROBE_TIMEOUT: Duration = Duration::from_millis(2500);

/// A machine that refuses the connection is there, and its containers run without its daemon.
async fn find_silent(address: IpAddr, port: u16) -> Option<IpAddr> {
    match timeout(PROBE_TIMEOUT, TcpStream::connect((address, port))).await {
        Ok(Ok(_)) => None,
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => None,
        _ => Some(address),
    }
}

/// A service whose members are all silent keeps them, since a firewall may drop only the probes.
fn without_silent(members: Vec<NetworkMember>, silent: &BTreeSet<IpAddr>) -> NetworkChanges {
    let answering = members.iter().filter(|member| !silent.contains(&member.node_address));
    let served: BTreeSet<_> = answering.map(|member| member.service.clone()).collect();

    let mut changes = NetworkChanges::default();
    for member in members {
        let serving = !silent.contains(&member.node_address) || !served.contains(&member.service);
        changes.of.entry(member.network.clone()).or_default().come.push(NetworkMember { serving, ..member });
    }
    changes
}

impl EngineMachine {
    /// The next session undoes this, since it begins with all members.
    pub(super) async fn avoid_silent_peers(&self, port: Option<u16>) {
        let Some(port) = port else { return };
        let records = &self.inner.records;
        let members = || records.lock_state().assigned.overlays.serving_members();

        let mut avoided = BTreeSet::new();
        loop {
            tokio::time::sleep(PROBE_INTERVAL).await;
            if self.inner.attachments.session().is_ok() {
                avoided.clear();
                continue;
            }

            let others = members().into_iter().filter(|member| member.node != self.inner.node);
            let machines: BTreeSet<IpAddr> = others.map(|member| member.node_address).collect();
            let probed = join_all(machines.into_iter().map(|address| find_silent(address, port))).await;
            let silent: BTreeSet<IpAddr> = probed.into_iter().flatten().collect();

            let _order = records.lock_network_changes().await;
            if silent != avoided && self.inner.attachments.session().is_err() {
                tracing::warn!(machines = ?silent, "there is no leader; new connections avoid the machines that do not answer");
                self.apply(without_silent(members(), &silent)).await;
                avoided = silent;
            }
        }
    }
}
