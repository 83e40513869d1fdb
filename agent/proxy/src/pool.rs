//! The tasks behind a route, and the connections to them.

use std::{
    io,
    net::SocketAddr,
    sync::{
        Arc, Mutex, Weak,
        atomic::{
            AtomicBool, AtomicUsize,
            Ordering::{Relaxed, SeqCst},
        },
    },
    time::{Duration, Instant},
};

use hoist_proto::spec::RouteProtocol;
use hoist_toolbox::chain;
use http::{Request, Response};
use hyper::{
    body::Incoming,
    client::conn::{http1, http2},
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::{
    net::TcpStream,
    sync::{Notify, watch},
};
use tokio_util::sync::CancellationToken;

use crate::{body::RequestBody, lock::lock};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const RECONNECT_DELAY: Duration = Duration::from_millis(50);
/// How long other tasks are preferred to one that has refused a connection.
const AVOIDED_FOR: Duration = Duration::from_secs(5);
/// Shorter than the time after which common servers close a connection: a request that meets that is lost.
const REUSED_FOR: Duration = Duration::from_millis(1500);

/// Why a request has no response.
#[derive(Debug)]
pub(crate) enum SendError {
    /// No task has accepted it in time, for this reason.
    Unavailable(String),
    /// It was sent, so it must not be repeated.
    Failed(hyper::Error),
}

/// One port of one task.
#[derive(Debug)]
pub(crate) struct Upstream {
    pub task: String,
    pub address: SocketAddr,
    open: AtomicUsize,
    is_draining: AtomicBool,
    /// Cancelled when requests wait for the task's successor, which may be waiting for the task's streams to end.
    pub in_the_way: CancellationToken,
    connections: Mutex<Connections>,
    news: Arc<Notify>,
}

#[derive(Debug, Default)]
struct Connections {
    /// The most recently used last.
    idle: Vec<(Instant, http1::SendRequest<RequestBody>)>,
    shared: Option<http2::SendRequest<RequestBody>>,
    refused_at: Option<Instant>,
}

impl Upstream {
    pub fn has_requests(&self) -> bool {
        self.open.load(SeqCst) > 0
    }

    fn is_avoided(&self) -> bool {
        lock(&self.connections).refused_at.is_some_and(|at| at.elapsed() < AVOIDED_FOR)
    }

    async fn connect(&self) -> io::Result<TokioIo<TcpStream>> {
        let connected = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(self.address)).await;
        let connected = connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        lock(&self.connections).refused_at = connected.is_err().then(Instant::now);
        connected.and_then(|stream| stream.set_nodelay(true).map(|()| TokioIo::new(stream)))
    }

    async fn exclusive_connection(&self) -> io::Result<http1::SendRequest<RequestBody>> {
        let reused = {
            let idle = &mut lock(&self.connections).idle;
            std::iter::from_fn(|| idle.pop()).find(|(since, sender)| sender.is_ready() && since.elapsed() < REUSED_FOR)
        };
        if let Some((_, sender)) = reused {
            return Ok(sender);
        }
        let (sender, connection) = http1::handshake(self.connect().await?).await.map_err(io::Error::other)?;
        tokio::spawn(connection.with_upgrades());
        Ok(sender)
    }

    async fn shared_connection(&self) -> io::Result<http2::SendRequest<RequestBody>> {
        let open = lock(&self.connections).shared.clone().filter(|sender| !sender.is_closed());
        if let Some(sender) = open {
            return Ok(sender);
        }
        let (sender, connection) =
            http2::handshake(TokioExecutor::new(), self.connect().await?).await.map_err(io::Error::other)?;
        tokio::spawn(connection);
        Ok(lock(&self.connections).shared.insert(sender).clone())
    }
}

/// A request's place at a task.
#[derive(Debug)]
pub(crate) struct Lease {
    pub upstream: Arc<Upstream>,
    connection: Option<http1::SendRequest<RequestBody>>,
}

impl Drop for Lease {
    fn drop(&mut self) {
        match self.connection.take().filter(|sender| !sender.is_closed()) {
            Some(sender) if sender.is_ready() => lock(&self.upstream.connections).idle.push((Instant::now(), sender)),
            Some(mut sender) => {
                let upstream = self.upstream.clone();
                tokio::spawn(async move {
                    if sender.ready().await.is_ok() {
                        lock(&upstream.connections).idle.push((Instant::now(), sender));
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

/// The tasks of a service at one port. It outlives the tables, so that requests that wait see new tasks.
#[derive(Debug)]
pub(crate) struct TaskPool {
    protocol: RouteProtocol,
    upstreams: watch::Sender<Vec<Arc<Upstream>>>,
    /// The tasks that have left, for as long as they have requests.
    leaving: Mutex<Vec<Weak<Upstream>>>,
    turn: AtomicUsize,
    news: Arc<Notify>,
}

impl TaskPool {
    pub fn new(protocol: RouteProtocol, news: Arc<Notify>) -> Self {
        Self {
            protocol,
            upstreams: watch::Sender::default(),
            leaving: Mutex::default(),
            turn: AtomicUsize::new(0),
            news,
        }
    }

    /// Replaces the tasks, and returns those that have left. These get no further requests.
    pub fn set_tasks(&self, tasks: impl Iterator<Item = (String, SocketAddr)>) -> Vec<Arc<Upstream>> {
        let mut left = self.upstreams.borrow().clone();
        let upstream = |(task, address): (String, SocketAddr)| match left
            .iter()
            .position(|known| known.task == task && known.address == address)
        {
            Some(at) => left.swap_remove(at),
            None => Arc::new(Upstream {
                task,
                address,
                open: AtomicUsize::new(0),
                is_draining: AtomicBool::new(false),
                in_the_way: CancellationToken::new(),
                connections: Mutex::default(),
                news: self.news.clone(),
            }),
        };
        self.upstreams.send_replace(tasks.map(upstream).collect());
        left.iter().for_each(|upstream| upstream.is_draining.store(true, SeqCst));

        let mut leaving = lock(&self.leaving);
        leaving.retain(|upstream| upstream.strong_count() > 0);
        leaving.extend(left.iter().map(Arc::downgrade));
        left
    }

    pub fn has_waiting_requests(&self) -> bool {
        // Only those subscribe.
        self.upstreams.receiver_count() > 0
    }

    pub fn end_streams_of_leaving_tasks(&self) {
        for upstream in lock(&self.leaving).iter().filter_map(Weak::upgrade) {
            upstream.in_the_way.cancel();
        }
    }

    pub fn close_idle_connections(&self) {
        for upstream in self.upstreams.borrow().iter() {
            lock(&upstream.connections).idle.retain(|(since, _)| since.elapsed() < REUSED_FOR);
        }
    }

    /// Chooses the preferred task, or else the one with the fewest requests. The request is counted before the list is
    /// released, so that a task is never reported as drained while one is on its way.
    fn choose(&self, preferred: Option<&str>) -> Option<Lease> {
        let upstreams = self.upstreams.borrow();
        let (later, first) = upstreams.split_at(self.turn.fetch_add(1, Relaxed).checked_rem(upstreams.len())?);
        let rank = |upstream: &&Arc<Upstream>| {
            (upstream.is_avoided(), Some(&*upstream.task) != preferred, upstream.open.load(Relaxed))
        };
        let upstream = first.iter().chain(later).min_by_key(rank)?.clone();
        upstream.open.fetch_add(1, SeqCst);
        Some(Lease { upstream, connection: None })
    }

    /// Sends a request to a task, and waits for one if necessary. It is offered to another one only if nothing of it was sent.
    pub async fn send(
        &self,
        mut request: Request<RequestBody>,
        preferred: Option<&str>,
        wait: Duration,
    ) -> Result<(Response<Incoming>, Lease), SendError> {
        let (began, mut why) = (Instant::now(), None);
        while let Some(left) = wait.checked_sub(began.elapsed()) {
            let Some(mut lease) = self.choose(preferred) else {
                let mut upstreams = self.upstreams.subscribe();
                // The service may be asleep.
                self.news.notify_one();
                let _ = tokio::time::timeout(left, upstreams.wait_for(|all| !all.is_empty())).await;
                continue;
            };
            let is_last_resort = lease.upstream.is_avoided();
            let sent = match self.protocol {
                RouteProtocol::Http | RouteProtocol::Https => match lease.upstream.exclusive_connection().await {
                    Ok(sender) => Ok(lease.connection.insert(sender).try_send_request(request).await),
                    Err(error) => Err((request, error)),
                },
                RouteProtocol::H2c | RouteProtocol::H2 => match lease.upstream.shared_connection().await {
                    Ok(mut sender) => Ok(sender.try_send_request(request).await),
                    Err(error) => Err((request, error)),
                },
            };
            let error;
            (request, error) = match sent {
                Ok(Ok(response)) => return Ok((response, lease)),
                Ok(Err(mut failed)) => match failed.take_message() {
                    Some(request) => (request, io::Error::other(failed.into_error())),
                    None => return Err(SendError::Failed(failed.into_error())),
                },
                Err(unsent) => unsent,
            };
            let is_repeated = why
                .replace(format!("cannot connect to port {}: {}", lease.upstream.address.port(), chain(&error)))
                .is_some();
            drop(lease);
            if is_last_resort || is_repeated {
                tokio::time::sleep(RECONNECT_DELAY).await;
            }
        }

        let why = why.unwrap_or_else(|| format!("no task has become ready within {} seconds", wait.as_secs_f32()));
        Err(SendError::Unavailable(why))
    }
}
