//! Carries the passes of a volume's move from its source straight to its target, over the cluster's port.
//!
//! A node only serves a pass that the leader has offered to the caller, and only once. The bytes are the plain body of an
//! HTTP/2 response, because messages inside a tunnel would each be copied several times.

use std::{
    io::{self, Read, Write},
    sync::{Arc, Mutex, PoisonError},
};

use axum::{
    Extension, Router,
    body::{Body, Bytes},
    extract::{Path, State},
    http::{Request, Response, StatusCode},
    routing::get,
};
use futures_util::{StreamExt, future::poll_fn};
use hoist_engine::Engine;
use hoist_link::{DialTarget, PeerInfo};
use hoist_proto::id::NodeId;
use hoist_toolbox::{blocking, chain};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{client::GrpcService, service::Routes};

use super::{Member, MemberError};

const PASSES_PATH: &str = "/hoist/passes";
const CHUNK_BYTES: usize = 256 << 10;
const MAX_QUEUED_CHUNKS: usize = 8;
const MAX_QUEUED_FRAMES: usize = 32;

/// One pass over one volume.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct VolumePass {
    pub move_id: String,
    pub volume: String,
    pub is_first: bool,
}

/// The node that has a volume.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PassSource {
    pub node: NodeId,
    pub address: String,
}

pub(crate) fn add_routes(routes: Routes, engine: Engine) -> Routes {
    let passes = Router::new()
        .route(PASSES_PATH, get(async || StatusCode::NO_CONTENT))
        .route(&format!("{PASSES_PATH}/{{move}}/{{volume}}"), get(serve))
        .with_state(engine);
    routes.into_axum_router().merge(passes).into()
}

async fn serve(
    State(engine): State<Engine>,
    Extension(peer): Extension<PeerInfo>,
    Path((move_id, volume)): Path<(String, String)>,
) -> Result<Body, StatusCode> {
    let caller = peer.identity.ok_or(StatusCode::FORBIDDEN)?.subject.node;
    let store = engine.volumes().clone();
    let (sender, receiver) = mpsc::channel(MAX_QUEUED_CHUNKS);
    let is_first = store.accept_offer(&move_id, &volume, &caller).ok_or(StatusCode::FORBIDDEN)?;

    // The body ends when the writer is dropped, so the next pass cannot begin before this one is noted.
    tokio::task::spawn_blocking(move || {
        let mut writer = ChunkWriter { sender, chunk: Chunk::new(Arc::default()) };
        if let Err(error) = store.send_pass(&move_id, &volume, is_first, &mut writer) {
            tracing::warn!(volume, error = chain(&error), "cannot send files");
            // The target may be gone.
            let _ = writer.sender.blocking_send(Err(io::Error::other(error)));
        }
    });
    Ok(Body::from_stream(ReceiverStream::new(receiver)))
}

type SpareBuffers = Arc<Mutex<Vec<Vec<u8>>>>;

/// A buffer that is used again once it has been sent. A new one would cost a page fault for every 4 KB.
struct Chunk {
    bytes: Vec<u8>,
    spare: SpareBuffers,
}

impl Chunk {
    fn new(spare: SpareBuffers) -> Self {
        let used = spare.lock().unwrap_or_else(PoisonError::into_inner).pop();
        Self { bytes: used.unwrap_or_else(|| Vec::with_capacity(CHUNK_BYTES)), spare }
    }
}

impl AsRef<[u8]> for Chunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        self.bytes.clear();
        self.spare.lock().unwrap_or_else(PoisonError::into_inner).push(std::mem::take(&mut self.bytes));
    }
}

struct ChunkWriter {
    sender: mpsc::Sender<io::Result<Bytes>>,
    chunk: Chunk,
}

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.chunk.bytes.len() == CHUNK_BYTES {
            self.flush()?;
        }

        let length = bytes.len().min(CHUNK_BYTES - self.chunk.bytes.len());
        self.chunk.bytes.extend_from_slice(&bytes[..length]);
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        let next = Chunk::new(self.chunk.spare.clone());
        let full = std::mem::replace(&mut self.chunk, next);
        self.sender.blocking_send(Ok(Bytes::from_owner(full))).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

struct FrameReader {
    receiver: mpsc::Receiver<io::Result<Bytes>>,
    frame: Bytes,
}

impl Read for FrameReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.frame.is_empty() {
            let Some(frame) = self.receiver.blocking_recv() else { return Ok(0) };
            self.frame = frame?;
        }

        let length = buffer.len().min(self.frame.len());
        buffer[..length].copy_from_slice(&self.frame.split_to(length));
        Ok(length)
    }
}

impl Member {
    async fn ask_source(&self, source: &PassSource, path: &str) -> Result<Response<Body>, MemberError> {
        let place = self.now().place.ok_or(MemberError::NotPart)?;
        let mut channel = place.link.bulk_channel(&source.address, DialTarget::Node(source.node.clone()));
        let unreachable = |error| MemberError::Refused(format!("cannot reach the source: {}", chain(&error)));

        let request = Request::get(path).body(tonic::body::Body::empty()).map_err(io::Error::other)?;
        poll_fn(|context| channel.poll_ready(context)).await.map_err(unreachable)?;
        Ok(channel.call(request).await.map_err(unreachable)?.map(Body::new))
    }

    /// Checks that this node can fetch passes from another one.
    ///
    /// # Errors
    /// Fails if that cannot be reached from here, or is older than 0.16.
    #[hoist_toolbox::boxed]
    pub async fn check_pass_source(&self, source: &PassSource) -> Result<(), MemberError> {
        match self.ask_source(source, PASSES_PATH).await?.status() {
            StatusCode::NO_CONTENT => Ok(()),
            _ => Err(MemberError::Refused("the source has an older version of Hoist".into())),
        }
    }

    /// Fetches a pass that its source offers to this node, and writes it to the disk. Returns its size.
    ///
    /// # Errors
    /// Fails if either node does, or the move is given up.
    #[hoist_toolbox::boxed]
    pub async fn fetch_pass(&self, source: &PassSource, pass: VolumePass) -> Result<u64, MemberError> {
        let VolumePass { move_id, volume, is_first } = pass;
        let response = self.ask_source(source, &format!("{PASSES_PATH}/{move_id}/{volume}")).await?;
        if response.status() != StatusCode::OK {
            return Err(MemberError::Refused(format!("the source does not offer volume {volume} to this node")));
        }

        let store = self.inner.parts.engine.volumes().clone();
        let fetched = store.begin_fetch(&move_id).map_err(io::Error::other)?;
        let (sender, receiver) = mpsc::channel(MAX_QUEUED_FRAMES);
        let forwarding = async {
            let mut frames = response.into_body().into_data_stream();
            while let Some(frame) = frames.next().await {
                let is_wanted = fetched.add(frame.as_ref().map_or(0, Bytes::len));
                if !is_wanted || sender.send(frame.map_err(io::Error::other)).await.is_err() {
                    break;
                }
            }
            drop(sender);
            std::future::pending().await
        };

        let receiving = blocking(move || {
            let mut reader = FrameReader { receiver, frame: Bytes::new() };
            store.receive_pass(&move_id, &volume, is_first, &mut reader).map_err(io::Error::other)?;
            // The source is ready for the next pass when its stream has ended.
            io::copy(&mut reader, &mut io::sink())
        });
        tokio::select! {
            received = receiving => received?,
            never = forwarding => never,
        };
        Ok(fetched.bytes())
    }
}
