//! Why a machine cannot be added. The messages follow its address.

use std::net::{IpAddr, SocketAddr};

use hoist_cli_base::failure::Failure;

use crate::{
    machine::{MachineError, StepError},
    release::ReleaseError,
    replacement::ReplacementError,
};

const REMOVE_FIRST: &str = "run \"sudo hoist swarm leave\" on it, then \"hoist node rm\", and add it again";

#[derive(Debug, thiserror::Error)]
pub(super) enum AddError {
    #[error(transparent)]
    Machine(#[from] MachineError),
    #[error(transparent)]
    Step(#[from] StepError),
    #[error(transparent)]
    Release(#[from] ReleaseError),
    #[error(transparent)]
    Replacement(#[from] ReplacementError),
    #[error("{0}")]
    Cluster(Failure),
    #[error("there is no release to install: name one with --from DIR")]
    NoRelease,
    #[error(
        "it belongs to another cluster, or was removed from this one: to add it, first run \"sudo hoist swarm leave\" on it"
    )]
    OtherCluster,
    #[error("it is a locked manager: run \"sudo hoist swarm unlock\" on it")]
    Locked,
    #[error("it runs projects, which cannot come along ({}): take them down with \"hoist down\" first", .0.join(", "))]
    HasProjects(Vec<String>),
    #[error(
        "joining would forget the key of its backup target {0}: save it with \"hoist backup target key {0}\", and \
         remove the target"
    )]
    HasBackupTarget(String),
    #[error(
        "the cluster already has a node named {0}: rename the machine, or remove that node with \"hoist node rm {0}\""
    )]
    HostnameTaken(String),
    #[error("an earlier address leads to a machine that is also named {0}: every machine needs a host name of its own")]
    NamedTwice(String),
    #[error("it is a node already, with the address {0}; to give it another one, {REMOVE_FIRST}")]
    OtherAddress(String),
    #[error("its clock differs from the manager's by {0} s, so certificates would be rejected: set the clocks")]
    Clock(u64),
    #[error("it cannot connect to the manager at {0}: allow TCP port {port} between the nodes", port = .0.port())]
    ManagerUnreachable(SocketAddr),
    #[error(
        "it has another /etc/hoist/daemon.json, which is never replaced: edit it there, or leave out --daemon-json"
    )]
    OtherSettings,
    #[error("the release does not support version {0} of the cluster's protocol: use --from with a newer one")]
    OldRelease(u32),
    #[error("hoist system check finds a problem: {text}; to fix it: {remedy}")]
    Unfit { text: String, remedy: String },
    #[error("it has joined, but the managers do not hear from it: see its log, and repeat the command")]
    NotReady,
    #[error(
        "it stays paused, as containers on {from} cannot reach those on {to}: allow UDP port {port} in both directions, \
         and repeat the command. If {from} is not its address, {REMOVE_FIRST}"
    )]
    TunnelBlocked { from: String, to: IpAddr, port: u16 },
    #[error(
        "it stays paused, as large packets to {to} on UDP port {port} are dropped: lower the MTU of the machines' \
         interfaces to that of the path between them, and repeat the command"
    )]
    TunnelDropsLargePackets { to: IpAddr, port: u16 },
    #[error(
        "it has not become a reachable manager: allow the other managers to connect to its TCP port 2377, and repeat the command"
    )]
    NotPromoted,
}

impl From<Failure> for AddError {
    fn from(failure: Failure) -> Self {
        Self::Cluster(failure)
    }
}
