//! Makes a node's API available to managers, over the cluster's port.

use std::{io, pin::Pin};

use futures_util::{Stream, StreamExt};
use hoist_link::{DialTarget, PeerInfo};
use hoist_proto::{
    id::NodeId,
    spec::{Node, Role},
    wire::{
        TunnelBytes,
        tunnel_client::TunnelClient,
        tunnel_server::{self, TunnelServer},
    },
};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Request, Response, Status, Streaming, transport::Channel};

use super::{Member, MemberError, NodeApiAccess};

/// The number of bytes that each direction buffers before the writer has to wait.
const TUNNEL_BUFFER_BYTES: usize = 256 << 10;
/// The maximum number of bytes in one message.
const TUNNEL_CHUNK_BYTES: usize = 64 << 10;
pub const MAX_MESSAGE: usize = 1 << 20;

/// The tunnel's gRPC service.
#[derive(Clone)]
pub struct TunnelService {
    member: Member,
    cancel: CancellationToken,
}

impl TunnelService {
    pub fn new(member: Member, cancel: CancellationToken) -> Self {
        Self { member, cancel }
    }

    pub fn server(self) -> TunnelServer<Self> {
        TunnelServer::new(self).max_decoding_message_size(MAX_MESSAGE)
    }

    /// Admits only managers. If this node is a manager too, it also checks that the caller still is one.
    fn admit(&self, peer: Option<&PeerInfo>) -> Result<(), Status> {
        let identity = peer.and_then(|peer| peer.identity.as_ref());
        let Some(identity) = identity.filter(|identity| identity.subject.role == Role::Manager) else {
            tracing::warn!(address = ?peer.and_then(|peer| peer.address), "refused a tunnel: the caller is not a manager");
            return Err(Status::permission_denied("only managers may use a node's API"));
        };
        let record: Option<Option<Node>> =
            self.member.control().map(|control| control.node(identity.subject.node.as_str()).ok());
        match record {
            Some(Some(node)) if node.manager => Ok(()),
            // A worker has no records of nodes, and a new manager does not have them yet.
            None => Ok(()),
            Some(_) if self.member.control().is_some_and(|control| control.nodes().is_empty()) => Ok(()),
            Some(_) => Err(Status::permission_denied("the caller is no longer a manager")),
        }
    }
}

#[hoist_toolbox::boxed]
impl tunnel_server::Tunnel for TunnelService {
    type OpenStream = Pin<Box<dyn Stream<Item = Result<TunnelBytes, Status>> + Send>>;
    type ImagesStream = Self::OpenStream;
    type QueueStream = Self::OpenStream;

    async fn images(&self, request: Request<Streaming<TunnelBytes>>) -> Result<Response<Self::ImagesStream>, Status> {
        let peer = request.extensions().get::<PeerInfo>();
        let identity = peer.and_then(|peer| peer.identity.as_ref());
        let Some(identity) = identity else {
            return Err(Status::permission_denied("only nodes of the cluster may fetch its images"));
        };
        // A worker has no records; a manager knows which nodes were removed.
        let known = self
            .member
            .control()
            .is_none_or(|control| control.nodes().is_empty() || control.node(identity.subject.node.as_str()).is_ok());
        if !known {
            return Err(Status::permission_denied("the caller is no longer a node of the cluster"));
        }
        let images = self.member.inner.parts.engine.images().clone();
        self.serve(NodeApiAccess::Images(images), request.into_inner())
    }

    async fn open(&self, request: Request<Streaming<TunnelBytes>>) -> Result<Response<Self::OpenStream>, Status> {
        self.admit(request.extensions().get::<PeerInfo>())?;
        self.serve(NodeApiAccess::All, request.into_inner())
    }

    async fn queue(&self, request: Request<Streaming<TunnelBytes>>) -> Result<Response<Self::QueueStream>, Status> {
        let control = self.member.control().ok_or_else(|| Status::unavailable("this node is not a manager"))?;
        let identity = request.extensions().get::<PeerInfo>().and_then(|peer| peer.identity.as_ref());
        let node = identity.and_then(|identity| control.node(identity.subject.node.as_str()).ok());
        let node = node.ok_or_else(|| Status::permission_denied("the caller is not a node of the cluster"))?;
        if !control.queue_spec().workers {
            return Err(Status::permission_denied(format!(
                "{} is a worker, and only managers give access to the queue. An admin can open it to workers: set workers: true in hoist queue rules",
                node.description.hostname
            )));
        }
        self.serve(NodeApiAccess::Queue(control), request.into_inner())
    }
}

impl TunnelService {
    /// Serves the bytes of one connection.
    fn serve(
        &self,
        access: NodeApiAccess,
        incoming: Streaming<TunnelBytes>,
    ) -> Result<Response<<Self as tunnel_server::Tunnel>::OpenStream>, Status> {
        let api = self.member.inner.api.get();
        let api = api.ok_or_else(|| Status::unavailable("the node's daemon is starting"))?;
        let (ours, theirs) = tokio::io::duplex(TUNNEL_BUFFER_BYTES);
        tokio::spawn(api.serve(access, theirs, self.cancel.clone()));
        let (reader, writer) = tokio::io::split(ours);
        let cancel = self.cancel.clone();
        tokio::spawn(async move {
            tokio::select! {
                () = cancel.cancelled() => {}
                () = copy_to_writer(incoming, writer) => {}
            }
        });
        Ok(Response::new(Box::pin(drain(reader).map(Ok))))
    }
}

/// Writes the contents of messages to a writer, until the stream ends or the writer is closed.
pub async fn copy_to_writer(mut from: Streaming<TunnelBytes>, mut to: impl tokio::io::AsyncWrite + Unpin) {
    while let Some(Ok(part)) = from.next().await {
        if to.write_all(&part.data).await.is_err() {
            return;
        }
    }
    let _ = to.shutdown().await;
}

/// Returns a reader's data as messages.
fn drain(mut from: impl tokio::io::AsyncRead + Unpin + Send + 'static) -> impl Stream<Item = TunnelBytes> + Send {
    async_stream::stream! {
        let mut buffer = vec![0; TUNNEL_CHUNK_BYTES];
        loop {
            match from.read(&mut buffer).await {
                Ok(0) | Err(_) => return,
                Ok(read) => yield TunnelBytes { data: buffer[..read].to_vec() },
            }
        }
    }
}

/// Returns a reader's data as the messages of a call that has not started yet.
pub fn outgoing(reader: impl tokio::io::AsyncRead + Unpin + Send + 'static) -> ReceiverStream<TunnelBytes> {
    let (sender, receiver) = mpsc::channel(4);
    tokio::spawn(async move {
        let mut parts = std::pin::pin!(drain(reader));
        while let Some(part) = parts.next().await {
            if sender.send(part).await.is_err() {
                return;
            }
        }
    });
    ReceiverStream::new(receiver)
}

/// Opens a tunnel with one of the service's calls.
async fn connect(
    channel: Channel,
    open: impl AsyncFnOnce(
        TunnelClient<Channel>,
        ReceiverStream<TunnelBytes>,
    ) -> Result<Response<Streaming<TunnelBytes>>, Status>,
) -> Result<DuplexStream, Status> {
    let (ours, theirs) = tokio::io::duplex(TUNNEL_BUFFER_BYTES);
    let (reader, writer) = tokio::io::split(theirs);
    let client = TunnelClient::new(channel).max_decoding_message_size(MAX_MESSAGE);
    let incoming = open(client, outgoing(reader)).await?;
    tokio::spawn(copy_to_writer(incoming.into_inner(), writer));
    Ok(ours)
}

impl Member {
    /// Opens a connection to another node's API.
    ///
    /// # Errors
    /// Fails if this node is not a manager, or the other one cannot be reached.
    #[hoist_toolbox::boxed]
    pub async fn tunnel(&self, node: &NodeId) -> Result<DuplexStream, MemberError> {
        let now = self.now();
        let place = now.place.ok_or(MemberError::NotPart)?;
        let control =
            now.control.ok_or_else(|| MemberError::Invalid("only managers can connect to other nodes".into()))?;
        let record = control.node(node.as_str())?;
        if record.address.is_empty() {
            return Err(MemberError::Invalid(format!("node {node} has no address")));
        }
        let channel = place.link.channel(&record.address, DialTarget::Node(record.id.clone()));
        connect(channel, async |mut client, bytes| client.open(bytes).await).await.map_err(|status| {
            let name =
                if record.description.hostname.is_empty() { node.to_string() } else { record.description.hostname };
            MemberError::Refused(format!("cannot reach node {name} ({}): {}", record.address, status.message()))
        })
    }

    /// Opens a connection to a manager's API for jobs, for users on this worker.
    ///
    /// # Errors
    /// Fails if the queue's rules do not allow requests from workers, or no manager can be reached.
    #[hoist_toolbox::boxed]
    pub async fn queue_tunnel(&self) -> Result<DuplexStream, MemberError> {
        let place = self.now().place.ok_or(MemberError::NotPart)?;
        let mut refusals = Vec::new();
        for manager in place.remotes.managers() {
            let Ok(node) = manager.node_id.parse() else { continue };
            let channel = place.link.channel(&manager.address, DialTarget::Node(node));
            match connect(channel, async |mut client, bytes| client.queue(bytes).await).await {
                Ok(stream) => return Ok(stream),
                Err(status) if status.code() == Code::PermissionDenied => {
                    return Err(MemberError::Refused(status.message().to_owned()));
                }
                Err(status) => refusals.push(format!("{}: {}", manager.address, status.message())),
            }
        }
        Err(MemberError::Refused(format!("cannot reach any manager: {}", refusals.join("; "))))
    }
}

impl From<MemberError> for io::Error {
    fn from(error: MemberError) -> Self {
        Self::other(error.to_string())
    }
}
