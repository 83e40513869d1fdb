//! Communicates with the agents: tracks which nodes are connected, sends their assignments, and records task statuses.
//!
//! A node is ready while it has a session that sends heartbeats; one that misses three is down, and one whose machine
//! does not even answer a connection is down sooner. A node's assignments follow from the store; an agent first gets all of them and then the differences.

mod assignments;
mod attach;
mod blobs;
mod disk_age;
mod holders;
pub(crate) mod orphans;
mod probe;
mod registration;
mod restarts;
mod router;
mod running_machines;
mod session;
mod session_message;
mod status;
mod task_images;
mod topology;
mod withdrawal;

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures_util::{Stream, StreamExt};
use hoist_proto::{
    id::{NodeId, SessionId},
    protocol::Protocol,
    spec::ProjectEvent,
    wire::{
        AssignmentsMessage, AssignmentsRequest, AttachRequest, AttachResponse, ConfirmAssignmentsRequest,
        ConfirmAssignmentsResponse, ConfirmDeletionRequest, ConfirmDeletionResponse, DetachRequest, DetachResponse,
        FindBlobRequest, FindBlobResponse, FindImageRequest, FindImageResponse, FindNetworkRequest,
        FindNetworkResponse, FindSuccessorRequest, FindSuccessorResponse, FindVolumeRequest, FindVolumeResponse,
        HeartbeatRequest, HeartbeatResponse, KeepAttachmentsRequest, KeepAttachmentsResponse, ListInUseRequest,
        ListInUseResponse, ProgressReport, ProgressSummary, RelayImageRequest, RelayImageResponse, ReportBlobsRequest,
        ReportBlobsResponse, ReportClaimsRequest, ReportClaimsResponse, ReportInventoryRequest,
        ReportInventoryResponse, ReportProxyRequest, ReportProxyResponse, RoutesMessage, SessionMessage,
        SessionRequest, UpdateTaskStatusRequest, UpdateTaskStatusResponse, WaitForWithdrawalRequest,
        WaitForWithdrawalResponse, WatchRoutesRequest,
        dispatcher_server::{self, DispatcherServer},
    },
};
use hoist_store::{Store, StoreError};
use hoist_toolbox::json;
use tokio::{sync::mpsc, time::Instant};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use crate::{
    ProgressBroadcaster, ProgressEvent, caller, claims,
    deletion_orders::DeletionOrders,
    device_use::DeviceUsageTracker,
    leader::Leadership,
    placement::inventory::{self, InventoryOccasion},
    routes::{self, RouteHub},
    tasks::{SlotContainer, SlotHolders, node_name},
};
use registration::NodeRegistration;
use session::AgentSession;
pub(crate) use task_images::ClusterImages;

/// A node that misses this many heartbeats is down.
const MAX_MISSED_HEARTBEATS: u32 = 3;
/// The shortest time between two heartbeats.
const MIN_HEARTBEAT_PERIOD: Duration = Duration::from_millis(100);
/// The time between heartbeats in a small cluster: short, so that a node that is gone is soon replaced.
const SMALL_CLUSTER_HEARTBEAT: Duration = Duration::from_secs(1);
/// The time between heartbeats on a standalone node, where failure detection is not urgent.
const STANDALONE_HEARTBEAT: Duration = Duration::from_secs(2);
/// In a large cluster the heartbeat period grows by this much for each node, to limit the load on the managers.
const HEARTBEAT_INCREASE_PER_NODE: Duration = Duration::from_millis(5);

type GrpcResult<T> = Result<Response<T>, Status>;
type GrpcMessageStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// The dispatcher. Clones share the same state.
#[derive(Debug, Clone)]
pub struct Dispatcher {
    pub(crate) inner: Arc<DispatcherInner>,
}

#[derive(Debug)]
pub(crate) struct DispatcherInner {
    pub(crate) store: Store,
    progress: ProgressBroadcaster,
    routes: RouteHub,
    deletions: DeletionOrders,
    uses: DeviceUsageTracker,
    blobs: Mutex<blobs::BlobLocations>,
    images: ClusterImages,
    sessions: Mutex<BTreeMap<SessionId, AgentSession>>,
    /// What the nodes have reported last to this leader.
    disk_ages: Mutex<BTreeMap<NodeId, u64>>,
    /// Nodes that have contacted this manager although they are recorded as late or down.
    returned: Mutex<BTreeSet<NodeId>>,
    /// In a simulation, the nodes whose machines do not answer.
    lost: Mutex<BTreeSet<NodeId>>,
    changed: tokio::sync::Notify,
    router: router::CommitRouter,
    leadership: Leadership,
    callers: CallerPolicy,
}

/// Which callers may act as a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallerPolicy {
    /// Any caller, because requests can only come from inside this process.
    Own,
    /// Callers that present the node's certificate.
    Certified,
}

impl Dispatcher {
    pub(crate) fn new(
        store: Store,
        progress: ProgressBroadcaster,
        routes: RouteHub,
        deletions: DeletionOrders,
        images: ClusterImages,
        leadership: Leadership,
        callers: CallerPolicy,
    ) -> Self {
        let (sessions, changed, router) =
            (Mutex::default(), tokio::sync::Notify::new(), router::CommitRouter::default());
        Self {
            inner: Arc::new(DispatcherInner {
                store,
                progress,
                routes,
                deletions,
                uses: DeviceUsageTracker::default(),
                blobs: Mutex::default(),
                images,
                sessions,
                disk_ages: Mutex::default(),
                returned: Mutex::default(),
                lost: Mutex::default(),
                changed,
                router,
                leadership,
                callers,
            }),
        }
    }

    /// Sets the nodes whose machines do not respond. Used by simulations, which have no real machines to probe.
    pub fn simulate_lost(&self, nodes: BTreeSet<NodeId>) {
        *self.inner.lost.lock().unwrap_or_else(PoisonError::into_inner) = nodes;
    }

    /// Returns what the agents report about the tasks' devices.
    pub(crate) fn device_usage(&self) -> DeviceUsageTracker {
        self.inner.uses.clone()
    }

    /// Returns the configured time between heartbeats.
    fn period(&self) -> Duration {
        let set = self.inner.store.view(|tables| tables.cluster().map(|cluster| cluster.spec.heartbeat));
        set.unwrap_or(Duration::from_secs(5)).max(MIN_HEARTBEAT_PERIOD)
    }

    /// Returns the heartbeat period that is sent to agents: the configured one, or a shorter one in a small cluster.
    fn effective_heartbeat_period(&self) -> Duration {
        let nodes = self.inner.store.view(|tables| tables.nodes().len());
        let nodes = u32::try_from(nodes).unwrap_or(u32::MAX);
        let least = if nodes > 1 { SMALL_CLUSTER_HEARTBEAT } else { STANDALONE_HEARTBEAT };
        self.period().min(least.max(HEARTBEAT_INCREASE_PER_NODE.saturating_mul(nodes)))
    }

    /// Returns how long a node may be silent before it has missed a heartbeat.
    fn late_after(&self) -> Duration {
        self.effective_heartbeat_period() * 2 + SMALL_CLUSTER_HEARTBEAT / 2
    }

    /// Returns how long a node may be silent before it is down.
    fn down_after(&self) -> Duration {
        self.period() * MAX_MISSED_HEARTBEATS
    }

    /// Checks that the caller is the given node.
    fn must_be<T>(&self, request: &Request<T>, node: &NodeId) -> Result<(), Status> {
        if self.inner.callers == CallerPolicy::Own {
            return Ok(());
        }
        let identity = caller::node(request)?;
        if identity.subject.node == *node {
            return Ok(());
        }
        tracing::warn!(node = %identity.subject.node, "request refused: the certificate does not belong to node {node}");
        Err(Status::permission_denied(format!("the certificate belongs to node {}", identity.subject.node)))
    }

    /// Returns the session that a request names, after checking that it is the caller's.
    fn session_of<T>(&self, request: &Request<T>, id: &str) -> Result<(SessionId, NodeId), Status> {
        self.inner.leadership.require()?;
        let (session, node) = self.touch(id)?;
        self.must_be(request, &node)?;
        Ok((session, node))
    }

    /// Notifies the streams of commits; runs until cancelled.
    pub(crate) async fn route(&self, cancel: CancellationToken) {
        let DispatcherInner { store, router, routes, .. } = &*self.inner;
        tokio::join!(router.run(store.clone(), cancel.clone()), routes.run(store, cancel));

        // By the next term, the reports of nodes that are down by then would be outdated.
        self.inner.images.catalog.lock().retain(|_| false);
    }

    /// Returns the gRPC service, for use on any transport.
    pub fn server(&self) -> DispatcherServer<Dispatcher> {
        DispatcherServer::new(self.clone()).max_decoding_message_size(64 << 20)
    }

    fn blobs(&self) -> std::sync::MutexGuard<'_, blobs::BlobLocations> {
        self.inner.blobs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn sessions(&self) -> std::sync::MutexGuard<'_, BTreeMap<SessionId, AgentSession>> {
        self.inner.sessions.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a session's id and node, and extends its deadline.
    fn touch(&self, id: &str) -> Result<(SessionId, NodeId), Status> {
        let unknown = || Status::not_found("no such session: register again");
        let id: SessionId = id.parse().map_err(|_| unknown())?;
        let (bound, late_after) = (self.down_after(), self.late_after());
        let mut sessions = self.sessions();
        let session = sessions.get_mut(&id).ok_or_else(unknown)?;
        let now = Instant::now();
        (session.deadline, session.late) = (now + bound, Some(now + late_after));
        Ok((id, session.node.clone()))
    }
}

#[hoist_toolbox::boxed]
impl dispatcher_server::Dispatcher for Dispatcher {
    type SessionStream = GrpcMessageStream<SessionMessage>;
    type AssignmentsStream = GrpcMessageStream<AssignmentsMessage>;
    type WatchRoutesStream = GrpcMessageStream<RoutesMessage>;

    async fn session(&self, request: Request<SessionRequest>) -> GrpcResult<Self::SessionStream> {
        let leads = self.inner.leadership.require()?;
        let node: NodeId =
            request.get_ref().node_id.parse().map_err(|err| Status::invalid_argument(format!("{err}")))?;
        self.must_be(&request, &node)?;
        let (id, closed) = self.open_session(&node, NodeRegistration::decode(request.into_inner())?).await?;
        let dispatcher = self.clone();
        Ok(Response::new(Box::pin(async_stream::stream! {
            // Dropping the stream, when the agent goes away, ends the session.
            let guard = session::SessionGuard { dispatcher, session: id };
            let store = &guard.dispatcher.inner.store;
            let mail = guard.dispatcher.inner.router.open(&node);
            let mut told = store.view(|tables| session_message::build_message(tables, &node, &guard.session));
            yield Ok(told.clone());
            loop {
                tokio::select! {
                    biased;
                    () = leads.cancelled() => break,
                    () = closed.cancelled() => break,
                    news = mail.next() => if !news.session { continue },
                }
                let now = store.view(|tables| session_message::build_message(tables, &node, &guard.session));
                if now != told {
                    told = now;
                    yield Ok(told.clone());
                }
            }
        })))
    }

    async fn heartbeat(&self, request: Request<HeartbeatRequest>) -> GrpcResult<HeartbeatResponse> {
        let (_, node) = self.session_of(&request, &request.get_ref().session_id)?;
        self.schedule_mark_ready(&node);
        if !request.get_ref().may_run_unknown_tasks {
            status::note_only_known_tasks(&self.inner.store, &node).await;
        }
        self.disk_ages().insert(node, request.get_ref().disk_age);
        self.inner.uses.record_report(&request.get_ref().uses, tokio::time::Instant::now());
        Ok(Response::new(HeartbeatResponse { period_millis: self.effective_heartbeat_period().as_millis() as u64 }))
    }

    async fn assignments(&self, request: Request<AssignmentsRequest>) -> GrpcResult<Self::AssignmentsStream> {
        let leads = self.inner.leadership.require()?;
        let (_, node) = self.session_of(&request, &request.get_ref().session_id)?;
        let (sender, receiver) = mpsc::channel(8);
        let mail = self.inner.router.open(&node);
        let feed = assignments::feed(self.inner.store.clone(), node.clone(), mail, sender, leads);
        let (router, confirms) = (self.inner.router.clone(), request.get_ref().confirms);
        // The feed is part of the stream, so that both end together.
        let messages = tokio_stream::wrappers::ReceiverStream::new(receiver);
        Ok(Response::new(Box::pin(async_stream::stream! {
            let mut messages = messages;
            tokio::pin!(feed);
            loop {
                tokio::select! {
                    biased;
                    () = &mut feed => break,
                    message = messages.next() => match message {
                        Some(message) => {
                            // An older agent cannot confirm tickets, so sending the message counts as the confirmation.
                            if let Some(ticket) = message.ticket.filter(|_| !confirms) {
                                router.confirm(&node, ticket);
                            }
                            yield Ok(message);
                        }
                        None => break,
                    },
                }
            }
            while let Some(message) = messages.next().await {
                yield Ok(message);
            }
        })))
    }

    async fn confirm_assignments(
        &self,
        request: Request<ConfirmAssignmentsRequest>,
    ) -> GrpcResult<ConfirmAssignmentsResponse> {
        let (_, node) = self.session_of(&request, &request.get_ref().session_id)?;
        self.inner.router.confirm(&node, request.get_ref().ticket);
        Ok(Response::new(ConfirmAssignmentsResponse {}))
    }

    async fn wait_for_withdrawal(
        &self,
        request: Request<WaitForWithdrawalRequest>,
    ) -> GrpcResult<WaitForWithdrawalResponse> {
        self.session_of(&request, &request.get_ref().session_id)?;
        let task = request.get_ref().task_id.parse().map_err(|error| Status::invalid_argument(format!("{error}")))?;
        withdrawal::wait(&self.inner.store, &self.inner.router, &task).await;
        if let Some(timeout) = self.inner.store.view(|tables| tables.tasks().get(&task)?.spec.request_drain_timeout()) {
            self.inner.routes.drain(&self.inner.store, &task, timeout).await;
        }
        // If this manager has lost its leadership meanwhile, the agent has to ask the next leader.
        self.inner.leadership.require()?;
        Ok(Response::new(WaitForWithdrawalResponse {}))
    }

    async fn confirm_deletion(&self, request: Request<ConfirmDeletionRequest>) -> GrpcResult<ConfirmDeletionResponse> {
        self.session_of(&request, &request.get_ref().session_id)?;
        let is_ordered = self.inner.deletions.is_ordered(&request.get_ref().record_id);
        Ok(Response::new(ConfirmDeletionResponse { is_ordered }))
    }

    async fn find_successor(&self, request: Request<FindSuccessorRequest>) -> GrpcResult<FindSuccessorResponse> {
        let asked = request.get_ref();
        let (_, node) = self.session_of(&request, &asked.session_id)?;
        let service = asked.service_id.parse().map_err(|error| Status::invalid_argument(format!("{error}")))?;
        let container =
            SlotContainer { id: &asked.container_id, name: &asked.container_name, node: &node, slot: asked.slot };

        let answer = self.inner.store.view(|tables| {
            let holders = SlotHolders::of(tables, &service);
            let successor = holders.successor_of(container).map(|task| match &task.node {
                Some(node) => format!("{} on node {}", task.name, node_name(tables, node)),
                None => "a task that is waiting for a node".to_owned(),
            });
            FindSuccessorResponse { successor, is_rolled_back: holders.is_rolled_back(container.id) }
        });
        Ok(Response::new(answer))
    }

    async fn update_task_status(
        &self,
        request: Request<UpdateTaskStatusRequest>,
    ) -> GrpcResult<UpdateTaskStatusResponse> {
        let (_, node) = self.session_of(&request, &request.get_ref().session_id)?;
        let request = request.into_inner();
        let updates = status::decode(request.updates)?;
        status::write(&self.inner.store, &node, updates).await.map_err(unavailable)?;
        Ok(Response::new(UpdateTaskStatusResponse {}))
    }

    async fn find_network(&self, request: Request<FindNetworkRequest>) -> GrpcResult<FindNetworkResponse> {
        self.session_of(&request, &request.get_ref().session_id)?;
        let network = attach::find_allocated(&self.inner.store, &request.get_ref().name).await?;
        Ok(Response::new(FindNetworkResponse { network: network.as_ref().map(json).unwrap_or_default() }))
    }

    async fn attach(&self, request: Request<AttachRequest>) -> GrpcResult<AttachResponse> {
        let (_, node) = self.session_of(&request, &request.get_ref().session_id)?;
        let addresses = attach::attach(&self.inner.store, &node, request.into_inner()).await?;
        Ok(Response::new(AttachResponse { addresses: addresses.iter().map(ToString::to_string).collect() }))
    }

    async fn detach(&self, request: Request<DetachRequest>) -> GrpcResult<DetachResponse> {
        let (_, node) = self.session_of(&request, &request.get_ref().session_id)?;
        let DetachRequest { container, network, .. } = request.get_ref();
        attach::detach(&self.inner.store, &node, container, network).await.map_err(unavailable)?;
        Ok(Response::new(DetachResponse {}))
    }

    async fn keep_attachments(&self, request: Request<KeepAttachmentsRequest>) -> GrpcResult<KeepAttachmentsResponse> {
        let (_, node) = self.session_of(&request, &request.get_ref().session_id)?;
        attach::retain_attachments(&self.inner.store, &node, &request.get_ref().containers)
            .await
            .map_err(unavailable)?;
        Ok(Response::new(KeepAttachmentsResponse {}))
    }

    async fn find_image(&self, request: Request<FindImageRequest>) -> GrpcResult<FindImageResponse> {
        let (_, node) = self.session_of(&request, &request.get_ref().session_id)?;
        Ok(Response::new(self.inner.store.view(|tables| self.locate_image(tables, &node, request.get_ref()))))
    }

    async fn relay_image(&self, request: Request<RelayImageRequest>) -> GrpcResult<RelayImageResponse> {
        let (_, node) = self.session_of(&request, &request.get_ref().session_id)?;
        self.relay(&node, request.into_inner()).await.map(Response::new)
    }

    async fn find_blob(&self, request: Request<FindBlobRequest>) -> GrpcResult<FindBlobResponse> {
        let (_, reader) = self.session_of(&request, &request.get_ref().session_id)?;
        Ok(Response::new(self.inner.store.view(|tables| {
            let is_up = |node: &NodeId| holders::address(tables, node).is_some();
            let chosen = self.blobs().choose(&reader, request.get_ref(), is_up);
            let is_complete = chosen.as_ref().is_some_and(|(_, is_complete)| *is_complete);
            FindBlobResponse { source: chosen.and_then(|(node, _)| holders::address(tables, &node)), is_complete }
        })))
    }

    async fn report_blobs(&self, request: Request<ReportBlobsRequest>) -> GrpcResult<ReportBlobsResponse> {
        let (_, node) = self.session_of(&request, &request.get_ref().session_id)?;
        self.note_images(&node, &request.get_ref().images);
        self.blobs().report(&node, request.into_inner());
        self.inner.store.view(|tables| self.blobs().retain(|node| tables.nodes().get(node).is_some()));
        Ok(Response::new(ReportBlobsResponse {}))
    }

    async fn watch_routes(&self, request: Request<WatchRoutesRequest>) -> GrpcResult<Self::WatchRoutesStream> {
        let leads = self.inner.leadership.require()?;
        let (_, node) = self.session_of(&request, &request.get_ref().session_id)?;
        let protocol = self
            .inner
            .store
            .view(|tables| tables.nodes().get(&node).map_or(Protocol::OLDEST, |node| node.description.protocol));

        let snapshots = tokio_stream::wrappers::WatchStream::new(self.inner.routes.snapshots());
        let messages = snapshots.filter_map(move |snapshot| {
            std::future::ready(
                snapshot.map(|now| Ok(RoutesMessage { table: json(&*routes::table_for(&now.table, protocol)) })),
            )
        });
        Ok(Response::new(Box::pin(messages.take_until(leads.cancelled_owned()))))
    }

    async fn report_proxy(&self, request: Request<ReportProxyRequest>) -> GrpcResult<ReportProxyResponse> {
        let (_, node) = self.session_of(&request, &request.get_ref().session_id)?;
        let report =
            json::from_slice(&request.get_ref().report).map_err(|error| Status::invalid_argument(error.to_string()))?;
        self.inner.routes.report(node, report);
        Ok(Response::new(ReportProxyResponse {}))
    }

    async fn report_inventory(&self, request: Request<ReportInventoryRequest>) -> GrpcResult<ReportInventoryResponse> {
        let (_, node) = self.session_of(&request, &request.get_ref().session_id)?;
        let found =
            request.into_inner().inventory.ok_or_else(|| Status::invalid_argument("the inventory is missing"))?;
        let write =
            self.inner.store.update(|tx| registration::write_inventory(tx, &node, found, InventoryOccasion::Change));
        write.await.map_err(unavailable)?;
        Ok(Response::new(ReportInventoryResponse {}))
    }

    async fn report_claims(&self, request: Request<ReportClaimsRequest>) -> GrpcResult<ReportClaimsResponse> {
        let (_, node) = self.session_of(&request, &request.get_ref().session_id)?;
        if self.inner.store.view(|tables| tables.protocol() < Protocol::CLAIMS) {
            return Err(Status::unimplemented("a manager runs an older version, which cannot store claims"));
        }

        let report = json::from_slice(&request.get_ref().report);
        let report = report.map_err(|error| Status::invalid_argument(error.to_string()))?;
        let write = self.inner.store.update(|tx| claims::record::write_report(tx, &node, report));
        let removed_services = write.await.map_err(unavailable)?.iter().map(ToString::to_string).collect();
        Ok(Response::new(ReportClaimsResponse { removed_services }))
    }

    async fn find_volume(&self, request: Request<FindVolumeRequest>) -> GrpcResult<FindVolumeResponse> {
        let (_, node) = self.session_of(&request, &request.get_ref().session_id)?;
        let name = &request.get_ref().name;
        Ok(Response::new(self.inner.store.view(|tables| {
            let others = inventory::holders(tables, name).filter(|other| **other != node);
            let lost_with = claims::lost_volume(tables, name).map(|lost| lost.node_name).unwrap_or_default();
            FindVolumeResponse { nodes: others.map(|other| node_name(tables, other)).collect(), lost_with }
        })))
    }

    async fn list_in_use(&self, request: Request<ListInUseRequest>) -> GrpcResult<ListInUseResponse> {
        self.session_of(&request, &request.get_ref().session_id)?;
        Ok(Response::new(ListInUseResponse { in_use: json(&self.in_use()) }))
    }

    async fn progress(&self, request: Request<Streaming<ProgressReport>>) -> GrpcResult<ProgressSummary> {
        // All reports on a stream come from one caller, and each names its session.
        let caller = match self.inner.callers {
            CallerPolicy::Own => None,
            CallerPolicy::Certified => Some(caller::node(&request)?.subject.node),
        };
        let mut reports = request.into_inner();
        while let Some(report) = reports.next().await {
            let report = report?;
            self.inner.leadership.require()?;
            let (_, node) = self.touch(&report.session_id)?;
            if caller.as_ref().is_some_and(|caller| *caller != node) {
                return Err(Status::permission_denied("the session belongs to another node"));
            }
            let Ok(event) = json::from_slice::<ProjectEvent>(&report.event) else {
                // A newer agent may report things that this version does not know.
                continue;
            };
            self.inner.progress.publish(ProgressEvent { node, task: report.task_id.parse().ok(), event });
        }
        Ok(Response::new(ProgressSummary {}))
    }
}

fn json(value: &impl serde::Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("records have string keys and writing to memory cannot fail")
}

fn unavailable(error: StoreError) -> Status {
    Status::unavailable(format!("cannot write: {error}"))
}
