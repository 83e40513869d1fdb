//! Runs a node's part of the cluster: starts it according to the node's files, and stops it in the right order.

use std::{path::PathBuf, sync::Arc};

use hoist_agent::{Agent, AgentConfig, Dispatchers, ImageNodes, NoDispatcher, NoImageNodes, SingleDispatcher};
use hoist_link::{LinkError, NodeCredentials, NodeLink, NodeListener};
use hoist_manager::{ClusterMembership, Manager, ManagerConfig, ManagerError, control::ControlApi};
use hoist_proto::{id::NodeId, spec::Role};
use hoist_raft::LogBootstrap;
use hoist_toolbox::supervise;
use tokio::sync::mpsc;
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::{service::Routes, transport::Server};
use tracing::Instrument;

use super::{
    JoinedCluster, Member, MemberError, MemberSnapshot, MembershipCommand, disk_age, file::NodeFile, generation,
    images::PeerImageSockets, kept_projects, moved, passes, remotes::Remotes, renew, repair, serve, tunnel,
};

/// A node's running manager, agent and port.
pub struct RunningNode {
    manager: Option<Manager>,
    agent: Agent,
    tasks: TaskTracker,
    cancel: CancellationToken,
}

/// Returns the directory of the cluster's files.
pub fn dir(member: &Member) -> PathBuf {
    member.inner.parts.data_root.join("cluster")
}

/// The files of the log and its key.
const RAFT_LOG_FILES: [&str; 3] = ["log.redb", "key", "log.redb.new"];

/// Removes the log, so that the node can start with that of another cluster, or without one.
pub fn remove_raft_log(member: &Member) -> Result<(), MemberError> {
    remove(&dir(member), &RAFT_LOG_FILES)
}

/// Moves an unusable log aside if other managers have a copy, so that this manager fetches it from them. Returns
/// whether the log was moved.
pub fn set_log_aside(member: &Member, why: &ManagerError) -> Result<bool, MemberError> {
    let dir = dir(member);
    let Some(file) = NodeFile::load(&dir)?.filter(|_| why.is_log_unusable()) else { return Ok(false) };
    if file.managers.iter().all(|manager| Some(manager.raft_id) == file.raft_id) {
        return Ok(false);
    }
    rename_log(&dir, "unusable")?;
    let remedy = format!(
        "{}; it was moved to log.redb.unusable, and the other managers send it again",
        hoist_toolbox::chain(why)
    );
    hoist_toolbox::damage::report(&dir.join(RAFT_LOG_FILES[0]), &remedy);
    Ok(true)
}

fn rename_log(dir: &std::path::Path, suffix: &str) -> Result<(), MemberError> {
    for name in ["log.redb", "key"].into_iter().filter(|name| dir.join(name).exists()) {
        fs_err::rename(dir.join(name), dir.join(format!("{name}.{suffix}")))?;
    }
    Ok(())
}

fn load_credentials(member: &Member) -> Result<NodeCredentials, MemberError> {
    let dir = dir(member);
    match NodeCredentials::load(&dir, |bytes| member.inner.lock.open_node(bytes)) {
        Ok(Some(credentials)) => Ok(credentials),
        Ok(None) => Err(MemberError::Damaged { path: dir.join("node.key"), reason: "it is missing".into() }),
        Err(LinkError::Credentials { path, reason }) => Err(MemberError::Damaged { path, reason }),
        Err(error) => Err(error.into()),
    }
}

/// Removes all data about the cluster.
#[hoist_toolbox::boxed]
pub async fn remove_cluster_data(member: &Member) -> Result<(), MemberError> {
    remove(&dir(member), &kept_projects::PENDING_FILES)?;
    remove(&dir(member), &[kept_projects::LIST_FILE])?;
    remove_membership(member).await
}

/// Removes the node's certificate and log.
async fn remove_membership(member: &Member) -> Result<(), MemberError> {
    let dir = dir(member);
    // Without the first of these files the node is not part of a cluster, even if others remain.
    remove(&dir, &["node.json", "node.key", "node.crt", "ca.crt", disk_age::DISK_AGE_FILE])?;
    remove(&dir, &RAFT_LOG_FILES)?;
    // This cluster's unlock key must not lock the keys of the next one.
    member.inner.lock.set_unlock_key(None);
    // The remaining nodes know this machine by the key of its tunnels, and would refuse another node with the same key.
    if let Err(error) = member.inner.parts.engine.networks().renew_node_key().await {
        tracing::warn!(%error, "cannot remove the encrypted tunnel to the former cluster");
    }
    Ok(hoist_agent::forget_cluster(&member.inner.parts.data_root)?)
}

fn remove(dir: &std::path::Path, names: &[&str]) -> Result<(), MemberError> {
    for name in names {
        match fs_err::remove_file(dir.join(name)) {
            Err(err) if err.kind() != std::io::ErrorKind::NotFound => return Err(err.into()),
            _ => {}
        }
    }
    match fs_err::File::open(dir) {
        Ok(dir) => Ok(dir.sync_all()?),
        Err(err) if err.kind() == std::io::ErrorKind::NotFound => Ok(()),
        Err(err) => Err(err.into()),
    }
}

/// The data with which a manager starts.
pub enum ManagerStartMode {
    /// The manager starts from its own log, or from the data that the leader sends.
    Log,
    /// The tables from a backup.
    Restored(Vec<u8>),
}

impl RunningNode {
    /// Starts the node in the role that its files define.
    #[hoist_toolbox::boxed]
    pub async fn start(
        member: &Member,
        wishes: mpsc::Sender<MembershipCommand>,
        with: ManagerStartMode,
    ) -> Result<(Self, MemberSnapshot), MemberError> {
        if let Some(tables) = kept_projects::pending(&dir(member))? {
            tracing::info!("leaving the cluster with the Compose projects of this machine");
            remove_membership(member).await?;
            return Self::start_standalone(member, Some(tables)).await;
        }

        match NodeFile::load(&dir(member))? {
            Some(file)
                if file.restoring && !matches!(with, ManagerStartMode::Restored(_)) && !repair::has_own_log(member) =>
            {
                tracing::warn!("the daemon was stopped while restoring a swarm: restore it again");
                remove_cluster_data(member).await?;
                Self::start_standalone(member, None).await
            }
            None => Self::start_standalone(member, None).await,
            Some(file) => Self::start_clustered(member, file, wishes, with).await,
        }
    }

    fn manager_config(
        member: &Member,
        node: &NodeId,
        cluster: Option<ClusterMembership>,
        log_key: Option<[u8; 32]>,
        restore: Option<Vec<u8>>,
    ) -> ManagerConfig {
        let parts = &member.inner.parts;
        ManagerConfig {
            dir: dir(member),
            node: node.clone(),
            hostname: parts.hostname.clone(),
            log_key,
            restore,
            clock: parts.clock.clone(),
            protocol: parts.protocol,
            images: parts.images.clone(),
            cluster,
        }
    }

    async fn agent(
        member: &Member,
        node: &NodeId,
        dispatchers: Arc<dyn Dispatchers>,
        images: Arc<dyn ImageNodes>,
    ) -> Agent {
        let parts = &member.inner.parts;
        Agent::start(AgentConfig {
            engine: parts.engine.clone(),
            proxy: parts.proxy.clone(),
            node: node.clone(),
            data_root: parts.data_root.clone(),
            clock: parts.clock.clone(),
            protocol: parts.protocol,
            dispatchers,
            images,
        })
        .await
    }

    /// Starts only the agent, which keeps the tasks running as it does while it reaches no manager.
    pub async fn start_offline(member: &Member, node: &NodeId) -> Self {
        member.inner.parts.engine.devices().share_gpus(false);
        let agent = Self::agent(member, node, Arc::new(NoDispatcher), Arc::new(NoImageNodes)).await;
        Self { manager: None, agent, tasks: TaskTracker::new(), cancel: CancellationToken::new() }
    }

    /// Starts a single-node cluster, in which manager and agent communicate within this process. `kept` are the tables
    /// with which its log begins, if the machine has just left a cluster.
    async fn start_standalone(member: &Member, kept: Option<Vec<u8>>) -> Result<(Self, MemberSnapshot), MemberError> {
        let node = hoist_agent::node_id(&member.inner.parts.data_root)?;
        // Containers can share GPUs, as in Docker, since no other users rely on exclusive access.
        member.inner.parts.engine.devices().share_gpus(true);

        let is_leaving = kept.is_some();
        let manager = Manager::start(Self::manager_config(member, &node, None, None, kept)).await?;
        if is_leaving {
            // The agent and clients come after this, so a crash before it loses no change.
            kept_projects::write_list(&dir(member), manager.control())?;
            remove(&dir(member), &kept_projects::PENDING_FILES)?;
        }

        let (cancel, tasks) = (CancellationToken::new(), TaskTracker::new());
        let (channel, connections) = hoist_link::pipe();
        let routes = Routes::new(manager.dispatcher().server());
        tasks.spawn(serve::until(Server::builder(), routes, connections, cancel.clone()));
        let agent = Self::agent(member, &node, Arc::new(SingleDispatcher(channel)), Arc::new(NoImageNodes)).await;
        let now = MemberSnapshot {
            node: Some(node),
            machine: Some(agent.machine()),
            control: Some(manager.control().clone()),
            leadership: Some(manager.leadership().clone()),
            ..MemberSnapshot::default()
        };
        Ok((Self { manager: Some(manager), agent, tasks, cancel }, now))
    }

    /// Starts a node of a cluster, as a worker or a manager.
    async fn start_clustered(
        member: &Member,
        mut file: NodeFile,
        wishes: mpsc::Sender<MembershipCommand>,
        with: ManagerStartMode,
    ) -> Result<(Self, MemberSnapshot), MemberError> {
        let dir = dir(member);
        member.inner.parts.engine.devices().share_gpus(false);
        let lock = &member.inner.lock;
        lock.check()?;
        if file.forcing {
            repair::certify_for_next_generation(member)?;
        }

        let credentials = load_credentials(member)?;
        let mut subject = credentials.identity().subject.clone();
        let node = subject.node.clone();
        hoist_agent::set_node_id(&member.inner.parts.data_root, &node)?;

        let link = NodeLink::new(credentials);
        if let Some(later) = file.generation.filter(|heard| *heard > subject.generation) {
            link.follow_generation(later);
            subject.role = Role::Worker;
            // It may have changes that the recovered cluster lacks.
            rename_log(&dir, "replaced")?;
        }
        if !file.had_address && moved::is_local(&file.advertise) {
            file.had_address = true;
            if let Err(error) = file.save(&dir) {
                tracing::warn!(%error, "cannot save the node's file");
            }
        }
        let advertise = moved::advertise(&file).unwrap_or_else(|| file.advertise.clone());
        if advertise != file.advertise {
            tracing::warn!("this machine no longer has the address {}: the node uses {advertise}", file.advertise);
        }
        let listen = moved::listen(&file, &advertise);
        let listener = NodeListener::bind(&listen).await;
        let (cancel, tasks) = (CancellationToken::new(), TaskTracker::new());
        let mut manager = None;
        if subject.role == Role::Manager {
            let has_log = dir.join(RAFT_LOG_FILES[0]).exists();
            let is_lost = file.raft_id.is_some() && !has_log && !matches!(with, ManagerStartMode::Restored(_));
            if is_lost {
                report_lost_log(&file, &node);
            }
            let raft_id = match file.raft_id.filter(|_| !is_lost) {
                Some(id) => id,
                // A manager without its log does not know how it has voted, so it must not vote again with the same ID.
                None => {
                    // A log from this node's earlier time as a manager is useless, because its ID has been removed from
                    // the cluster.
                    remove_raft_log(member)?;
                    let id = new_raft_id();
                    file.raft_id = Some(id);
                    file.save(&dir)?;
                    id
                }
            };
            let membership = ClusterMembership {
                link: link.clone(),
                begin: if file.forcing { LogBootstrap::Forced } else { LogBootstrap::Joining(raft_id) },
                managers: file.managers.iter().cloned().map(Into::into).collect(),
            };
            let restore = match with {
                ManagerStartMode::Restored(tables) => Some(tables),
                ManagerStartMode::Log => None,
            };
            let config = Self::manager_config(member, &node, Some(membership), lock.log_key()?, restore);
            let started = manager.insert(Manager::start(config).await?);

            // Both end here, since the running node writes its own copy of the file from now on.
            if std::mem::take(&mut file.restoring) {
                file.save(&dir)?;
            }
            if std::mem::take(&mut file.forcing) {
                started.control().drop_other_managers(&node, subject.generation).await?;
                file.managers.retain(|known| known.node == node.as_str());
                file.save(&dir)?;
            }
        } else {
            // A worker's key protects nothing else, so it is not locked.
            lock.change(None)?;
        }
        if subject.role != Role::Manager && file.raft_id.take().is_some() {
            file.save(&dir)?;
            remove_raft_log(member)?;
        }
        let routes = manager.as_ref().map_or_else(Routes::default, Manager::routes);
        let routes = routes.add_service(tunnel::TunnelService::new(member.clone(), cancel.clone()).server());
        let routes = passes::add_routes(routes, member.inner.parts.engine.clone());
        match listener {
            Ok(listener) => tasks.spawn(serve::port(listener, link.clone(), routes, cancel.clone())),
            Err(error) => {
                tracing::error!("other nodes cannot reach this node yet: {}", hoist_toolbox::chain(&error));
                tasks.spawn(serve::port_when_free(listen, link.clone(), routes, cancel.clone()))
            }
        };
        let watching = moved::watch(file.clone(), advertise.clone(), wishes.clone(), cancel.clone());
        tasks.spawn(watching.instrument(tracing::info_span!(parent: None, "loop", name = "address")));
        if let Some(control) = manager.as_ref().map(|manager| manager.control().clone()) {
            let (member, end) = (member.clone(), cancel.clone());
            tasks.spawn(async move {
                supervise("autolock", || member.inner.lock.follow(control.clone(), end.clone())).await
            });
        }
        let remotes =
            Arc::new(Remotes::new(link.clone(), dir.clone(), file.clone(), advertise.clone(), member.clone()));
        let images = Arc::new(PeerImageSockets::new(&member.inner.parts.run_root, link.clone(), cancel.clone()));
        let agent = Self::agent(member, &node, remotes.clone(), images.clone()).await;
        let control = manager.as_ref().map(|manager| manager.control().clone());
        let renewing = keep_identity(member.clone(), link.clone(), remotes.clone(), control, wishes, cancel.clone());
        tasks.spawn(renewing.instrument(tracing::info_span!(parent: None, "loop", name = "identity")));
        if let Some(raft_id) = file.raft_id {
            let registering =
                renew::keep_manager_registered(remotes.clone(), raft_id, advertise.clone(), cancel.clone());
            tasks.spawn(registering.instrument(tracing::info_span!(parent: None, "loop", name = "registration")));
        }
        let now = MemberSnapshot {
            node: Some(node),
            machine: Some(agent.machine()),
            control: manager.as_ref().map(|manager| manager.control().clone()),
            leadership: manager.as_ref().map(|manager| manager.leadership().clone()),
            place: Some(JoinedCluster { link, role: subject.role, address: advertise, remotes, images }),
            ..MemberSnapshot::default()
        };
        Ok((Self { manager, agent, tasks, cancel }, now))
    }

    /// See [`Agent::confirmation`].
    pub(super) fn confirmation(&self) -> CancellationToken {
        self.agent.confirmation()
    }

    /// Waits until the control plane fails permanently.
    #[hoist_toolbox::boxed]
    pub async fn failed(&mut self) -> ManagerError {
        match &mut self.manager {
            Some(manager) => manager.failed().await,
            None => std::future::pending().await,
        }
    }

    /// Stops all parts; containers continue to run.
    #[hoist_toolbox::boxed]
    pub async fn stop(self) {
        self.agent.stop().await;
        if let Some(manager) = self.manager {
            manager.stop().await;
        }
        self.cancel.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }
}

/// Runs the loops that keep the node's certificate, generation and disk age up to date, until cancelled.
async fn keep_identity(
    member: Member,
    link: NodeLink,
    remotes: Arc<Remotes>,
    manager: Option<ControlApi>,
    wishes: mpsc::Sender<MembershipCommand>,
    cancel: CancellationToken,
) {
    let clock = &member.inner.parts.clock;
    let renew = || {
        renew::run(
            member.clone(),
            link.clone(),
            remotes.clone(),
            dir(&member),
            clock.clone(),
            wishes.clone(),
            cancel.clone(),
        )
    };
    let follow = || generation::follow(link.clone(), remotes.clone(), manager.clone(), wishes.clone());

    tokio::select! {
        () = cancel.cancelled() => {}
        () = supervise("certificate", renew) => {}
        () = supervise("generation", follow) => {}
        () = supervise("disk age", || disk_age::count(&member, &remotes)) => {}
    }
}

/// Logs the consequences for a manager whose log is lost.
fn report_lost_log(file: &NodeFile, node: &NodeId) {
    if file.managers.iter().any(|manager| manager.node != node.as_str()) {
        tracing::warn!("this manager's log is missing: rejoining the managers and fetching the log from them");
    } else {
        tracing::error!(
            "the cluster's log is missing, and no other manager is known: leave the cluster (hoist swarm leave --force) \
             and restore a snapshot (hoist swarm snapshot restore)"
        );
    }
}

/// Returns a random ID for a new manager. It is never 1, the ID of a cluster's first manager.
pub fn new_raft_id() -> u64 {
    hoist_proto::id::number().max(2)
}
