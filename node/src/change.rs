//! Creates, joins and leaves a cluster.

use std::time::Duration;

use hoist_link::{DialTarget, JoinToken, NodeKey, join_client_config};
use hoist_proto::{
    id::NodeId,
    protocol::Protocol,
    spec::{Availability, ClusterSpec, Role},
    wire::{Admission, JoinRequest, LeaveRequest, membership_client::MembershipClient},
};
use tonic::{Code, Status};

use super::{
    Member, MemberError, Supervisor, address,
    file::NodeFile,
    kept_projects, renew, repair,
    running::{dir, remove_cluster_data},
};

/// How long the other nodes may take to admit this one, or to acknowledge that it leaves.
const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(20);

/// How long a node that has just started waits for its session before it leaves.
const ACCEPTANCE_TIMEOUT: Duration = Duration::from_secs(5);

/// The parameters of `swarm init`.
#[derive(Debug, Clone, Default)]
pub struct SwarmInitOptions {
    pub listen: String,
    pub advertise: String,
    pub data_address: String,
    pub availability: Availability,
    /// Other settings of the cluster; `None` keeps the current ones.
    pub spec: Option<ClusterSpec>,
    pub task_history: Option<u32>,
    /// Whether to create a cluster from this manager's state, without the other managers.
    pub force: bool,
}

/// The parameters of `swarm join`.
#[derive(Debug, Clone, Default)]
pub struct SwarmJoinOptions {
    pub listen: String,
    pub advertise: String,
    pub data_address: String,
    pub availability: Availability,
    pub managers: Vec<String>,
    pub token: String,
}

/// Turns this machine's single-node cluster into one that others can join.
pub(super) async fn init(supervisor: &mut Supervisor, init: SwarmInitOptions) -> Result<NodeId, MemberError> {
    let member = supervisor.member.clone();
    if member.now().locked {
        return Err(MemberError::Locked);
    }
    if member.is_active() && init.force {
        return force(supervisor).await;
    }
    if member.is_active() {
        return Err(MemberError::Already);
    }
    let (Some(control), Some(node)) = (member.control(), member.node()) else {
        return Err(MemberError::Invalid(member.membership_info().error));
    };
    let (listen, advertise) = address::first_manager_addresses(&init.listen, &init.advertise).await?;
    let key = NodeKey::generate()?;
    let opened = control
        .open(&node, &key.request()?, &advertise.to_string(), |cluster, record| {
            if let Some(spec) = init.spec {
                cluster.spec = spec;
            }
            if let Some(history) = init.task_history {
                cluster.task_history_limit = history;
            }
            record.spec.availability = init.availability;
            record.data_address.clone_from(&init.data_address);
        })
        .await?;
    let dir = dir(&member);
    let file = NodeFile {
        listen: listen.to_string(),
        advertise: advertise.to_string(),
        data_address: init.data_address,
        raft_id: Some(1),
        managers: vec![super::file::KnownManager {
            node: node.to_string(),
            raft_id: 1,
            address: advertise.to_string(),
        }],
        ..NodeFile::default()
    };
    let prepared = renew::take(&member, key, &opened.certificate, &dir).and_then(|_| file.save(&dir));
    if let Err(error) = prepared {
        control.close().await?;
        return Err(error);
    }
    drop(control);
    supervisor.stop_node().await;
    if let Err(error) = supervisor.start_node().await {
        // The port is now in use, or the disk is full: return to the previous state.
        revert_to_standalone(supervisor).await?;
        return Err(error);
    }
    if let Some(control) = member.control() {
        // A timeout is not a failure, as the cluster already exists.
        let _ = tokio::time::timeout(FIRST_NODE_TIMEOUT, control.wait_for_node(&node)).await;
    }
    Ok(node)
}

/// How long a new cluster waits for its first node.
const FIRST_NODE_TIMEOUT: Duration = Duration::from_secs(5);

/// Creates a single-node cluster from this manager's state. The other managers are considered lost.
async fn force(supervisor: &mut Supervisor) -> Result<NodeId, MemberError> {
    let member = supervisor.member.clone();
    let now = member.now();
    let (Some(_), Some(node)) = (now.control, now.node) else {
        return Err(MemberError::Invalid("this node is not a manager and does not have the cluster's state".into()));
    };
    supervisor.stop_node().await;

    let started = async {
        prepare_forcing(&member)?;
        supervisor.start_node().await
    };
    if let Err(error) = started.await {
        supervisor.restart_node().await;
        return Err(error);
    }
    if let Some(control) = member.control() {
        // A timeout is not a failure, as the cluster already exists.
        let _ = tokio::time::timeout(FIRST_NODE_TIMEOUT, control.wait_for_node(&node)).await;
    }
    Ok(node)
}

fn prepare_forcing(member: &Member) -> Result<(), MemberError> {
    let file = NodeFile::load(&dir(member))?.ok_or(MemberError::NotPart)?;
    if repair::read_own_log(member)?.is_none() {
        return Err(MemberError::Invalid(
            "this manager has not received the cluster's state, so a cluster cannot be recovered from it; choose another one".into(),
        ));
    }
    NodeFile { forcing: true, ..file }.save(&dir(member))
}

/// Returns to a single-node cluster that others cannot join, and keeps the log.
async fn revert_to_standalone(supervisor: &mut Supervisor) -> Result<(), MemberError> {
    for name in ["node.json", "node.key", "node.crt", "ca.crt"] {
        match fs_err::remove_file(dir(&supervisor.member).join(name)) {
            Err(err) if err.kind() != std::io::ErrorKind::NotFound => return Err(err.into()),
            _ => {}
        }
    }
    supervisor.start_node().await?;
    if let Some(control) = supervisor.member.control() {
        control.close().await?;
    }
    Ok(())
}

/// Joins an existing cluster.
pub(super) async fn join(supervisor: &mut Supervisor, join: SwarmJoinOptions) -> Result<(), MemberError> {
    let member = supervisor.member.clone();
    if member.now().locked {
        return Err(MemberError::Locked);
    }
    if member.is_active() {
        return Err(MemberError::Already);
    }
    refuse_own_projects(&member)?;
    let token: JoinToken =
        join.token.parse().map_err(|err: hoist_link::LinkError| MemberError::Invalid(err.to_string()))?;
    let managers: Vec<String> = join.managers.iter().map(|text| address::remote(text)).collect::<Result<_, _>>()?;
    if managers.is_empty() {
        return Err(MemberError::Invalid("at least one address of a manager is needed to join a cluster".into()));
    }
    let listen = address::listen(&join.listen)?;
    let advertise = address::advertise(&join.advertise, listen)?;
    drop(hoist_link::NodeListener::bind(&listen.to_string()).await?);
    let key = NodeKey::generate()?;
    let request = JoinRequest {
        protocol: Protocol::OLDEST.number(),
        newest: member.inner.parts.protocol.number(),
        secret: token.secret.clone(),
        request: key.request()?,
        // The manager takes the host from the connection.
        address: advertise.map_or_else(|| format!(":{}", listen.port()), |address| address.to_string()),
        data_address: join.data_address.clone(),
        availability: word(join.availability).to_owned(),
        hostname: member.inner.parts.hostname.clone(),
    };
    let admission = request_admission(&managers, &token, request).await?;
    let certificate = admission
        .certificate
        .as_ref()
        .ok_or_else(|| MemberError::Refused("the manager did not return a certificate".into()))?;

    supervisor.stop_node().await;
    let dir = dir(&member);
    let settled = async {
        remove_cluster_data(&member).await?;
        renew::take(&member, key, certificate, &dir)?;
        let file = NodeFile {
            listen: listen.to_string(),
            advertise: admission.address.clone(),
            data_address: join.data_address,
            managers: admission.managers.into_iter().map(Into::into).collect(),
            ..NodeFile::default()
        };
        file.save(&dir)?;
        supervisor.start_node().await
    };
    if let Err(error) = settled.await {
        remove_cluster_data(&member).await?;
        supervisor.restart_node().await;
        return Err(error);
    }

    // A timeout is not a failure, as the machine is already a member.
    if tokio::time::timeout(REGISTRATION_TIMEOUT, supervisor.wait_until_registered()).await.is_err() {
        tracing::warn!("this machine has joined the cluster, but has no assignments from its managers yet");
    }
    Ok(())
}

/// How long a machine that has joined waits until it can take tasks.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(10);

/// Refuses to join another cluster while this machine runs projects, as they would not move there. Those that a
/// `leave` has kept do not count: leaving is also the first step of joining again, and of restoring a snapshot.
pub(super) fn refuse_own_projects(member: &Member) -> Result<(), MemberError> {
    let Some(control) = member.control() else { return Ok(()) };
    let mut projects: Vec<String> = control.projects().into_iter().map(|project| project.name).collect();
    projects.retain(|project| !kept_projects::is_unchanged(&dir(member), &control, project));
    if projects.is_empty() {
        return Ok(());
    }
    Err(MemberError::Invalid(format!(
        "this machine already runs {}: take it down first (hoist compose -p NAME down), and bring it up on the cluster",
        projects.join(", ")
    )))
}

fn word(availability: Availability) -> &'static str {
    match availability {
        Availability::Active => "active",
        Availability::Pause => "pause",
        Availability::Drain => "drain",
    }
}

/// Requests admission from one manager after the other, and from the leader once a manager names it.
async fn request_admission(
    managers: &[String],
    token: &JoinToken,
    request: JoinRequest,
) -> Result<Admission, MemberError> {
    let config = join_client_config(&token.fingerprint)?;
    let until = tokio::time::Instant::now() + MEMBERSHIP_TIMEOUT;
    let mut last = String::new();
    let mut round = managers.to_vec();
    loop {
        let mut next = Vec::new();
        for address in &round {
            let mut client = MembershipClient::new(DialTarget::Manager.channel(address, config.clone()));
            let status = match tokio::time::timeout_at(until, client.join(request.clone())).await {
                Ok(Ok(admission)) => return Ok(admission.into_inner()),
                Ok(Err(status)) => status,
                Err(_) => Status::deadline_exceeded("request timed out"),
            };
            let leader = status.metadata().get(hoist_manager::LEADER_ADDRESS_KEY).and_then(|value| value.to_str().ok());
            if let Some(leader) = leader {
                next.push(leader.to_owned());
            } else if matches!(status.code(), Code::PermissionDenied | Code::InvalidArgument | Code::FailedPrecondition)
            {
                return Err(MemberError::Refused(status.message().to_owned()));
            }
            last = format!("{address}: {}", reason(&status));
        }
        let named = !next.is_empty();
        round = if named { next } else { managers.to_vec() };
        let pause = Duration::from_millis(if named { 50 } else { 500 });
        if tokio::time::Instant::now() + pause >= until {
            return Err(MemberError::Refused(format!("no manager admitted this node ({last})")));
        }
        // A certificate that does not match the token will not match it later either.
        if last.contains("UnknownIssuer") {
            return Err(MemberError::Refused(format!(
                "the manager's certificate and the join token belong to different clusters ({last})"
            )));
        }
        tokio::time::sleep(pause).await;
    }
}

/// Returns the reason why a call has failed, including all causes.
fn reason(status: &Status) -> String {
    hoist_toolbox::with_causes(status.message().to_owned(), std::error::Error::source(status))
}

/// Leaves the cluster.
pub(super) async fn leave(supervisor: &mut Supervisor, force: bool) -> Result<(), MemberError> {
    let member = supervisor.member.clone();
    let now = member.now();
    let Some(place) = now.place.clone() else {
        // Without force, a node that could not start its part of the cluster cannot leave. With force its files are
        // deleted, even if its key is lost.
        match (now.locked || !now.error.is_empty(), force) {
            (true, true) => {}
            (true, false) if now.locked => return Err(MemberError::Locked),
            _ => return Err(MemberError::NotPart),
        }
        supervisor.stop_node().await;
        remove_cluster_data(&member).await?;
        hoist_agent::set_node_id(&member.inner.parts.data_root, &NodeId::random())?;
        supervisor.restart_node().await;
        return Ok(());
    };
    let mut last = false;
    if place.role == Role::Manager {
        let managers = now
            .control
            .as_ref()
            .map(|control| control.nodes().into_iter().filter(|node| node.spec.role == Role::Manager).count());
        last = managers.is_some_and(|count| count <= 1);
        if !force {
            return Err(MemberError::NeedsForce(refusal(&member, managers.unwrap_or_default())));
        }
    }

    // A copy would speak for its original.
    let accepted = tokio::time::timeout(ACCEPTANCE_TIMEOUT, place.remotes.accepted());
    if last || place.remotes.expelled().is_some() || accepted.await.is_err() {
        tracing::info!("leaving the cluster without notifying its managers");
    } else if place.role == Role::Manager {
        // Give up the vote while this manager still responds; otherwise its absence could cost the others their quorum.
        give_up_vote(&member).await;
    } else {
        let told = renew::call_leader(&place.remotes, Duration::from_secs(5), |mut client| async move {
            client.leave(LeaveRequest { force }).await
        });
        if let Err(status) = told.await {
            tracing::warn!("cannot notify the managers that this node is leaving: {}", status.message());
        }
    }
    supervisor.stop_node().await;

    if let Some(control) = now.control.as_ref().filter(|_| last && place.remotes.expelled().is_none()) {
        let saved = kept_projects::save(&dir(&member), control).await;
        if !matches!(saved, Ok(false)) {
            // After an error, it starts as the cluster's manager again.
            supervisor.restart_node().await;
            return saved.map(drop);
        }
    }

    remove_cluster_data(&member).await?;
    hoist_agent::set_node_id(&member.inner.parts.data_root, &NodeId::random())?;
    if place.remotes.is_duplicate() {
        hoist_agent::forget_former_ids(&member.inner.parts.data_root)?;
    }
    supervisor.restart_node().await;
    Ok(())
}

/// Gives up this manager's vote, and waits until the others have removed it.
async fn give_up_vote(member: &Member) {
    let Some(place) = member.now().place else { return };
    let told = renew::call_leader(&place.remotes, Duration::from_secs(5), |mut client| async move {
        client.leave(LeaveRequest { force: true }).await
    });
    if let Err(status) = told.await {
        tracing::warn!("cannot notify the managers that this node is leaving: {}", status.message());
        return;
    }
    let mut record = place.remotes.record.subscribe();
    let gone = record.wait_for(|record| record.as_ref().is_some_and(|record| record.raft.is_none()));
    let _ = tokio::time::timeout(Duration::from_secs(5), gone).await;
}

/// Returns the reason why a manager cannot simply leave, in Docker's words.
fn refusal(member: &Member, managers: usize) -> String {
    let mut text = "You are attempting to leave the swarm on a node that is participating as a manager. ".to_owned();
    if managers <= 1 {
        text.push_str(
            "Removing the last manager erases all current state of the swarm. Use `--force` to ignore this message. ",
        );
    } else {
        let reachable = member.control().map_or(0, |control| {
            control.nodes().iter().filter(|node| node.raft.as_ref().is_some_and(|raft| raft.reachable)).count()
        });
        if (reachable.saturating_sub(1)) * 2 <= managers.saturating_sub(1) {
            text.push_str(&format!(
                "Removing this node leaves {} managers out of {managers}. Without a Raft quorum your swarm will be inaccessible. ",
                reachable.saturating_sub(1)
            ));
        }
        text.push_str("The only way to restore a swarm that has lost consensus is to reinitialize it with `--force-new-cluster`. Use `--force` to suppress this message.");
    }
    text
}
