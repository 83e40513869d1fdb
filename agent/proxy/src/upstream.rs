//! One port of one task, and the connections to it.

use std::{
    collections::VecDeque,
    error::Error,
    io::{self, ErrorKind},
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{
            AtomicBool, AtomicUsize,
            Ordering::{Relaxed, SeqCst},
        },
    },
    time::{Duration, Instant},
};

use hoist_proto::id::NodeId;
use http::{Request, Response};
use hyper::body::Incoming;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::{
    lock::lock,
    transport::{RequestSender, Transport},
    upload::RequestBody,
    workers::{self, MAX_WORKERS},
};

/// How long other tasks are preferred to one that has refused a connection.
const AVOIDED_FOR: Duration = Duration::from_secs(5);
/// Shorter than the time after which common servers close a connection: a POST that meets that is lost.
const REUSED_FOR: Duration = Duration::from_millis(1500);
/// A server that closes each connection after one response without saying so, like uWSGI, has done it by then.
const CLOSED_WITHIN: Duration = Duration::from_millis(500);

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct TaskAddress {
    pub id: String,
    pub node: NodeId,
    pub address: SocketAddr,
}

#[derive(Debug)]
pub(crate) struct Upstream {
    pub task: TaskAddress,
    open: AtomicUsize,
    is_draining: AtomicBool,
    /// Whether the last request on a reused connection was answered.
    keeps_connections: AtomicBool,
    /// Cancelled when requests wait for the task's successor, which may be waiting for the task's streams to end.
    pub in_the_way: CancellationToken,
    idle: [IdleConnections; MAX_WORKERS],
    reachability: Mutex<Reachability>,
    news: Arc<Notify>,
}

/// Those of one worker, the most recently used last. The alignment keeps workers from writing to one cache line.
#[derive(Debug, Default)]
#[repr(align(64))]
struct IdleConnections(Mutex<VecDeque<(Instant, RequestSender)>>);

#[derive(Debug, Default)]
struct Reachability {
    refused_at: Option<Instant>,
    node_is_down: CancellationToken,
}

/// Which idle connections a request may take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reuse {
    Any,
    /// For a request that cannot be repeated: only those that the server has shown to keep open.
    Proven,
    None,
}

/// Why a task has not answered.
pub(crate) enum AttemptError {
    NotSent(Box<Request<RequestBody>>, io::Error),
    /// The request has met a connection that the server was closing.
    Dropped(hyper::Error),
    Failed(hyper::Error),
}

impl Upstream {
    pub fn new(task: TaskAddress, news: Arc<Notify>) -> Self {
        Self {
            task,
            open: AtomicUsize::new(0),
            is_draining: AtomicBool::new(false),
            keeps_connections: AtomicBool::new(false),
            in_the_way: CancellationToken::new(),
            idle: Default::default(),
            reachability: Mutex::default(),
            news,
        }
    }

    pub fn open_requests(&self) -> usize {
        self.open.load(SeqCst)
    }

    pub fn is_avoided(&self) -> bool {
        lock(&self.reachability).refused_at.is_some_and(|at| at.elapsed() < AVOIDED_FOR)
    }

    pub fn begin_draining(&self) {
        self.is_draining.store(true, SeqCst);
    }

    pub fn set_node_down(&self, is_down: bool) {
        let token = &mut lock(&self.reachability).node_is_down;
        if is_down {
            token.cancel();
        } else if token.is_cancelled() {
            *token = CancellationToken::new();
        }
    }

    pub fn close_idle_connections(&self) {
        for idle in &self.idle {
            lock(&idle.0).retain(|(since, _)| since.elapsed() < REUSED_FOR);
        }
    }

    pub fn lease(self: &Arc<Self>) -> Lease {
        self.open.fetch_add(1, SeqCst);
        Lease { upstream: self.clone(), connection: None }
    }

    fn take_idle(&self, reuse: Reuse) -> Option<RequestSender> {
        let mut idle = lock(&self.idle[workers::current()].0);
        loop {
            let (since, sender) = match reuse {
                Reuse::None => return None,
                Reuse::Proven if !self.keeps_connections.load(Relaxed) => {
                    idle.front().filter(|(since, _)| since.elapsed() > CLOSED_WITHIN)?;
                    idle.pop_front()?
                }
                Reuse::Any | Reuse::Proven => idle.pop_back()?,
            };
            if sender.is_ready() && since.elapsed() < REUSED_FOR {
                return Some(sender);
            }
        }
    }

    fn keep_idle(&self, sender: RequestSender) {
        lock(&self.idle[workers::current()].0).push_back((Instant::now(), sender));
    }

    async fn connect(&self, transport: &Transport) -> io::Result<RequestSender> {
        let node_is_down = lock(&self.reachability).node_is_down.clone();
        // The handshakes would otherwise add kilobytes to the future of every request.
        let connected = Box::pin(transport.connect(self.task.address, node_is_down)).await;

        lock(&self.reachability).refused_at = connected.is_err().then(Instant::now);
        connected
    }
}

/// A request's place at a task.
#[derive(Debug)]
pub(crate) struct Lease {
    pub upstream: Arc<Upstream>,
    connection: Option<RequestSender>,
}

impl Lease {
    pub async fn send(
        &mut self,
        request: Box<Request<RequestBody>>,
        transport: &Transport,
        reuse: Reuse,
    ) -> Result<Response<Incoming>, AttemptError> {
        let idle = self.upstream.take_idle(reuse);
        let is_reused = idle.is_some();
        let mut sender = match idle {
            Some(sender) => sender,
            None => match self.upstream.connect(transport).await {
                Ok(sender) => sender,
                Err(error) => return Err(AttemptError::NotSent(request, error)),
            },
        };

        let answered = sender.send(request).await;
        if is_reused {
            self.upstream.keeps_connections.store(answered.is_ok(), Relaxed);
        }
        if answered.is_ok() {
            self.connection = Some(sender);
        }

        answered.map_err(|mut failure| match (failure.take_message(), failure.into_error()) {
            (Some(request), error) => AttemptError::NotSent(Box::new(request), io::Error::other(error)),
            (None, error) if was_closing(&error, is_reused) => AttemptError::Dropped(error),
            (None, error) => AttemptError::Failed(error),
        })
    }
}

fn was_closing(error: &hyper::Error, is_reused: bool) -> bool {
    match error.source().and_then(|source| source.downcast_ref::<io::Error>()).map(io::Error::kind) {
        // Closing a socket resets it if the request is still unread.
        Some(ErrorKind::ConnectionReset) => true,
        Some(ErrorKind::BrokenPipe | ErrorKind::UnexpectedEof) | None => is_reused && !error.is_parse(),
        Some(_) => false,
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        match self.connection.take() {
            Some(sender) if sender.is_ready() => self.upstream.keep_idle(sender),
            Some(mut sender) => {
                let upstream = self.upstream.clone();
                tokio::spawn(async move {
                    if sender.ready().await.is_ok() {
                        upstream.keep_idle(sender);
                    }
                });
            }
            None => {}
        }

        if self.upstream.open.fetch_sub(1, SeqCst) == 1 && self.upstream.is_draining.load(SeqCst) {
            self.upstream.news.notify_one();
        }
    }
}
